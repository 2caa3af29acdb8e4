//! The wall clock of one node, which Debian's libfaketime moves.

use std::path::PathBuf;
use std::time::Duration;

use vivace_e2e::client::Tempo;
use vivace_e2e::process::{Node, Process, preload_faketime};

use crate::fixture::{Fixture, eventually};

pub(crate) struct FakedClock {
    file: PathBuf,
}

impl FakedClock {
    pub(crate) fn new(fixture: &Fixture) -> Self {
        let clock = Self {
            file: fixture.scratch.path().join("clock"),
        };
        clock.set_ahead(Duration::ZERO);
        clock
    }

    /// The node follows within a second.
    pub(crate) fn set_ahead(&self, ahead: Duration) {
        self.set(&format!("+{}\n", ahead.as_secs()));
    }

    pub(crate) fn stop_at(&self, unix_seconds: u64) {
        self.set(&format!("{unix_seconds}\n"));
    }

    fn set(&self, time: &str) {
        let next = self.file.with_extension("new");
        std::fs::write(&next, time).unwrap();
        std::fs::rename(next, &self.file).unwrap();
    }

    pub(crate) async fn start(&self, fixture: &Fixture) -> Node {
        let mut command = fixture.options.command().await.unwrap();
        preload_faketime(&mut command).unwrap();
        command
            .env("FAKETIME_FMT", "%s")
            .env("FAKETIME_TIMESTAMP_FILE", &self.file)
            .env("FAKETIME_CACHE_DURATION", "1");
        let process = Process::start("vivace", command, &fixture.options.log_dir).await;
        let node = Node::from_process(process.unwrap()).await.unwrap();
        let tempo = Tempo::new(&node.http_url(), None).unwrap();
        eventually("the start", 240, async || {
            tempo.ready().await.is_ok_and(|(status, _)| status.is_success())
        })
        .await;
        node
    }
}
