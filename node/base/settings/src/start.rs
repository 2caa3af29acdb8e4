//! Valid settings with which a node does not start, because they would expose its spans or put them into the wrong place.
//!
//! [`NodeSettings::validate`] leaves these out: a running node must go on reloading its file, and commands must still open a
//! misnamed folder.

use std::net::SocketAddr;
use std::path::PathBuf;

use crate::listen::is_loopback;
use crate::storage::StorageSettings;
use crate::{NodeSettings, Problem};

/// A client port that other machines reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExposedPort {
    /// The setting that opens the port.
    pub field: &'static str,
    pub address: SocketAddr,
    pub is_udp: bool,
}

impl NodeSettings {
    /// The client ports beyond loopback.
    pub fn exposed_ports(&self) -> Vec<ExposedPort> {
        let port = |field, address, is_udp| ExposedPort { field, address, is_udp };
        let fixed = self
            .listen
            .addresses()
            .map(|(field, _, address)| port(field, address, false));
        let optional = self.optional_ports().into_iter();
        let optional = optional.map(|(kind, address)| port(kind.field(), address, kind.is_udp()));
        fixed
            .into_iter()
            .chain(optional)
            .filter(|port| !is_loopback(port.address))
            .collect()
    }

    /// The refusal of client ports beyond loopback, if there is no section `access`.
    pub fn missing_access(&self) -> Option<Problem> {
        let ports = self.exposed_ports();
        let ports = Vec::from_iter(ports.iter().map(|port| format!("{} ({})", port.field, port.address)));
        (self.access.is_none() && !ports.is_empty()).then(|| Problem {
            field: "access".to_owned(),
            message: format!(
                "is missing, and other machines can reach {}. To require tokens, add the section that `vivace token` prints. \
                 To let every client read and write all spans, set `access: {{mode: open}}` or pass --open",
                ports.join(", ")
            ),
        })
    }

    /// The refusals that no section `access` lifts: an admin port without mutual TLS, and URLs where folders are expected.
    pub fn start_problems(&self) -> Vec<Problem> {
        let has_mutual_tls = self.listen.peer.is_some() && self.cluster.tls.is_some();
        let admin = self
            .listen
            .admin
            .filter(|address| !has_mutual_tls && !is_loopback(*address));
        let admin = admin.map(|address| Problem {
            field: "listen.admin".to_owned(),
            message: format!(
                "{address} would let other machines remove nodes, because tokens do not apply to this port: use a loopback \
                 address, or set listen.peer and cluster.tls"
            ),
        });
        let folders = [
            ("node.data_dir", Some(&self.node.data_dir)),
            ("storage.filesystem.path", folder(&self.storage)),
            ("storage.move_from", self.storage.move_from.as_ref()),
            (
                "backup.storage.filesystem.path",
                self.backup.as_ref().and_then(|backup| folder(&backup.storage)),
            ),
        ];
        let urls = folders
            .into_iter()
            .filter_map(|(field, path)| url_as_folder(field, path?.to_str()?));
        admin.into_iter().chain(urls).collect()
    }
}

fn folder(storage: &StorageSettings) -> Option<&PathBuf> {
    storage.filesystem.as_ref()?.path.as_ref()
}

/// The refusal of a path that is a URL. It quotes neither the URL's user and password nor its query.
fn url_as_folder(field: &str, path: &str) -> Option<Problem> {
    let (scheme, rest) = path.split_once("://")?;
    if scheme.is_empty()
        || !scheme
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"+-".contains(&byte))
    {
        return None;
    }
    let (place, query) = rest.split_once('?').map_or((rest, ""), |(place, _)| (place, "?…"));
    let place = match (rest.contains('@'), place.rsplit_once('@')) {
        (false, _) => place.to_owned(),
        (true, Some((_, host))) if query.is_empty() => format!("…@{host}"),
        (true, _) => "…".to_owned(),
    };
    let folder = format!("./{scheme}:/{}{query}", place.trim_start_matches('/'));
    let omitted = if folder.contains('…') {
        ", with the URL's own text for …"
    } else {
        ""
    };
    Some(Problem {
        field: field.to_owned(),
        message: format!(
            "is a URL, but a folder of this machine is expected. A node that has run with it has its data in the folder {folder} \
             below its working directory: to keep using that data, set {folder} here{omitted}. For a bucket, set type: S3 and \
             s3: {{bucket: NAME}}; storage.move_from moves a folder's blocks into it"
        ),
    })
}

#[cfg(test)]
mod tests {
    use crate::parse;

    #[test]
    fn any_port_beyond_loopback_needs_the_section_access() {
        for (text, field) in [
            ("listen: {otlp_grpc: '[::]:4317'}", "listen.otlp_grpc"),
            (
                "receivers: {zipkin: {address: '10.0.0.1:9411'}}",
                "receivers.zipkin.address",
            ),
            ("receivers: {xray: {udp: '0.0.0.0:2000'}}", "receivers.xray.udp"),
            ("query: {jaeger: {address: '0.0.0.0:16686'}}", "query.jaeger.address"),
        ] {
            let message = parse(text).unwrap().missing_access().unwrap().message;
            assert!(message.contains(field), "{message}");
            assert_eq!(
                parse(&format!("{text}\naccess: {{mode: open}}"))
                    .unwrap()
                    .missing_access(),
                None
            );
        }
        assert_eq!(parse("listen: {http: '[::1]:3200'}").unwrap().missing_access(), None);
    }

    #[test]
    fn the_admin_port_needs_loopback_or_mutual_tls() {
        let tls = "tls: {certificate_file: a, key_file: b, ca_file: c}";
        for (listen, cluster, is_refused) in [
            ("admin: '127.0.0.1:3300'", "", false),
            ("admin: '0.0.0.0:3300'", "", true),
            ("admin: '0.0.0.0:3300'", tls, true),
            ("admin: '0.0.0.0:3300', peer: '127.0.0.1:7946'", "plaintext: true", true),
            ("admin: '0.0.0.0:3300', peer: '10.0.0.1:7946'", tls, false),
        ] {
            let text = format!("{{listen: {{{listen}}}, cluster: {{{cluster}}}, access: {{mode: open}}}}");
            assert_eq!(
                parse(&text).unwrap().start_problems().len(),
                usize::from(is_refused),
                "{text}"
            );
        }
    }

    #[test]
    fn a_url_as_a_folder_is_refused_with_that_folder_and_without_its_password() {
        let problems = |path: &str| {
            parse(&format!("storage: {{filesystem: {{path: '{path}'}}}}"))
                .unwrap()
                .start_problems()
        };
        for (path, folder) in [
            ("s3://traces/a", "./s3:/traces/a"),
            ("file:///var/traces", "./file:/var/traces"),
            ("s3://key:hunter2/x@traces", "./s3:/…@traces"),
            ("s3://key:hunter2?x@traces", "./s3:/…?…"),
            ("https://a.example/b?sig=hunter2", "./https:/a.example/b?…"),
        ] {
            let message = problems(path).remove(0).message;
            assert!(
                message.contains(&format!("set {folder} here")) && !message.contains("hunter2"),
                "{message}"
            );
            assert_eq!(problems(folder), []);
        }
        let backup = parse("backup: {storage: {filesystem: {path: 'gs://copies'}}}").unwrap();
        assert_eq!(backup.start_problems()[0].field, "backup.storage.filesystem.path");
    }
}
