//! Benchmark of storing long attribute values (stack traces, SQL, prompts) under several limits on value size.
//!
//! `cargo bench -p vivace-search --bench long_values` prints, for each limit, the bytes and CPU time per span from
//! ingest to block, and the time of queries that do not read these values as a ratio to the smallest limit.
//! `VIVACE_BENCH_SPANS` sets the number of spans (default 200,000). The data is that of the `layout` benchmark, with a
//! stack trace of 5 to 60 KiB in one span of 200 (a Java program with 0.5 % errors), SQL of 2 to 20 KiB in one of 400,
//! and a conversation prompt of up to 300 KiB in one of 4,000.

#![allow(clippy::disallowed_methods, reason = "measures time")]
#![allow(clippy::unwrap_used, reason = "a benchmark panics on any error")]

// Inside its own benches the crate has its package name; everywhere else it is `search`.
extern crate vivace_search as search;

use data::Random;
use fixture::{Fixture, QueryKind, SECOND, env, time};
use model::TraceId;
use model::proto::{Field, Fields, write_bytes};
use wire::ingest::IngestLimits;

#[path = "../../../store/block/benches/layout/data.rs"]
mod data;
#[path = "questions/fixture.rs"]
mod fixture;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

const LIMITS: [usize; 5] = [2 << 10, 16 << 10, 64 << 10, 256 << 10, 1 << 20];

fn main() {
    let mut data = data::generate(env("VIVACE_BENCH_SPANS", 200_000), 42);
    let before: usize = data.requests.iter().map(Vec::len).sum();
    let mut long = LongValues {
        random: Random(7),
        spans: 0,
        conversation: String::new(),
    };
    for request in &mut data.requests {
        *request = long.message(request, &[1, 2, 2]);
    }
    let after: usize = data.requests.iter().map(Vec::len).sum();
    let n = data.spans as f64;
    println!(
        "{} spans, {:.0} bytes of OTLP per span, {:.0} with long values",
        data.spans,
        before as f64 / n,
        after as f64 / n
    );
    let queries = [
        ("name =~ GET.*", QueryKind::Search("{ name =~ \"GET.*\" }".into())),
        (
            "status_code >= 500",
            QueryKind::Search("{ span.http.response.status_code >= 500 }".into()),
        ),
        (
            "rate() by service",
            QueryKind::Metrics("{} | rate() by (resource.service.name)".into(), Some(60 * SECOND)),
        ),
        (
            "errors by service",
            QueryKind::Metrics(
                "{ status = error } | count_over_time() by (resource.service.name)".into(),
                None,
            ),
        ),
        (
            "trace by id",
            QueryKind::Trace(TraceId(*data.trace_ids.first().unwrap())),
        ),
    ];
    print!(
        "{:>9} {:>9} {:>9} {:>9} {:>9} {:>9} {:>9}",
        "limit", "log", "live", "block", "receive", "apply", "flush"
    );
    queries.iter().for_each(|(name, _)| print!(" {name:>19}"));
    println!(
        "\n{:>9} {:>9} {:>9} {:>9} {:>9} {:>9} {:>9}",
        "KiB", "B/span", "B/span", "B/span", "ns/span", "ns/span", "ns/span"
    );
    let fixtures = LIMITS.map(|value_bytes_max| {
        let limits = IngestLimits {
            value_bytes_max,
            ..IngestLimits::default()
        };
        Fixture::new(&data.requests, &limits)
    });
    // Interleaves queries and fixtures, so that background load affects all equally.
    let mut best = [[f64::INFINITY; 5]; LIMITS.len()];
    for _ in 0..env("VIVACE_BENCH_ROUNDS", 15) {
        for ((fixture, _), best) in fixtures.iter().zip(&mut best) {
            for ((_, kind), best) in queries.iter().zip(best) {
                let (nanos, found) = time(|| fixture.run(&fixture.stored, kind));
                assert!(found > 0);
                *best = best.min(nanos);
            }
        }
    }
    for (((_, costs), limit), nanos) in fixtures.iter().zip(LIMITS).zip(best) {
        let per_span = [
            costs.log_bytes as f64,
            costs.live_bytes as f64,
            costs.block_bytes as f64,
            costs.receive_nanos,
            costs.apply_nanos,
            costs.flush_nanos,
        ];
        print!("{:>9}", limit >> 10);
        per_span.iter().for_each(|cost| print!(" {:>9.1}", cost / n));
        for (nanos, least) in nanos.iter().zip(best[0]) {
            print!(" {:>19.3}", nanos / least);
        }
        println!();
    }
}

/// Adds long values to some spans.
struct LongValues {
    random: Random,
    spans: u64,
    /// The conversation so far, which each call of the model repeats.
    conversation: String,
}

impl LongValues {
    /// Rewrites `message`, adding long values to its spans. `path` holds the field numbers that lead to the spans.
    fn message(&mut self, message: &[u8], path: &[u32]) -> Vec<u8> {
        let mut out = Vec::with_capacity(message.len());
        let mut fields = Fields::new(message);
        while let Some(entry) = fields.next_field().unwrap() {
            match (entry.value, path) {
                (Field::Bytes(inner), [number, rest @ ..]) if *number == entry.number => {
                    let inner = self.message(inner, rest);
                    write_bytes(&mut out, entry.number, &inner);
                }
                _ => out.extend_from_slice(entry.raw),
            }
        }
        if path.is_empty() {
            self.add(&mut out);
        }
        out
    }

    fn add(&mut self, span: &mut Vec<u8>) {
        self.spans += 1;
        match self.spans {
            at if at.is_multiple_of(200) => {
                let bytes = self.between(5, 60);
                let mut event = Vec::new();
                write_bytes(&mut event, 2, b"exception");
                let stack = self.stack(bytes);
                text(&mut event, 3, "exception.stacktrace", &stack);
                write_bytes(span, 11, &event);
            }
            at if at % 400 == 1 => {
                let bytes = self.between(2, 20);
                let mut query =
                    "SELECT o.id, o.total FROM orders o JOIN items i ON i.order = o.id WHERE o.id IN (".to_owned();
                while query.len() < bytes {
                    query.push_str(&format!("{}, ", self.random.below(50_000_000)));
                }
                text(span, 9, "db.query.text", &query);
            }
            at if at % 4000 == 2 => {
                if self.conversation.len() > 280 << 10 {
                    self.conversation.clear();
                }
                let added = self.between(2, 40);
                let until = self.conversation.len() + added;
                while self.conversation.len() < until {
                    let word = self.word();
                    self.conversation.push_str(&word);
                    self.conversation.push(' ');
                }
                let conversation = self.conversation.clone();
                text(span, 9, "gen_ai.input.messages", &conversation);
            }
            _ => {}
        }
    }

    fn between(&mut self, from_kib: u64, to_kib: u64) -> usize {
        ((from_kib << 10) + self.random.below((to_kib - from_kib) << 10)) as usize
    }

    /// A stack trace of repeating framework and application frames, with varying line numbers.
    fn stack(&mut self, bytes: usize) -> String {
        let mut stack = format!(
            "java.lang.IllegalStateException: order {} is closed",
            self.random.below(1 << 30)
        );
        while stack.len() < bytes {
            let (class, line) = (self.random.below(300), self.random.below(40));
            let package = [
                "org.springframework.web.servlet",
                "io.netty.channel",
                "reactor.core.publisher",
                "shop.orders",
            ][(class % 4) as usize];
            stack.push_str(&format!(
                "\n\tat {package}.Handler{class}.invoke{}(Handler{class}.java:{})",
                class % 7,
                class * 3 + line
            ));
        }
        stack
    }

    /// A word from a vocabulary of over a thousand, with a skewed distribution.
    fn word(&mut self) -> String {
        let number = self.random.below(64) * self.random.below(64);
        let syllables = ["ka", "to", "mi", "re", "so", "lu", "ne", "vi"];
        let mut word = String::new();
        let mut rest = number + 8;
        while rest > 0 {
            word.push_str(syllables[(rest % 8) as usize]);
            rest /= 8;
        }
        word
    }
}

fn text(out: &mut Vec<u8>, number: u32, key: &str, value: &str) {
    let (mut any, mut pair) = (Vec::new(), Vec::new());
    write_bytes(&mut any, 1, value.as_bytes());
    write_bytes(&mut pair, 1, key.as_bytes());
    write_bytes(&mut pair, 2, &any);
    write_bytes(out, number, &pair);
}
