//! Logging: the node's own log lines on stderr, rate-limited.
//!
//! Owns the subscriber and [`RepeatGuard`], which limits the lines per call site and minute. A node that cannot reach
//! its bucket would otherwise write the same line thousands of times a second, and fill the disk that it needs. Lines
//! never contain request bodies, attribute values or credentials.

use std::collections::HashMap;
use std::io::IsTerminal as _;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use settings::node::{LogFormat, LogSettings};
use tracing::callsite::Identifier;
use tracing::{Event, Metadata, Subscriber};
use tracing_subscriber::layer::{Context, Filter};
use tracing_subscriber::{EnvFilter, Layer as _, layer::SubscriberExt as _, util::SubscriberInitExt as _};

const WINDOW: Duration = Duration::from_secs(60);

/// Installs the process's global subscriber. Call it once; tests do not call it.
///
/// Errors: an invalid level, or a second call.
pub fn install(settings: &LogSettings) -> anyhow::Result<Arc<RepeatGuard>> {
    let levels = levels(settings).map_err(|error| anyhow::anyhow!("log.level: {error}"))?;
    let guard = Arc::new(RepeatGuard::new(settings.repeats_per_minute));
    let lines = tracing_subscriber::fmt::layer().with_writer(|| &*crate::output::STDERR);
    let filter = RepeatFilter(Arc::clone(&guard));
    let registry = tracing_subscriber::registry().with(levels);
    match settings.format {
        LogFormat::Text => {
            registry
                .with(lines.with_ansi(std::io::stderr().is_terminal()).with_filter(filter))
                .try_init()?;
        }
        LogFormat::Json => registry.with(lines.json().with_filter(filter)).try_init()?,
    }
    Ok(guard)
}

/// The log filter, or why `level` is invalid. Used both to validate the settings and at startup.
pub fn levels(settings: &LogSettings) -> Result<EnvFilter, String> {
    EnvFilter::try_new(directives(&settings.level))
        .map_err(|error| format!("{:?} is neither a level nor directives: {error}", settings.level))
}

/// A bare level applies to the workspace's crates. Libraries log only problems. openraft is silent unless a directive
/// names it: it logs errors whenever a group is closed, and `consensus` logs the failure of a group itself.
fn directives(level: &str) -> String {
    if level.contains(['=', ',']) {
        std::iter::once("openraft=off")
            .chain(level.split(','))
            .flat_map(with_package_name)
            .collect::<Vec<_>>()
            .join(",")
    } else {
        format!("warn,openraft=off,{}", own_crates(level))
    }
}

/// The targets to which a bare level applies.
const OWN_TARGETS: [&str; 20] = [
    "access",
    "backend",
    "block",
    "commands",
    "consensus",
    "context",
    "datastore",
    "lifecycle",
    "net",
    "object_store_client",
    "peer",
    "ports",
    "process",
    "query",
    "remote_write",
    "shard",
    "telemetry",
    "vivace",
    "wal",
    "wire",
];

/// The directive, and its equivalent for a crate that logs under the name of its package.
fn with_package_name(directive: &str) -> Vec<String> {
    let names_target = directive.find(['=', '[']).is_some_and(|end| end > 0);
    let of_package = names_target.then(|| format!("vivace_{directive}"));
    of_package.into_iter().chain([directive.to_owned()]).collect()
}

fn own_crates(level: &str) -> String {
    OWN_TARGETS.map(|name| format!("{name}={level}")).join(",")
}

/// Rate-limits log lines per call site.
#[derive(Debug)]
pub struct RepeatGuard {
    per_window: u32,
    call_sites: Mutex<HashMap<Identifier, CallSite>>,
}

#[derive(Debug)]
struct CallSite {
    name: &'static str,
    window_began: Instant,
    lines: u32,
    dropped: u64,
}

/// The number of suppressed lines of one call site.
#[derive(Debug, PartialEq, Eq)]
pub struct SuppressedLines {
    pub place: &'static str,
    pub lines: u64,
}

impl RepeatGuard {
    fn new(per_window: u32) -> Self {
        Self {
            per_window,
            call_sites: Mutex::default(),
        }
    }

    /// Whether this line may be printed. The map is bounded by the number of log calls in the program.
    fn admit(&self, place: &'static Metadata<'static>, now: Instant) -> bool {
        let mut call_sites = self.call_sites.lock();
        let place = call_sites.entry(place.callsite()).or_insert_with(|| CallSite {
            name: place.name(),
            window_began: now,
            lines: 0,
            dropped: 0,
        });
        if now.duration_since(place.window_began) >= WINDOW {
            place.window_began = now;
            place.lines = 0;
        }
        if place.lines < self.per_window {
            place.lines += 1;
            return true;
        }
        place.dropped += 1;
        false
    }

    /// The lines suppressed since the last call, for a summary line.
    pub fn take_dropped(&self) -> Vec<SuppressedLines> {
        let mut call_sites = self.call_sites.lock();
        let dropped = call_sites.values_mut().filter(|place| place.dropped > 0);
        let mut dropped: Vec<_> = dropped
            .map(|place| SuppressedLines {
                place: place.name,
                lines: std::mem::take(&mut place.dropped),
            })
            .collect();
        dropped.sort_by_key(|dropped| dropped.place);
        dropped
    }
}

struct RepeatFilter(Arc<RepeatGuard>);

impl<S: Subscriber> Filter<S> for RepeatFilter {
    fn enabled(&self, _: &Metadata<'_>, _: &Context<'_, S>) -> bool {
        true
    }

    fn event_enabled(&self, event: &Event<'_>, _: &Context<'_, S>) -> bool {
        self.0.admit(event.metadata(), Instant::now())
    }
}

#[cfg(test)]
mod tests {
    //! Tests of the rate limit and the directives, through a local subscriber.

    use super::*;

    #[test]
    fn a_line_that_repeats_is_counted_instead_of_printed() {
        let guard = Arc::new(RepeatGuard::new(3));
        let written = Arc::new(Mutex::new(Vec::new()));
        let sink = Arc::clone(&written);
        let lines = tracing_subscriber::fmt::layer()
            .with_ansi(false)
            .with_writer(move || Sink(Arc::clone(&sink)));
        let subscriber = tracing_subscriber::registry().with(lines.with_filter(RepeatFilter(Arc::clone(&guard))));
        tracing::subscriber::with_default(subscriber, || {
            for number in 0..10 {
                tracing::warn!(number, "again");
            }
            tracing::warn!("another place");
        });
        let text = String::from_utf8(written.lock().clone()).unwrap();
        assert_eq!(text.matches("again").count(), 3, "{text}");
        assert_eq!(text.matches("another place").count(), 1, "{text}");
        let dropped = guard.take_dropped();
        assert_eq!(dropped.iter().map(|dropped| dropped.lines).collect::<Vec<_>>(), [7]);
        assert_eq!(guard.take_dropped(), []);
    }

    #[test]
    fn a_level_reaches_all_crates_and_a_directive_its_target() {
        let enabled = |level: &str| {
            let filter = EnvFilter::new(directives(level));
            tracing::subscriber::with_default(tracing_subscriber::registry().with(filter), || {
                [
                    tracing::enabled!(target: "peer::hello", tracing::Level::DEBUG),
                    tracing::enabled!(target: "ports::receiver", tracing::Level::DEBUG),
                    tracing::enabled!(target: "datastore::read::reader", tracing::Level::DEBUG),
                ]
            })
        };
        assert_eq!(enabled("debug"), [true; 3]);
        assert_eq!(enabled("peer=debug,ports::receiver=debug"), [true, true, false]);
        assert_eq!(enabled("debug,datastore=info"), [true, true, false]);
    }

    #[test]
    fn openraft_logs_only_if_a_directive_names_it() {
        let enabled = |level: &str| {
            let filter = EnvFilter::new(directives(level));
            tracing::subscriber::with_default(tracing_subscriber::registry().with(filter), || {
                [
                    tracing::enabled!(target: "openraft::raft", tracing::Level::ERROR),
                    tracing::enabled!(target: "vivace_consensus::group", tracing::Level::ERROR),
                ]
            })
        };
        assert_eq!(enabled("info"), [false, true]);
        assert_eq!(enabled("info,shard=debug"), [false, true]);
        assert_eq!(enabled("off,consensus=debug"), [false, true]);
        assert_eq!(enabled("info,openraft=warn"), [true, true]);
    }

    struct Sink(Arc<Mutex<Vec<u8>>>);

    impl std::io::Write for Sink {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.lock().extend_from_slice(bytes);
            Ok(bytes.len())
        }
        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }
}
