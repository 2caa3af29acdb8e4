/** The attributes of LLM applications in all dialects. A copy of `conventions::llm`; in each list the first that is present counts. */

export const LLM_KIND = ['openinference.span.kind', 'ai.operationId', 'traceloop.span.kind', 'gen_ai.operation.name'];
export const LLM_MODEL = ['gen_ai.request.model', 'ai.model.id', 'llm.model_name', 'embedding.model_name', 'gen_ai.response.model'];
export const LLM_INPUT_TOKENS = ['gen_ai.usage.input_tokens', 'gen_ai.usage.prompt_tokens', 'llm.token_count.prompt', 'ai.usage.inputTokens', 'ai.usage.promptTokens', 'ai.usage.tokens'];
export const LLM_OUTPUT_TOKENS = ['gen_ai.usage.output_tokens', 'gen_ai.usage.completion_tokens', 'llm.token_count.completion', 'ai.usage.outputTokens', 'ai.usage.completionTokens'];
export const LLM_CACHED_TOKENS = ['gen_ai.usage.cache_read.input_tokens', 'gen_ai.usage.cache_read_input_tokens', 'llm.token_count.prompt_details.cache_read', 'ai.usage.cachedInputTokens', 'ai.usage.inputTokenDetails.cacheReadTokens'];
export const LLM_TOOL = ['gen_ai.tool.name', 'tool.name', 'ai.toolCall.name', 'spring.ai.tool.definition.name'];
export const LLM_CONVERSATION = ['gen_ai.conversation.id', 'traceloop.association.properties.session_id', 'ai.telemetry.metadata.sessionId', 'spring.ai.chat.client.conversation.id', 'session.id'];
export const LLM_USER = ['user.id', 'traceloop.association.properties.user_id', 'ai.telemetry.metadata.userId', 'enduser.id'];
export const LLM_OTHER_STEPS = ['agent', 'tool', 'workflow', 'task', 'chain', 'step', 'cycle', 'swarm', 'graph', 'framework', 'retriev', 'guardrail', 'evaluator', 'prompt'];
export const LLM_MODEL_CALLS = ['llm', 'chat', 'completion', 'generate', 'embed'];
