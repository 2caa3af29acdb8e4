//! The table of dialects: the meaning of each LLM library's attributes. A new library is a row here, and a line in the tests
//! of `model::llm` and `model::llm_messages`.
//!
//! Lists of keys are separated by white space. In `messages` and `metadata`, `*` stands for any text and is never first.

use super::Field::{self, *};

/// The attributes of one library, beyond those of the rows above it.
#[derive(Debug)]
pub struct Dialect {
    pub name: &'static str,
    /// The keys of fields. Earlier keys and earlier rows take precedence.
    pub fields: &'static [(Field, &'static str)],
    /// Keys that count only if no row's `fields` has a value. Later rows take precedence.
    pub fallbacks: &'static [(Field, &'static str)],
    /// A text attribute that marks the library's calls, and a provider whose input tokens it reports without the cache's.
    pub input_without_cache: &'static [(&'static str, &'static str)],
    /// The starts of the library's keys. Text under them is a message, unless it is a field or `metadata`.
    pub namespaces: &'static str,
    /// Keys that are known to hold messages, of any type. Storage holds their repeated text once.
    pub messages: &'static str,
    /// Keys in a namespace that are known to hold no message.
    pub metadata: &'static str,
}

const NONE: Dialect = Dialect {
    name: "",
    fields: &[],
    fallbacks: &[],
    input_without_cache: &[],
    namespaces: "",
    messages: "",
    metadata: "",
};

#[rustfmt::skip]
pub const DIALECTS: &[Dialect] = &[
    Dialect {
        name: "OpenTelemetry, current and former",
        fields: &[
            // The model that was asked for comes first, because a failed call has no response.
            (Model, "gen_ai.request.model"),
            (Tool, "gen_ai.tool.name"),
            (Provider, "gen_ai.provider.name"),
            (ResponseId, "gen_ai.response.id"),
            (InputTokens, "gen_ai.usage.input_tokens gen_ai.usage.prompt_tokens"),
            (OutputTokens, "gen_ai.usage.output_tokens gen_ai.usage.completion_tokens"),
            (CachedTokens, "gen_ai.usage.cache_read.input_tokens gen_ai.usage.cache_read_input_tokens"),
            (CacheWriteTokens, "gen_ai.usage.cache_write.input_tokens gen_ai.usage.cache_creation.input_tokens"),
            (Conversation, "gen_ai.conversation.id"),
            (User, "user.id"),
        ],
        fallbacks: &[
            (Kind, "gen_ai.operation.name"),
            (Model, "gen_ai.response.model"),
            (Provider, "gen_ai.system"),
            (Conversation, "session.id"),
            (User, "enduser.id"),
        ],
        // The instrumentation of botocore.
        input_without_cache: &[("gen_ai.system", "aws.bedrock")],
        namespaces: "gen_ai. openai. anthropic.",
        messages: "gen_ai.input.messages* gen_ai.output.messages* gen_ai.system_instructions* gen_ai.tool.call.arguments*
            gen_ai.tool.call.result* gen_ai.retrieval.documents* gen_ai.retrieval.query.text gen_ai.prompt gen_ai.prompt.*.*
            gen_ai.completion gen_ai.completion.*.* gen_ai.event.content",
        metadata: "gen_ai.agent.id gen_ai.agent.name gen_ai.agent.version gen_ai.workflow.name gen_ai.data_source.id
            gen_ai.prompt.name gen_ai.prompt.version gen_ai.output.type gen_ai.token.type gen_ai.usage.*tokens
            gen_ai.evaluation.name gen_ai.evaluation.score.label gen_ai.response.finish_reason* gen_ai.request.encoding_formats
            gen_ai.request.max_tokens gen_ai.request.temperature gen_ai.request.top_k gen_ai.request.top_p gen_ai.request.seed
            gen_ai.request.*_penalty gen_ai.request.stream gen_ai.request.stop_sequences gen_ai.tool.call.id gen_ai.tool.type
            gen_ai.tool.definitions* gen_ai.tool.description gen_ai.openai.*service_tier gen_ai.openai.*system_fingerprint
            openai.api.type openai.*.service_tier openai.response.system_fingerprint anthropic.message.stop_reason
            anthropic.request_id",
    },
    Dialect {
        name: "OpenInference",
        fields: &[
            (Kind, "openinference.span.kind"),
            (Tool, "tool.name"),
            (Provider, "llm.provider llm.system"),
            (InputTokens, "llm.token_count.prompt"),
            (OutputTokens, "llm.token_count.completion"),
            (CachedTokens, "llm.token_count.prompt_details.cache_read"),
            (CacheWriteTokens, "llm.token_count.prompt_details.cache_write"),
        ],
        fallbacks: &[(Model, "llm.model_name embedding.model_name")],
        namespaces: "openinference. llm. embedding. retrieval. reranker. tool. tool_call.",
        messages: "input.value output.value input.images.* output.images.* llm.input_messages* llm.output_messages* llm.prompts*
            llm.choices* llm.function_call llm.prompt_template.template llm.prompt_template.variables embedding.embeddings.*
            retrieval.documents.* reranker.query reranker.*_documents.*",
        metadata: "openinference.project.name llm.finish_reason llm.request.model_name llm.response.model_name llm.token_count.*
            llm.prompt_template.version llm.tools.* reranker.model_name tool.id tool.version tool.description tool.json_schema
            tool_call.id tool_call.function.name",
        ..NONE
    },
    Dialect {
        name: "Vercel's AI SDK",
        fields: &[
            (Kind, "ai.operationId"),
            (Model, "ai.model.id"),
            (Tool, "ai.toolCall.name"),
            (Provider, super::VERCEL_PROVIDER),
            (ResponseId, "ai.response.id"),
            (InputTokens, "ai.usage.inputTokens ai.usage.promptTokens ai.usage.tokens"),
            (OutputTokens, "ai.usage.outputTokens ai.usage.completionTokens"),
            (CachedTokens, "ai.usage.cachedInputTokens ai.usage.inputTokenDetails.cacheReadTokens"),
            (CacheWriteTokens, "ai.usage.inputTokenDetails.cacheWriteTokens"),
            (Conversation, "ai.telemetry.metadata.sessionId"),
            (User, "ai.telemetry.metadata.userId"),
        ],
        namespaces: "ai.",
        messages: "ai.prompt ai.prompt.messages ai.response.text ai.response.reasoning ai.response.object ai.response.toolCalls
            ai.toolCall.args ai.toolCall.result ai.value ai.values",
        // The last line has the tags of Azure's Application Insights, which shares the namespace.
        metadata: "ai.prompt.tools ai.prompt.toolChoice ai.request.headers.user-agent ai.response.finishReason ai.response.model
            ai.response.timestamp ai.telemetry.functionId ai.telemetry.metadata.* ai.toolCall.id
            ai.application.ver ai.cloud.* ai.device.* ai.operation.id ai.operation.name ai.session.id ai.user.id",
        ..NONE
    },
    Dialect {
        name: "OpenLLMetry",
        fields: &[
            (Kind, "traceloop.span.kind"),
            (CacheWriteTokens, "gen_ai.usage.cache_creation_input_tokens"),
            (Conversation, "traceloop.association.properties.session_id"),
            (User, "traceloop.association.properties.user_id"),
        ],
        namespaces: "traceloop.",
        messages: "traceloop.entity.input traceloop.entity.output gen_ai.task.input gen_ai.task.output",
        metadata: "traceloop.association.properties.* traceloop.entity.name traceloop.entity.path traceloop.entity.version
            traceloop.workflow.name gen_ai.task.id gen_ai.task.parent.id gen_ai.task.name gen_ai.task.kind gen_ai.task.status
            gen_ai.openai.api_* gen_ai.request.reasoning_effort llm.request.type llm.request.functions.* llm.is_streaming
            llm.response.finish_reason llm.response.stop_reason",
        ..NONE
    },
    Dialect {
        name: "Spring AI",
        fields: &[
            (Tool, "spring.ai.tool.definition.name"),
            (Advisor, "spring.ai.advisor.name"),
            (Conversation, "spring.ai.chat.client.conversation.id"),
        ],
        namespaces: "spring.ai.",
        messages: "spring.ai.tool.call.arguments spring.ai.tool.call.result db.vector.query.content db.vector.query.response.documents",
        metadata: "spring.ai.kind spring.ai.advisor.order spring.ai.chat.client.advisors
            spring.ai.chat.client.stream spring.ai.*.tool.names spring.ai.tool.definition.*",
        ..NONE
    },
    Dialect {
        name: "Pydantic AI",
        fields: &[(CachedTokens, "gen_ai.usage.details.cache_read_tokens"), (CacheWriteTokens, "gen_ai.usage.details.cache_write_tokens")],
        namespaces: "pydantic_ai.",
        // The request's parameters repeat the instructions.
        messages: "pydantic_ai.all_messages all_messages_events final_result model_request_parameters tool_arguments tool_response",
        metadata: "gen_ai.agent.call.id pydantic_ai.tool.retry.cause",
        ..NONE
    },
    Dialect {
        name: "Google ADK",
        fields: &[(Conversation, "gcp.vertex.agent.session_id")],
        namespaces: "gcp.vertex.agent.",
        messages: "gcp.vertex.agent.llm_request gcp.vertex.agent.llm_response gcp.vertex.agent.tool_call_args gcp.vertex.agent.tool_response",
        metadata: "gcp.vertex.agent.event_id gcp.vertex.agent.invocation_id",
        ..NONE
    },
    Dialect {
        name: "Strands Agents",
        fields: &[(CacheWriteTokens, "gen_ai.usage.cache_write_input_tokens")],
        messages: "system_prompt",
        metadata: "gen_ai.agent.tools gen_ai.event.start_time gen_ai.event.end_time gen_ai.tool.json_schema gen_ai.tool.status",
        ..NONE
    },
    Dialect {
        name: "LiteLLM",
        namespaces: "litellm.",
        messages: "llm.*.messages metadata.mcp_tool_call_metadata metadata.prompt_management_metadata metadata.vector_store_request_metadata",
        metadata: "litellm.call_id litellm.provider.model llm.openai.id llm.openai.model llm.openai.object llm.openai.tools llm.openai.usage",
        ..NONE
    },
    Dialect {
        name: "OpenLIT",
        input_without_cache: &[("gen_ai.sdk.version", "anthropic"), ("gen_ai.sdk.version", "aws.bedrock")],
        namespaces: "openlit.",
        messages: "gen_ai.tool.args",
        metadata: "gen_ai.sdk.version gen_ai.application_name gen_ai.environment gen_ai.request.user openlit.agent.version_hash",
        ..NONE
    },
    Dialect {
        name: "Langfuse, LangSmith, MLflow, CrewAI and others, of which only the namespaces are known",
        namespaces: "langfuse. langsmith. langchain. llama_index. mlflow. braintrust. crewai. haystack.",
        metadata: "langfuse.observation.type langfuse.observation.level langfuse.observation.model.name langfuse.trace.name
            langfuse.session.id langfuse.user.id langfuse.environment langfuse.release langsmith.span.kind langsmith.trace.name
            mlflow.spanType mlflow.traceRequestId",
        ..NONE
    },
];
