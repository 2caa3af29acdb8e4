//! Records the nodes' log lines. A panic anywhere ends a run, and so does a line that reports a violated invariant.

use std::fmt::Write as _;
use std::sync::Arc;

use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};

use crate::world::World;

struct Log(Arc<World>);

struct Text(String);

impl Visit for Text {
    fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
        let _ = match field.name() {
            "message" => write!(self.0, " {value:?}"),
            name => write!(self.0, " {name}={value:?}"),
        };
    }
}

impl<S: Subscriber> Layer<S> for Log {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let meta = event.metadata();
        if *meta.level() > Level::INFO || meta.target().starts_with("openraft") && *meta.level() > Level::WARN {
            return;
        }
        let mut text = Text(meta.level().to_string());
        let level = text.0.clone();
        event.record(&mut text);
        match meta.target().starts_with("openraft") {
            // The line contains real clock times, so only its occurrence is fingerprinted, not its text.
            true => self.0.note_as(meta.target(), &text.0, &level),
            false => self.0.note(meta.target(), &text.0),
        }
        if meta.name() == consensus::LOST_ENTRY_EVENT {
            self.0.record_violation(format!("I10 {}", text.0));
        }
    }
}

/// Starts recording log lines.
pub(crate) fn install(world: &Arc<World>) -> anyhow::Result<()> {
    let registry = tracing_subscriber::registry().with(Log(Arc::clone(world)));
    tracing::subscriber::set_global_default(registry)?;
    let world = Arc::clone(world);
    std::panic::set_hook(Box::new(move |panic| world.record_violation(format!("panic: {panic}"))));
    Ok(())
}
