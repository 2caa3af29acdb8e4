//! A stand-in for kube-proxy for pods that are processes: an address that leads to one of a Service's ready pods.

use tokio::net::{TcpListener, TcpStream};

use super::reflector::Reflector;
use super::{Kube, condition};

/// An address in front of pods, until it is dropped.
#[derive(Debug)]
pub struct ServiceProxy {
    pub url: String,
    task: tokio::task::JoinHandle<()>,
}

impl Drop for ServiceProxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl ServiceProxy {
    /// In front of this port of the pods that a label selector selects.
    pub async fn open(kube: Kube, selector: &str, port: u16) -> anyhow::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let url = format!("http://{}", listener.local_addr()?);
        let pods = Reflector::start(kube, "/api/v1/namespaces/default/pods", selector);
        let task = tokio::spawn(async move {
            for turn in 0.. {
                let Ok((mut client, _)) = listener.accept().await else {
                    continue;
                };
                let mut ready = pods.objects();
                ready.retain(|pod| {
                    pod["metadata"]["deletionTimestamp"].is_null() && condition(pod, "Ready").0 == "True"
                });
                let pod = ready.get(turn % ready.len().max(1));
                // Without pods the connection ends, as a Service refuses it.
                let Some(ip) = pod.and_then(|pod| pod["status"]["podIP"].as_str().map(str::to_owned)) else {
                    continue;
                };
                tokio::spawn(async move {
                    if let Ok(mut server) = TcpStream::connect((ip, port)).await {
                        let _ = tokio::io::copy_bidirectional(&mut client, &mut server).await;
                    }
                });
            }
        });
        Ok(Self { url, task })
    }
}
