//! The attributes of LLM applications. Spans are stored as they were sent, and every reader resolves names by [`DIALECTS`].

mod dialects;

use std::sync::LazyLock;

pub use self::dialects::{DIALECTS, Dialect};

/// A fact about a span that each dialect has its own keys for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Field {
    /// The kind of a step, see [`Step::new`].
    Kind,
    Model,
    /// The tool that a span executes.
    Tool,
    Provider,
    /// The provider's id of its answer.
    ResponseId,
    /// The name of a Spring AI advisor, see [`TOOL_LOOP_ADVISOR`].
    Advisor,
    /// Tokens of the prompt, usually with those that were read from or written to the provider's cache.
    InputTokens,
    OutputTokens,
    CachedTokens,
    CacheWriteTokens,
    Conversation,
    User,
}

impl Field {
    /// The keys of all dialects; the first that a span has counts.
    pub fn keys(self) -> &'static [&'static str] {
        static KEYS: LazyLock<[Vec<&str>; Field::User as usize + 1]> = LazyLock::new(|| {
            let mut all: [Vec<&str>; _] = std::array::from_fn(|_| Vec::new());
            field_keys().for_each(|(field, key)| all[field as usize].push(key));
            all
        });
        &KEYS[self as usize]
    }
}

/// The keys of all fields, by precedence.
pub(crate) fn field_keys() -> impl Iterator<Item = (Field, &'static str)> {
    let fallbacks = DIALECTS.iter().rev().flat_map(|dialect| dialect.fallbacks);
    let lists = DIALECTS.iter().flat_map(|dialect| dialect.fields).chain(fallbacks);
    lists.flat_map(|(field, keys)| keys.split_whitespace().map(|key| (*field, key)))
}

/// [`Dialect::input_without_cache`] of all dialects.
pub fn input_without_cache() -> impl Iterator<Item = (&'static str, &'static str)> {
    DIALECTS.iter().flat_map(|dialect| dialect.input_without_cache).copied()
}

/// The only provider attribute whose value also names an API, after a dot: `openai.chat`.
pub const VERCEL_PROVIDER: &str = "ai.model.provider";

/// The advisor whose span is one `ChatModel.call()` of Spring AI. Before version 2.0, that method runs the whole loop of tool calls.
pub const TOOL_LOOP_ADVISOR: &str = "call";
/// The providers for which each call of that loop reports the tokens of the earlier ones too. MiniMax and ZhiPu AI report their own.
pub const RUNNING_TOTAL_PROVIDERS: [&str; 10] = [
    "anthropic",
    "azure-openai",
    "bedrock_converse",
    "deepseek",
    "google_genai",
    "mistral_ai",
    "ollama",
    "openai",
    "openai_sdk",
    "vertex_ai",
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
    /// Classifies the value of the first attribute of [`Field::Kind`] that a span has.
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
