/** The attributes of LLM applications in all dialects. A copy of `conventions::llm`; in each list the first that is present counts. */

export const LLM_KIND = ['openinference.span.kind', 'ai.operationId', 'traceloop.span.kind', 'gen_ai.operation.name'];
export const LLM_MODEL = ['gen_ai.request.model', 'ai.model.id', 'llm.model_name', 'embedding.model_name', 'gen_ai.response.model'];
export const LLM_PROVIDER = ['gen_ai.provider.name', 'llm.provider', 'llm.system', 'ai.model.provider', 'gen_ai.system'];
export const LLM_RESPONSE_ID = ['gen_ai.response.id', 'ai.response.id'];
export const LLM_INPUT_TOKENS = ['gen_ai.usage.input_tokens', 'gen_ai.usage.prompt_tokens', 'llm.token_count.prompt', 'ai.usage.inputTokens', 'ai.usage.promptTokens', 'ai.usage.tokens'];
export const LLM_OUTPUT_TOKENS = ['gen_ai.usage.output_tokens', 'gen_ai.usage.completion_tokens', 'llm.token_count.completion', 'ai.usage.outputTokens', 'ai.usage.completionTokens'];
export const LLM_CACHED_TOKENS = ['gen_ai.usage.cache_read.input_tokens', 'gen_ai.usage.cache_read_input_tokens', 'llm.token_count.prompt_details.cache_read', 'ai.usage.cachedInputTokens', 'ai.usage.inputTokenDetails.cacheReadTokens', 'gen_ai.usage.details.cache_read_tokens'];
export const LLM_CACHE_WRITE_TOKENS = ['gen_ai.usage.cache_write.input_tokens', 'gen_ai.usage.cache_creation.input_tokens', 'llm.token_count.prompt_details.cache_write', 'ai.usage.inputTokenDetails.cacheWriteTokens', 'gen_ai.usage.cache_creation_input_tokens', 'gen_ai.usage.details.cache_write_tokens', 'gen_ai.usage.cache_write_input_tokens'];
export const LLM_TOOL = ['gen_ai.tool.name', 'tool.name', 'ai.toolCall.name', 'spring.ai.tool.definition.name'];
export const LLM_ADVISOR = ['spring.ai.advisor.name'];
export const LLM_RUNNING_TOTAL_PROVIDERS = ['anthropic', 'azure-openai', 'bedrock_converse', 'deepseek', 'google_genai', 'mistral_ai', 'ollama', 'openai', 'openai_sdk', 'vertex_ai'];
export const LLM_CONVERSATION = ['gen_ai.conversation.id', 'ai.telemetry.metadata.sessionId', 'traceloop.association.properties.session_id', 'spring.ai.chat.client.conversation.id', 'gcp.vertex.agent.session_id', 'session.id'];
export const LLM_USER = ['user.id', 'ai.telemetry.metadata.userId', 'traceloop.association.properties.user_id', 'enduser.id'];
export const LLM_INPUT_WITHOUT_CACHE = [['gen_ai.system', 'aws.bedrock'], ['gen_ai.sdk.version', 'anthropic'], ['gen_ai.sdk.version', 'aws.bedrock']];
export const LLM_OTHER_STEPS = ['agent', 'tool', 'workflow', 'task', 'chain', 'step', 'cycle', 'swarm', 'graph', 'framework', 'retriev', 'guardrail', 'evaluator', 'prompt'];
export const LLM_MODEL_CALLS = ['llm', 'chat', 'completion', 'generate', 'embed'];
