//! `kubectl tracing open`: makes a cluster's web UI reachable locally through `kubectl port-forward`.

use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::process::{Command, Stdio};

use anyhow::{Context as _, bail};

use crate::names;

/// Forwards a local port to the cluster's query Service until the process ends, and prints the web UI's address.
///
/// Errors: kubectl cannot be started, or exits.
pub fn open(namespace: &str, cluster: &str, scheme: &str) -> anyhow::Result<()> {
    let is_free = TcpListener::bind(format!("127.0.0.1:{}", names::QUERY)).is_ok();
    let mut kubectl = Command::new("kubectl")
        .args(arguments(namespace, cluster, is_free))
        .stdout(Stdio::piped())
        .spawn()
        .context("cannot start kubectl, which forwards the port")?;
    let output = kubectl.stdout.take().context("kubectl has no output")?;
    // kubectl prints a line for each address it listens on, and again for each connection.
    let mut is_printed = false;
    for line in BufReader::new(output).lines() {
        if let Some(port) = port_of(&line?).filter(|_| !is_printed) {
            println!("{scheme}://localhost:{port}/ shows {cluster} until Ctrl+C");
            is_printed = true;
        }
    }
    let status = kubectl.wait()?;
    bail!("kubectl port-forward has ended: {status}")
}

/// The arguments of `kubectl port-forward`. The local port is the query port if that is free, otherwise a random one.
pub(super) fn arguments(namespace: &str, cluster: &str, is_free: bool) -> [String; 5] {
    let port = names::QUERY;
    let here = if is_free { port.to_string() } else { String::new() };
    [
        "port-forward".to_owned(),
        "--namespace".to_owned(),
        namespace.to_owned(),
        format!("service/{}", names::query(cluster)),
        format!("{here}:{port}"),
    ]
}

/// The port in `Forwarding from 127.0.0.1:41234 -> 3200`.
pub(super) fn port_of(line: &str) -> Option<u16> {
    let (address, _) = line.strip_prefix("Forwarding from ")?.split_once(" -> ")?;
    address.rsplit_once(':')?.1.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_query_service_is_forwarded_to_its_own_port_if_free() {
        let command = |is_free| arguments("tracing", "main", is_free).join(" ");
        assert_eq!(
            command(true),
            "port-forward --namespace tracing service/main-query 3200:3200"
        );
        assert_eq!(
            command(false),
            "port-forward --namespace tracing service/main-query :3200"
        );
    }

    #[test]
    fn the_port_is_parsed_from_kubectl_output() {
        for (line, expected) in [
            ("Forwarding from 127.0.0.1:41234 -> 3200", Some(41234)),
            ("Forwarding from [::1]:3200 -> 3200", Some(3200)),
            ("Handling connection for 3200", None),
        ] {
            assert_eq!(port_of(line), expected, "{line}");
        }
    }
}
