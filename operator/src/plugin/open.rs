//! The page of a cluster in a browser on this machine, through `kubectl port-forward`.

use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::process::{Command, Stdio};

use anyhow::{Context as _, bail};

use crate::names;

/// Forwards a port of this machine to the cluster's queries for as long as the caller runs, and prints the page's address.
///
/// Errors: kubectl cannot be started, or ends.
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

/// The usual port if it is free, else any.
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
    fn the_usual_port_leads_to_the_service_for_queries() {
        let said = |is_free| arguments("tracing", "main", is_free).join(" ");
        assert_eq!(
            said(true),
            "port-forward --namespace tracing service/main-query 3200:3200"
        );
        assert_eq!(said(false), "port-forward --namespace tracing service/main-query :3200");
    }

    #[test]
    fn the_port_is_read_from_what_kubectl_says() {
        for (line, expected) in [
            ("Forwarding from 127.0.0.1:41234 -> 3200", Some(41234)),
            ("Forwarding from [::1]:3200 -> 3200", Some(3200)),
            ("Handling connection for 3200", None),
        ] {
            assert_eq!(port_of(line), expected, "{line}");
        }
    }
}
