//! Runs the oracle's workload and questions, with queries that are slow enough for spans to arrive, flush and merge inside them.

use backend::api_error::{ApiError, Kind};
use backend::ingest::IngestOutcome;
use model::TenantId;
use oracle::{Batch, Oracle, Question};
use prost::Message as _;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::oneshot::{self, Receiver};

use super::{RECOVER_MILLIS, Run};
use crate::entropy::Rng;
use crate::machine::{Machine, Request};
use crate::questions::Reply;
use crate::scenario::Event;

/// How long traces begin. Their late spans arrive for another [`LATE_MILLIS`].
const LENGTH_MILLIS: u64 = 14_000;
const LATE_MILLIS: u64 = 8_000;
const TRACE_EVERY_MILLIS: u64 = 50;
const SEND_EVERY_MILLIS: u64 = 40;
const ASK_EVERY_MILLIS: u64 = 61;
const QUESTIONS_MAX: usize = 8;
const WRITES_MAX: usize = 24;
const WRITE_TIMEOUT_MILLIS: u64 = 10_000;
const RETRY_MILLIS: u64 = 500;
/// The time after the last fault in which answers may still be partial: a lease, and an election timeout.
const ELECTION_MILLIS: u64 = 6_000;
/// Questions after all has settled, each of which needs a complete answer.
const LAST_QUESTIONS: usize = 40;

/// A batch that is not acknowledged yet.
struct Write {
    batch: Batch,
    outcome: Option<Receiver<Result<IngestOutcome, ApiError>>>,
    retry_at: u64,
}

struct Client {
    oracle: Oracle,
    rng: Rng,
    writes: Vec<Write>,
    questions: Vec<(Question, Receiver<Reply>)>,
    /// Whether an answer may be partial or fail.
    has_faults: bool,
}

impl Run {
    /// With `faults`, the scenario's events are repeated, except those that lose a disk or move a clock.
    pub(super) fn run_oracle(&mut self, seed: u64, faults: bool) -> anyhow::Result<()> {
        self.world.note("scenario", "the oracle begins");
        if self.scenario.indexes_words {
            // Merges would leave too few of these small blocks for an index.
            self.restart_merging(false)?;
        }
        let (begun, delays) = (
            self.world.now_millis(),
            self.machines[0].environment.scan_delays.clone(),
        );
        let mut client = Client {
            oracle: Oracle::new(seed, self.world.unix_nanos() / 1_000_000_000, LATE_MILLIS),
            rng: Rng::of(seed, "oracle"),
            writes: Vec::new(),
            questions: Vec::new(),
            has_faults: faults,
        };
        *delays.lock() = Some(Rng::of(seed, "scan delays"));
        let is_repeated = |event: &Event| !matches!(event, Event::Wipe(_) | Event::FlipBit(_) | Event::ClockSkew(..));
        let events = self.scenario.events.clone().into_iter();
        let mut events = events.filter(|(_, event)| faults && is_repeated(event)).peekable();
        while self.world.now_millis() < begun + LENGTH_MILLIS + LATE_MILLIS && !self.is_over() {
            let now = self.world.now_millis();
            while let Some((_, event)) = events.next_if(|(at, _)| begun + at <= now) {
                self.inject(event)?;
            }
            if now.is_multiple_of(TRACE_EVERY_MILLIS) && now < begun + LENGTH_MILLIS {
                client.oracle.add_trace(now);
            }
            if now.is_multiple_of(ASK_EVERY_MILLIS) && client.questions.len() < QUESTIONS_MAX {
                self.ask(&mut client);
            }
            self.step(&mut client);
        }
        *delays.lock() = None;
        self.heal_all()?;
        self.finish_requests(&mut client)?;
        if faults {
            // Every node may name a leader that is deposed already.
            self.ask(&mut client);
            (0..ELECTION_MILLIS).for_each(|_| self.step(&mut client));
            self.finish_requests(&mut client)?;
        }
        client.has_faults = false;
        for _ in 0..LAST_QUESTIONS {
            self.ask(&mut client);
            self.finish_requests(&mut client)?;
        }
        if self.scenario.indexes_words {
            self.merge_indexed_blocks(&mut client, faults)?;
        }
        Ok(())
    }

    /// Asks while merges replace the blocks that word indexes list.
    fn merge_indexed_blocks(&mut self, client: &mut Client, had_faults: bool) -> anyhow::Result<()> {
        let tenant = TenantId::new(oracle::TENANTS[1])?;
        // Faults may have prevented most flushes.
        self.until("the oracle's blocks have a word index", RECOVER_MILLIS, |run| {
            let mut rings = run
                .machines
                .iter()
                .filter_map(Machine::observer)
                .map(|observer| observer.ring());
            had_faults || rings.any(|ring| ring.state.catalog.view().word_indexes_of(&tenant).count() > 0)
        })?;
        self.restart_merging(true)?;
        for _ in 0..LAST_QUESTIONS {
            self.ask(client);
            self.finish_requests(client)?;
        }
        Ok(())
    }

    fn finish_requests(&mut self, client: &mut Client) -> anyhow::Result<()> {
        let end = self.world.now_millis() + RECOVER_MILLIS;
        while !(client.oracle.has_sent_all() && client.writes.is_empty() && client.questions.is_empty()
            || self.is_over())
        {
            if self.world.now_millis() > end {
                self.world
                    .record_violation("I7 requests of the oracle are not answered");
            }
            self.restart_exited()?;
            self.step(client);
        }
        Ok(())
    }

    fn submit_anywhere(&self, request: Request, rng: &mut Rng) {
        // A request that no process takes is dropped, which its sender notices.
        self.machines[rng.below(self.machines.len() as u64) as usize].submit(request);
    }

    fn ask(&self, client: &mut Client) {
        if let Some(question) = client.oracle.question() {
            let (done, answer) = oneshot::channel();
            client.questions.push((question.clone(), answer));
            self.submit_anywhere(Request::Question { question, done }, &mut client.rng);
        }
    }

    /// Advances the cluster and the client by one millisecond.
    fn step(&mut self, client: &mut Client) {
        self.tick();
        let now = self.world.now_millis();
        if now.is_multiple_of(SEND_EVERY_MILLIS) && client.writes.len() < WRITES_MAX {
            let write = |batch| Write {
                batch,
                outcome: None,
                retry_at: now,
            };
            client.writes.extend(client.oracle.due(now).into_iter().map(write));
        }
        client.writes.retain_mut(|write| {
            match write.outcome.as_mut().map(Receiver::try_recv) {
                Some(Ok(Ok(_))) => {
                    client.oracle.acknowledge(&write.batch);
                    return false;
                }
                Some(Err(TryRecvError::Empty)) | None => {}
                Some(_) => (write.outcome, write.retry_at) = (None, now + RETRY_MILLIS),
            }
            if write.retry_at <= now {
                let (done, outcome) = oneshot::channel();
                (write.outcome, write.retry_at) = (Some(outcome), now + WRITE_TIMEOUT_MILLIS);
                let tenant = TenantId::new(write.batch.tenant).expect("the oracle's tenants have valid names");
                let body = write.batch.request.encode_to_vec().into();
                self.submit_anywhere(Request::Ingest { tenant, body, done }, &mut client.rng);
            }
            true
        });
        let tally = &mut self.clients.tally;
        client.questions.retain_mut(|(question, answer)| {
            let (verdict, count) = match answer.try_recv() {
                Err(TryRecvError::Empty) => return true,
                Ok(Ok(Ok(answer))) => (client.oracle.check(question, &answer), &mut tally.complete_answers),
                Ok(Err(error)) if matches!(error.kind, Kind::Rejected | Kind::Internal) => (
                    Err(format!("{question:?} is refused: {error}")),
                    &mut tally.failed_answers,
                ),
                outcome if !client.has_faults => {
                    let wrong = format!("without any fault, {question:?} is answered {outcome:?}");
                    (Err(wrong), &mut tally.failed_answers)
                }
                Ok(Ok(Err(missing))) => {
                    self.world
                        .note("client", &format!("the oracle's answer lacks {missing:?}"));
                    (Ok(()), &mut tally.partial_answers)
                }
                Ok(Err(_)) | Err(TryRecvError::Closed) => (Ok(()), &mut tally.failed_answers),
            };
            *count += 1;
            if let Err(wrong) = verdict {
                self.world.record_violation(format!("I1, I2: {wrong}"));
            }
            false
        });
    }
}
