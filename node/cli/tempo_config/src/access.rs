//! Chooses who may read and write. Tempo has no authentication, but a gateway or client certificates may guard it.
//!
//! **Always holds:** the output is open only if the input shows no guard, and a note then says to whom.

use serde_json::json;
use settings::NodeSettings;

use crate::Target;
use crate::draft::Translator;
use crate::keys::Keys;
use crate::yaml::is_empty;

const SWITCHES: [&str; 2] = ["chart.gateway.basicAuth.enabled", "chart.enterprise.enabled"];

/// Returns the mode of a TracingCluster that must have one.
pub(crate) fn translate(translator: &mut Translator) -> Option<&'static str> {
    let is_guarded = is_guarded(&translator.keys);
    match translator.target {
        Target::Settings => {
            let settings = serde_json::from_value::<NodeSettings>(translator.draft.settings());
            match settings.is_ok_and(|settings| settings.missing_access().is_some()) {
                true if is_guarded => translator.note(
                    "Tempo's clients had to authenticate, so the node does not start before you add the section access that \
                     `vivace token` prints.",
                ),
                true => {
                    translator.draft.set("access.mode", json!("open"));
                    translator.note(
                        "As in Tempo, any client that can connect may read and write all spans. To require tokens, replace the \
                         section access with the one that `vivace token` prints.",
                    );
                }
                false => {}
            }
            None
        }
        Target::Resources if is_guarded => {
            translator.note("Tempo's clients had to authenticate, so senders and readers need the cluster's tokens.");
            Some("Required")
        }
        Target::Resources => {
            let tenants = if translator.is_multitenant() {
                " for any tenant"
            } else {
                ""
            };
            translator.note(format!(
                "Unlike in Tempo, readers need a token. Any client may send spans{tenants}; to require tokens of senders too, \
                 set spec.auth.access.mode: Required."
            ));
            translator.is_multitenant().then_some("ProtectReads")
        }
    }
}

fn is_guarded(keys: &Keys) -> bool {
    let verifies_clients = |path: &String| {
        let value = keys.value(path).filter(|value| !is_empty(value));
        let is_of_receiver = path.starts_with("distributor.receivers.")
            && (path.ends_with(".tls.client_ca_file") || path.ends_with(".auth.authenticator"));
        let is_of_server = path.starts_with("server.") && path.ends_with("_tls_config.client_auth_type");
        value.is_some_and(|value| is_of_receiver || (is_of_server && value == "RequireAndVerifyClientCert"))
    };
    SWITCHES.iter().any(|key| keys.is_true(key)) || keys.paths().iter().any(verifies_clients)
}
