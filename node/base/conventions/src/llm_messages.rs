//! Where instrumentations of LLM applications put their *messages*: prompts, answers, system instructions, retrieved
//! documents, and the arguments and results of tools.
//!
//! Views and redaction cover all of them by [`NAME`], and storage holds their repeated text once. Roles and ids inside a
//! message count as a part of it. Models, tokens and the names of tools do not.

/// Stands for all messages in a grant's `hide` and in the `attribute` of a `redact` rule.
pub const NAME: &str = "llm:messages";

/// The keys of attributes with messages. `*` stands for any text, and is never first.
pub const KEYS: &[&str] = &[
    // OpenTelemetry
    "gen_ai.input.messages*",
    "gen_ai.output.messages*",
    "gen_ai.system_instructions*",
    "gen_ai.tool.call.arguments*",
    "gen_ai.tool.call.result*",
    "gen_ai.retrieval.documents*",
    "gen_ai.retrieval.query.text",
    // Its former conventions, and Traceloop
    "gen_ai.prompt",
    "gen_ai.prompt.*.*",
    "gen_ai.completion",
    "gen_ai.completion.*.*",
    "gen_ai.event.content",
    "traceloop.entity.input",
    "traceloop.entity.output",
    // OpenInference
    "input.value",
    "output.value",
    "llm.input_messages*",
    "llm.output_messages*",
    "llm.prompts*",
    "llm.choices*",
    "llm.function_call",
    "llm.prompt_template.template",
    "llm.prompt_template.variables",
    "embedding.embeddings.*",
    "retrieval.documents.*",
    "reranker.query",
    "reranker.*_documents.*",
    // Pydantic AI, whose request parameters repeat the instructions
    "pydantic_ai.all_messages",
    "all_messages_events",
    "final_result",
    "model_request_parameters",
    "tool_arguments",
    "tool_response",
    // Vercel's AI SDK
    "ai.prompt",
    "ai.prompt.messages",
    "ai.response.text",
    "ai.response.reasoning",
    "ai.response.object",
    "ai.response.toolCalls",
    "ai.toolCall.args",
    "ai.toolCall.result",
    "ai.value",
    "ai.values",
    // Spring AI
    "spring.ai.tool.call.arguments",
    "spring.ai.tool.call.result",
];

/// The start of the name of an event or log record that may have messages.
pub const EVENT_PREFIX: &str = "gen_ai.";

/// Keys that have messages only in such an event. The first is the body of a log record.
pub const EVENT_KEYS: [&str; 5] = ["log.record.body", "content", "message", "tool_calls", "tool.result"];
