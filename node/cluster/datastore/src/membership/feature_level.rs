//! The cluster's feature level. Raising it rules out a rollback, so only the admin API and the settings may cause that,
//! never a sender's or a reader's request.

use admin_protocol::feature_level;
use consensus::ring::{Body, NodeRecord};

use super::ring::RingClient;
use backend::api_error::{ApiError, Kind};

impl RingClient {
    /// Errors: [`Kind::Rejected`] below `level`, with the remedy for `feature`.
    pub(crate) fn check_feature_level(&self, level: u32, feature: &str) -> Result<(), ApiError> {
        let current = self.ring_view().state.feature_level;
        if current >= level {
            return Ok(());
        }
        let message = format!(
            "{feature} needs feature level {level}, and the cluster is at {current}: an administrator has to finalize the \
             upgrade (`vivace admin finalize {level}`), after which it cannot be rolled back"
        );
        Err(ApiError::new(Kind::Rejected, message))
    }

    /// The ring commands that raise the feature level, in order.
    pub(crate) fn commands_to_raise_level(&self, level: u32) -> Vec<Body> {
        let view = self.ring_view();
        // A node without peers does not update its record when it is upgraded.
        let outdated = view
            .state
            .nodes
            .get(&self.node())
            .filter(|own| own.feature_level < level)
            .cloned();
        let update = outdated.map(|own| {
            Body::PutNode(NodeRecord {
                feature_level: feature_level::NEWEST,
                ..own
            })
        });
        update.into_iter().chain([Body::RaiseFeatureLevel(level)]).collect()
    }

    /// Raises the level for a setting that needs it.
    ///
    /// Errors: [`Kind::Rejected`] while a member runs a program that does not know `level`.
    pub(crate) async fn require_feature_level(&self, level: u32) -> Result<(), ApiError> {
        if self.ring_view().state.feature_level >= level {
            return Ok(());
        }
        for body in self.commands_to_raise_level(level) {
            let result = self
                .command(body)
                .await
                .map_err(|error| ApiError::new(Kind::Unavailable, error.to_string()))?;
            result.map_err(|error| ApiError::new(Kind::Rejected, format!("upgrade all nodes first: {error}")))?;
        }
        Ok(())
    }
}
