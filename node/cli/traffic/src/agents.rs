//! The traffic of `vivace load --agents`: runs of three agents, each instrumented in another dialect.
//!
//! ```text
//! run ─► model call, tool, model call, tool, …, model call          each tool queries a database in the service `orders`
//! ```
//! One run begins every second, and is sent at its end. Each call repeats the history, and two dialects repeat the tokens in
//! the run's own span. Nothing but ids depends on the seed, so answers can be checked against [`Totals`].

use std::fmt;
use std::ops::Range;
use std::str::FromStr;

use model::Value;

use crate::piece::mix;
use crate::recorder::{Kind, MILLIS, SECONDS};
use crate::scripted::{ERROR, Request, Span, text};
use crate::template::Templates;

/// A [`Change`] begins this long after the first run, with a new version of the service `support`.
pub const CHANGE_NANOS: u64 = 360 * SECONDS;
const CALL_NANOS: u64 = 400 * MILLIS;
const STEP_NANOS: u64 = 450 * MILLIS;
const RUN_NANOS_MAX: u64 = 10 * SECONDS;
const USERS: [&str; 4] = ["u-17", "u-23", "u-42", "u-58"];
const TOOL: &str = "lookup_order";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    None,
    /// A release that behaves as before.
    Release,
    MoreTokens,
    MoreSteps,
    FailingTool,
    OtherModel,
}

impl FromStr for Change {
    type Err = &'static str;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        Ok(match name {
            "none" => Self::None,
            "release" => Self::Release,
            "more-tokens" => Self::MoreTokens,
            "more-steps" => Self::MoreSteps,
            "failing-tool" => Self::FailingTool,
            "other-model" => Self::OtherModel,
            _ => return Err("expected none, release, more-tokens, more-steps, failing-tool or other-model"),
        })
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Totals {
    pub runs: u64,
    pub calls: u64,
    /// Input, output and cached tokens.
    pub tokens: [u64; 3],
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            runs,
            calls,
            tokens: [input, output, cached],
        } = self;
        write!(
            f,
            "{runs} runs with {calls} model calls: {input} input tokens, {cached} of them cached, and {output} output tokens"
        )
    }
}

/// The names of one instrumentation.
struct Dialect {
    service: &'static str,
    model: &'static str,
    kind_key: &'static str,
    /// The kinds of a run, a call and a tool, which are also their spans' names.
    kinds: [&'static str; 3],
    /// Model, provider, conversation and user.
    labels: [&'static str; 4],
    tokens: [&'static str; 3],
    /// Name, arguments and result.
    tool: [&'static str; 3],
    /// Adds a call's history and its answer, each message as a role and a text that needs no escaping.
    messages: fn(Span, &[(&str, String)], &str) -> Span,
    repeats_tokens: bool,
}

const DIALECTS: [Dialect; 3] = [
    Dialect {
        service: "support",
        model: "large-1",
        kind_key: "gen_ai.operation.name",
        kinds: ["invoke_agent", "chat", "execute_tool"],
        labels: [
            "gen_ai.request.model",
            "gen_ai.provider.name",
            "gen_ai.conversation.id",
            "user.id",
        ],
        tokens: [
            "gen_ai.usage.input_tokens",
            "gen_ai.usage.output_tokens",
            "gen_ai.usage.cache_read.input_tokens",
        ],
        tool: [
            "gen_ai.tool.name",
            "gen_ai.tool.call.arguments",
            "gen_ai.tool.call.result",
        ],
        messages: |span, history, answer| {
            let parts = |words: &str| format!(r#""parts":[{{"type":"text","content":"{words}"}}]"#);
            span.with("gen_ai.input.messages", json(history, parts)).with(
                "gen_ai.output.messages",
                json(&[("assistant", answer.to_owned())], parts),
            )
        },
        repeats_tokens: true,
    },
    Dialect {
        service: "research",
        model: "large-1",
        kind_key: "openinference.span.kind",
        kinds: ["AGENT", "LLM", "TOOL"],
        labels: ["llm.model_name", "llm.provider", "session.id", "user.id"],
        tokens: [
            "llm.token_count.prompt",
            "llm.token_count.completion",
            "llm.token_count.prompt_details.cache_read",
        ],
        tool: ["tool.name", "input.value", "output.value"],
        messages: |span, history, answer| {
            let inputs = history
                .iter()
                .enumerate()
                .map(|(at, (role, words))| ("input", at, *role, &**words));
            inputs
                .chain([("output", 0, "assistant", answer)])
                .fold(span, |span, (side, at, role, words)| {
                    span.with(&format!("llm.{side}_messages.{at}.message.role"), text(role))
                        .with(&format!("llm.{side}_messages.{at}.message.content"), text(words))
                })
        },
        repeats_tokens: false,
    },
    Dialect {
        service: "concierge",
        model: "small-1",
        kind_key: "ai.operationId",
        kinds: ["ai.generateText", "ai.generateText.doGenerate", "ai.toolCall"],
        labels: [
            "ai.model.id",
            "ai.model.provider",
            "ai.telemetry.metadata.sessionId",
            "ai.telemetry.metadata.userId",
        ],
        tokens: [
            "ai.usage.inputTokens",
            "ai.usage.outputTokens",
            "ai.usage.cachedInputTokens",
        ],
        tool: ["ai.toolCall.name", "ai.toolCall.args", "ai.toolCall.result"],
        messages: |span, history, answer| {
            span.with(
                "ai.prompt.messages",
                json(history, |words| format!(r#""content":"{words}""#)),
            )
            .with("ai.response.text", text(answer))
        },
        repeats_tokens: true,
    },
];

fn json(messages: &[(&str, String)], content: impl Fn(&str) -> String) -> Value {
    let objects = messages
        .iter()
        .map(|(role, words)| format!(r#"{{"role":"{role}",{}}}"#, content(words)));
    text(&format!("[{}]", Vec::from_iter(objects).join(",")))
}

impl Dialect {
    fn with_usage(&self, span: Span, model: &str, tokens: [u64; 3]) -> Span {
        let span = span
            .with(self.labels[0], text(model))
            .with(self.labels[1], text("example"));
        let counts = self.tokens.into_iter().zip(tokens);
        counts.fold(span, |span, (key, count)| {
            span.with(key, Value::Int(count.cast_signed()))
        })
    }
}

#[derive(Debug)]
pub struct Agents {
    seed: u64,
    change: Change,
    /// Of the runs that were recorded so far.
    pub totals: Totals,
}

impl Agents {
    pub fn new(seed: u64, change: Change) -> Self {
        let totals = Totals::default();
        Self { seed, change, totals }
    }

    /// The runs that end within `sent`, in nanoseconds after `start_unix_nanos`; `None` if there are none.
    pub fn record(&mut self, start_unix_nanos: u64, sent: Range<u64>) -> Option<Templates> {
        let mut request = Request::new(self.seed, start_unix_nanos, 0..u64::MAX);
        for number in sent.start.saturating_sub(RUN_NANOS_MAX) / SECONDS..sent.end.div_ceil(SECONDS) {
            self.run(&mut request, number, &sent);
        }
        request.finish()
    }

    fn run(&mut self, request: &mut Request, number: u64, sent: &Range<u64>) {
        let (dialect, start) = (&DIALECTS[number as usize % DIALECTS.len()], number * SECONDS);
        let has_changed = dialect.service == DIALECTS[0].service && start >= CHANGE_NANOS;
        let change = if has_changed { self.change } else { Change::None };
        let tools = 1 + mix(number) % 3 + if change == Change::MoreSteps { 6 } else { 0 };
        let times = start..start + tools * STEP_NANOS + CALL_NANOS;
        if !sent.contains(&times.end) {
            return;
        }
        let model = if change == Change::OtherModel {
            "large-2"
        } else {
            dialect.model
        };
        let prompt_tokens = 600 + mix(!number) % 600 + if change == Change::MoreTokens { 4_000 } else { 0 };
        let conversation = number / 9;
        let mut run = Span::new(
            request.id("run", number),
            dialect.service,
            dialect.kinds[0],
            Kind::Server,
            times,
        )
        .with(dialect.kind_key, text(dialect.kinds[0]))
        .with(dialect.labels[2], text(&format!("{}-{conversation}", dialect.service)))
        .with(dialect.labels[3], text(USERS[conversation as usize % USERS.len()]));
        run.version = Some(if change == Change::None { "1.0" } else { "1.1" });
        let mut history = vec![
            ("system", "Answer questions about orders.".to_owned()),
            ("user", format!("Where are the parcels of ORD-{}?", 4700 + number)),
        ];
        let mut sum = [0; 3];
        for step in 0..=tools {
            let (at, input) = (start + step * STEP_NANOS, prompt_tokens + 150 * step);
            let tokens = [input, 40 + 10 * step, if step == 0 { 0 } else { input - 150 }];
            sum = [0, 1, 2].map(|kind| sum[kind] + tokens[kind]);
            let answer = if step == tools {
                "They arrive tomorrow.".to_owned()
            } else {
                format!("I will look up parcel {step}.")
            };
            let call = run.child(2 * step, dialect.kinds[1], Kind::Internal, at..at + CALL_NANOS);
            let call = (dialect.messages)(call, &history, &answer).with(dialect.kind_key, text(dialect.kinds[1]));
            request.push(&dialect.with_usage(call, model, tokens));
            if step < tools {
                let span = run.child(
                    2 * step + 1,
                    dialect.kinds[2],
                    Kind::Internal,
                    at + CALL_NANOS..at + STEP_NANOS,
                );
                let fails = change == Change::FailingTool && number.is_multiple_of(2);
                history.extend([
                    ("assistant", answer),
                    ("tool", execute(request, dialect, span, step, fails)),
                ]);
            }
        }
        request.push(&if dialect.repeats_tokens {
            dialect.with_usage(run, model, sum)
        } else {
            run
        });
        self.totals.runs += 1;
        self.totals.calls += tools + 1;
        self.totals.tokens = [0, 1, 2].map(|kind| self.totals.tokens[kind] + sum[kind]);
    }
}

/// Completes and adds the span of a tool, with the spans below it. Returns its result.
fn execute(request: &mut Request, dialect: &Dialect, mut tool: Span, parcel: u64, fails: bool) -> String {
    let inside = |margin| tool.times.start + margin * MILLIS..tool.times.end - margin * MILLIS;
    let mut served = tool.child(0, "GET /parcels/{id}", Kind::Server, inside(2));
    (served.service, served.version) = ("orders", None);
    let query = served
        .child(0, "SELECT parcels", Kind::Client, inside(5))
        .with("db.system.name", text("postgresql"))
        .with("db.query.text", text("SELECT state FROM parcels WHERE id = $1"));
    request.push(&query);
    request.push(&served);
    let mut result = format!("Parcel {parcel} has left the warehouse.");
    if fails {
        (tool.status, result) = (ERROR, "The answer has no field state.".to_owned());
        tool = tool.with("error.type", text("KeyError"));
    }
    let values = [TOOL, &format!(r#"{{"parcel":{parcel}}}"#), &result].map(text);
    let tool = tool.with(dialect.kind_key, text(dialect.kinds[2]));
    request.push(
        &dialect
            .tool
            .into_iter()
            .zip(values)
            .fold(tool, |span, (key, value)| span.with(key, value)),
    );
    result
}
