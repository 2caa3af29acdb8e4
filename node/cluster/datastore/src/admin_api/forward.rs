//! Forwards to the ring's leader the commands that only it can run, and the requests for its status.
//!
//! Invariants: a forwarded request is never forwarded again; commands are idempotent, so one with an unknown outcome is
//! sent again.

use std::time::Duration;

use admin_protocol::{Command, NodeStatus};
use tokio::time::Instant;

use super::{Admin, CommandError};
use backend::api_error::{ApiError, Kind};
use peer::call::{CallError, GetStatus, RunCommand};
use peer::request::PeerResponse;

/// How long a command is retried while no leader answers; it allows for an election.
const RETRY_FOR: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(200);
/// Timeout of one attempt; longer than a transfer of leadership.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(6);
/// The leader's status waits for a majority and for the members' figures, each for less than a second.
const STATUS_TIMEOUT: Duration = Duration::from_secs(4);

impl Admin {
    /// Runs a command on this node, or at the ring's leader if only that can run it.
    pub(super) async fn run_anywhere(&self, command: &Command) -> Result<(), CommandError> {
        let deadline = Instant::now() + RETRY_FOR;
        loop {
            let leader = match self.dispatch(command.clone()).await {
                Err(CommandError::NotLeader(leader)) => leader,
                outcome => return outcome,
            };
            let mut error = CommandError::NotLeader(None);
            if let (Some(peers), Some(leader)) = (&self.peers, leader.filter(|leader| *leader != self.me())) {
                let command = command.clone();
                match peers.ask(leader, RunCommand { command }, COMMAND_TIMEOUT).await {
                    Ok(()) => return Ok(()),
                    Err(CallError::Refused(refusal)) => {
                        return Err(match refusal.kind {
                            Kind::Rejected => CommandError::refused(refusal.message),
                            _ => CommandError::Unknown(refusal.message.into_owned()),
                        });
                    }
                    Err(CallError::NotLeader(_)) => {}
                    Err(_) => {
                        let why = format!("the ring's leader, {}, does not answer", self.name_of(leader));
                        error = CommandError::Unknown(why);
                    }
                }
            }
            if Instant::now() >= deadline {
                return Err(error);
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Runs a command that another node has forwarded.
    pub(crate) async fn serve_command(&self, json: &[u8]) -> PeerResponse {
        let outcome = match serde_json::from_slice::<Command>(json) {
            Ok(command) => self.dispatch(command).await,
            Err(_) => Err(CommandError::refused("the ring's leader does not know the command")),
        };
        match outcome {
            Ok(()) => PeerResponse::Done,
            Err(CommandError::Refused(why)) => PeerResponse::Refused(ApiError::new(Kind::Rejected, why)),
            Err(CommandError::Unknown(why)) => PeerResponse::Refused(ApiError::new(Kind::Unavailable, why)),
            Err(CommandError::NotLeader(leader)) => PeerResponse::NotLeader { leader, address: None },
        }
    }

    /// The status of the ring's leader; `None` if that is this node, or does not answer.
    pub(super) async fn status_of_leader(&self) -> Option<NodeStatus> {
        let leader = self.ring.group().leader().filter(|leader| *leader != self.me())?;
        self.peers
            .as_ref()?
            .ask(leader, GetStatus {}, STATUS_TIMEOUT)
            .await
            .ok()
    }

    pub(crate) async fn serve_status(&self) -> PeerResponse {
        let json = serde_json::to_vec(&self.node_status(false).await);
        PeerResponse::AdminStatus(json.expect("a status has only strings as keys").into())
    }
}
