//! `kubectl tracing open`: makes a cluster's web UI reachable locally through `kubectl port-forward`, and signs a browser
//! in. The token is in the address's fragment, which a browser does not send and the page removes. Other users of the machine can
//! read the browser's arguments, so those have an address that leads there once.

use std::io::{BufRead, BufReader, IsTerminal as _, Read as _, Write as _};
use std::net::TcpListener;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, bail};
use crds::TracingCluster;
use crds::cluster::access::AccessMode;
use crds::cluster::client_tls::ClientPlaintext;
use kube::Api;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::session::Session;
use super::target::read_token;
use crate::names;

impl Session {
    /// Serves the web UI until the process ends. A user who may not read the token still gets the page.
    pub async fn open(&self, name: &str, wants_browser: bool) -> anyhow::Result<String> {
        let (namespace, cluster, token) = match self.target(name).await {
            Ok((target, access)) => {
                let token = read_token(self.client.clone(), &target, &access).await;
                (target.namespace, target.cluster, token)
            }
            // A cluster with several tenants has no read token of its own.
            Err(error) => match self.clusters.get_opt(name).await? {
                Some(cluster) => {
                    let is_open = cluster.spec.auth.access_mode() == AccessMode::Open;
                    (
                        self.namespace.clone(),
                        name.to_owned(),
                        if is_open { Ok(None) } else { Err(error) },
                    )
                }
                None => return Err(error),
            },
        };
        // A team may be unable to read its tenant's cluster.
        let clusters = Api::<TracingCluster>::namespaced(self.client.clone(), &namespace);
        let plaintext = clusters
            .get(&cluster)
            .await
            .map(|cluster| cluster.spec.client_tls.plaintext);
        let scheme = if matches!(plaintext, Ok(ClientPlaintext::Refuse)) {
            "https"
        } else {
            "http"
        };
        let token = token.inspect_err(|error| eprintln!("the browser is not signed in: {error:#}"));
        open(
            self.kube.kubectl(),
            &namespace,
            &cluster,
            scheme,
            token.ok().flatten().as_deref(),
            wants_browser,
        )?;
        Ok(String::new())
    }
}

/// Forwards a local port to the cluster's query Service until the process ends, and prints the web UI's address. Starts a
/// browser if one is wanted and there is a user to see it; otherwise prints the address that signs in.
///
/// Errors: kubectl cannot be started, or exits.
fn open(
    mut kubectl: Command,
    namespace: &str,
    cluster: &str,
    scheme: &str,
    token: Option<&str>,
    wants_browser: bool,
) -> anyhow::Result<()> {
    let is_free = TcpListener::bind(format!("127.0.0.1:{}", names::QUERY)).is_ok();
    let mut kubectl = kubectl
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
            let address = address(scheme, port, token);
            if !(wants_browser && start_browser(&redirect_once(address.clone())?)) && token.is_some() {
                println!("this address signs a browser in, so keep it secret: {address}");
            }
            is_printed = true;
        }
    }
    let status = kubectl.wait()?;
    bail!("kubectl port-forward has ended: {status}")
}

fn address(scheme: &str, port: u16, token: Option<&str>) -> String {
    const ESCAPED: AsciiSet = NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
    let fragment = token.map(|token| format!("#token={}", utf8_percent_encode(token, &ESCAPED)));
    format!("{scheme}://localhost:{port}/{}", fragment.unwrap_or_default())
}

/// A secret address on loopback, which redirects its first request to `target` and is then closed.
fn redirect_once(target: String) -> anyhow::Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0").context("cannot listen for the browser")?;
    let path = format!("/{:032x}", rand::random::<u128>());
    let address = format!("http://{}{path}", listener.local_addr()?);
    std::thread::spawn(move || {
        while let Ok((mut stream, _)) = listener.accept() {
            // A browser also opens connections that it does not use.
            stream.set_read_timeout(Some(Duration::from_secs(2))).ok();
            let lines = BufReader::new((&stream).take(64 << 10)).lines().map_while(Result::ok);
            let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
            if head
                .first()
                .is_some_and(|line| line.starts_with(&format!("GET {path} ")))
            {
                drop(listener);
                write!(
                    stream,
                    "HTTP/1.1 303 See Other\r\nlocation: {target}\r\ncontent-length: 0\r\n\r\n"
                )
                .ok();
                return;
            }
        }
    });
    Ok(address)
}

/// Whether a browser was started: the program in `BROWSER`, or the desktop's.
fn start_browser(address: &str) -> bool {
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty());
    let program = match variable("BROWSER") {
        Some(program) => program,
        None if !std::io::stdout().is_terminal() => return false,
        None if cfg!(target_os = "macos") => "open".into(),
        None if variable("DISPLAY").or(variable("WAYLAND_DISPLAY")).is_some() => "xdg-open".into(),
        None => return false,
    };
    let mut command = Command::new(program);
    command.arg(address).stdin(Stdio::null()).stdout(Stdio::null());
    // A browser may run for longer than this process, so a thread reaps it.
    command
        .spawn()
        .map(|mut child| std::thread::spawn(move || child.wait()))
        .is_ok()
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
    fn the_token_is_escaped_in_the_fragment() {
        assert_eq!(address("http", 3200, None), "http://localhost:3200/");
        assert_eq!(
            address("https", 1, Some("a+b&c")),
            "https://localhost:1/#token=a%2Bb%26c"
        );
    }

    #[test]
    fn the_browsers_argument_leads_to_the_token_once() {
        let target = address("http", 3200, Some("secret"));
        let argument = redirect_once(target.clone()).unwrap();
        let (host, path) = argument.strip_prefix("http://").unwrap().split_once('/').unwrap();
        let get = |path: &str| {
            let mut stream = std::net::TcpStream::connect(host)?;
            write!(stream, "GET /{path} HTTP/1.1\r\nhost: {host}\r\n\r\n")?;
            std::io::read_to_string(stream)
        };
        assert!(!argument.contains("secret"));
        assert_eq!(get("guess").unwrap(), "");
        assert!(get(path).unwrap().contains(&format!("location: {target}\r\n")));
        assert!(get(path).is_err());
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
