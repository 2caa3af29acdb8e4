//! The choice of a Kubernetes cluster and of the proxy to it, by kubectl's flags and rules.

use std::net::IpAddr;
use std::path::PathBuf;
use std::process::Command;

use hyper_util::client::proxy::matcher::Matcher;
use kube::Config;
use kube::config::{KubeConfigOptions, Kubeconfig};

#[derive(Debug, Clone, Default, clap::Args)]
pub struct KubeFlags {
    /// Context of the kubeconfig [default: the current one]
    #[arg(long, global = true)]
    context: Option<String>,
    /// The kubeconfig [default: as for kubectl]
    #[arg(long, global = true, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
}

impl KubeFlags {
    pub async fn config(&self) -> anyhow::Result<Config> {
        let options = KubeConfigOptions {
            context: self.context.clone(),
            ..KubeConfigOptions::default()
        };
        let mut config = match (&self.kubeconfig, &self.context) {
            (Some(file), _) => Config::from_custom_kubeconfig(Kubeconfig::read_from(file)?, &options).await?,
            (None, Some(_)) => Config::from_kubeconfig(&options).await?,
            (None, None) => Config::infer().await?,
        };
        if let Some(proxy) = variable("HTTPS_PROXY") {
            choose_proxy(&mut config, &proxy, &variable("NO_PROXY").unwrap_or_default())?;
        }
        Ok(config)
    }

    /// A kubectl for the same cluster.
    pub fn kubectl(&self) -> Command {
        let mut kubectl = Command::new("kubectl");
        if let Some(context) = &self.context {
            kubectl.arg("--context").arg(context);
        }
        if let Some(file) = &self.kubeconfig {
            kubectl.arg("--kubeconfig").arg(file);
        }
        kubectl
    }
}

fn variable(name: &str) -> Option<String> {
    let names = [name.to_owned(), name.to_lowercase()];
    names
        .iter()
        .find_map(|name| std::env::var(name).ok().filter(|value| !value.is_empty()))
}

/// Corrects kube's choice, which compares `NO_PROXY` with the proxy's address. A proxy of the kubeconfig stays.
fn choose_proxy(config: &mut Config, proxy: &str, no_proxy: &str) -> anyhow::Result<()> {
    if config.proxy_url.is_some() && config.proxy_url != proxy.parse().ok() {
        return Ok(());
    }
    let host = config.cluster_url.host().unwrap_or_default().trim_matches(['[', ']']);
    let is_local = host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback());
    let is_proxied = Matcher::builder()
        .https(proxy)
        .no(no_proxy)
        .build_lossy()
        .intercept(&config.cluster_url)
        .is_some();
    let scheme = if proxy.contains("://") { "" } else { "http://" };
    config.proxy_url = (is_proxied && !is_local)
        .then(|| format!("{scheme}{proxy}").parse())
        .transpose()?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_is_compared_with_the_clusters_address() {
        for (server, is_proxied) in [
            ("https://api.cloud", true),
            ("https://api.corp", false),
            ("https://10.1.2.3:6443", false),
            ("https://127.0.0.1:6443", false),
        ] {
            let mut config = Config::new(server.parse().unwrap());
            choose_proxy(&mut config, "proxy.corp:3128", ".corp,10.0.0.0/8").unwrap();
            assert_eq!(
                config.proxy_url,
                is_proxied.then(|| "http://proxy.corp:3128".parse().unwrap()),
                "{server}"
            );
        }
    }
}
