//! The node's one client of its backup, for runs, repairs and queries.
//!
//! The client is built on first use and again every few minutes, because the files of its keys may arrive late or change.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use shard::recovery::backup::Backup;
use shard::recovery::repair::Fallback;
use shard::store::circuit_breaker::CircuitBreakerReader;

use context::NodeContext;

const CLIENT_AGE_MAX: Duration = Duration::from_secs(300);
const FAILURE_AGE_MAX: Duration = Duration::from_secs(2);

struct Opened {
    backup: Result<Backup, String>,
    /// Monotonic.
    until: Duration,
}

/// `None` without a backup.
pub(super) fn fallback(context: &NodeContext) -> Option<Arc<Fallback>> {
    let settings = context.settings.backup.clone()?;
    let clock = Arc::clone(&context.clock);
    let opened: Mutex<Option<Opened>> = Mutex::default();
    Some(Fallback::new(Box::new(move || {
        let now = clock.monotonic();
        let mut opened = opened.lock();
        opened.take_if(|opened| opened.until <= now);
        let opened = opened.get_or_insert_with(|| match object_store_client::open_backup(&settings) {
            Ok(backup) => {
                let reader = Arc::new(CircuitBreakerReader::new(backup.reader, Arc::clone(&clock)));
                Opened {
                    backup: Ok(Backup { reader, ..backup }),
                    until: now + CLIENT_AGE_MAX,
                }
            }
            Err(error) => Opened {
                backup: Err(format!("{error:#}")),
                until: now + FAILURE_AGE_MAX,
            },
        });
        opened.backup.clone()
    })))
}
