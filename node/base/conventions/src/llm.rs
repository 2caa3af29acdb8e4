//! The attributes of LLM applications in the dialects of OpenTelemetry, OpenInference, OpenLLMetry, Spring AI and Vercel's AI SDK.
//!
//! Spans are stored as they were sent, and every reader resolves names by these lists. Whether a span is a model call
//! depends on that span alone, so scans, summaries and metrics from spans agree wherever flushes fall.

/// The kind of a step, see [`Step::new`].
pub const KIND: [&str; 4] = [
    "openinference.span.kind",
    "ai.operationId",
    "traceloop.span.kind",
    "gen_ai.operation.name",
];
/// The model that was asked for comes first, because a failed call has no response.
pub const MODEL: [&str; 5] = [
    "gen_ai.request.model",
    "ai.model.id",
    "llm.model_name",
    "embedding.model_name",
    "gen_ai.response.model",
];
pub const PROVIDER: [&str; 5] = [
    "gen_ai.provider.name",
    "llm.provider",
    "llm.system",
    VERCEL_PROVIDER,
    "gen_ai.system",
];
/// The only provider attribute whose value also names an API, after a dot: `openai.chat`.
pub const VERCEL_PROVIDER: &str = "ai.model.provider";
/// Tokens of the prompt, with those that were read from the provider's cache.
pub const INPUT_TOKENS: [&str; 6] = [
    "gen_ai.usage.input_tokens",
    "gen_ai.usage.prompt_tokens",
    "llm.token_count.prompt",
    "ai.usage.inputTokens",
    "ai.usage.promptTokens",
    "ai.usage.tokens",
];
pub const OUTPUT_TOKENS: [&str; 5] = [
    "gen_ai.usage.output_tokens",
    "gen_ai.usage.completion_tokens",
    "llm.token_count.completion",
    "ai.usage.outputTokens",
    "ai.usage.completionTokens",
];
pub const CACHED_TOKENS: [&str; 5] = [
    "gen_ai.usage.cache_read.input_tokens",
    "gen_ai.usage.cache_read_input_tokens",
    "llm.token_count.prompt_details.cache_read",
    "ai.usage.cachedInputTokens",
    "ai.usage.inputTokenDetails.cacheReadTokens",
];
/// The tool that a span executes.
pub const TOOL: [&str; 4] = [
    "gen_ai.tool.name",
    "tool.name",
    "ai.toolCall.name",
    "spring.ai.tool.definition.name",
];
pub const CONVERSATION: [&str; 5] = [
    "gen_ai.conversation.id",
    "traceloop.association.properties.session_id",
    "ai.telemetry.metadata.sessionId",
    "spring.ai.chat.client.conversation.id",
    "session.id",
];
pub const USER: [&str; 4] = [
    "user.id",
    "traceloop.association.properties.user_id",
    "ai.telemetry.metadata.userId",
    "enduser.id",
];

/// Words in the kinds of steps that call no model themselves, though they may repeat the tokens of those below them.
pub const OTHER_STEPS: [&str; 14] = [
    "agent",
    "tool",
    "workflow",
    "task",
    "chain",
    "step",
    "cycle",
    "swarm",
    "graph",
    "framework",
    "retriev",
    "guardrail",
    "evaluator",
    "prompt",
];
/// Words in the kinds of model calls.
pub const MODEL_CALLS: [&str; 5] = ["llm", "chat", "completion", "generate", "embed"];

/// Whether a span is a model call, judged by its kind alone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Step {
    ModelCall,
    Other,
    /// No kind, or an unknown one. The span is a model call if it names a model.
    #[default]
    Unknown,
}

impl Step {
    /// Classifies the value of the first attribute of [`KIND`] that a span has.
    pub fn new(kind: &[u8]) -> Step {
        let has = |word: &&str| {
            kind.windows(word.len())
                .any(|part| part.eq_ignore_ascii_case(word.as_bytes()))
        };
        // Vercel's `ai.generateText` is the run, and `ai.generateText.doGenerate` one of its calls.
        if kind.starts_with(b"ai.") {
            if has(&".do") { Step::ModelCall } else { Step::Other }
        } else if OTHER_STEPS.iter().any(has) {
            Step::Other
        } else if MODEL_CALLS.iter().any(has) {
            Step::ModelCall
        } else {
            Step::Unknown
        }
    }
}
