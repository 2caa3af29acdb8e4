//! A stand-in for kube-proxy when pods are processes: a TCP proxy that distributes connections over a Service's ready
//! pods.

use tokio::net::{TcpListener, TcpStream};

use super::reflector::Reflector;
use super::{Kube, condition};

/// A running proxy; it stops on drop.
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
    /// Starts a proxy to `port` of the pods that match the label selector.
    pub async fn open(kube: Kube, selector: &str, port: u16) -> anyhow::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let url = format!("http://{}", listener.local_addr()?);
        let pods = Reflector::start(kube, "/api/v1/namespaces/default/pods", selector);
        let task = tokio::spawn(async move {
            for connection in 0..usize::MAX {
                let Ok((mut client, _)) = listener.accept().await else {
                    continue;
                };
                let mut ready = pods.objects();
                ready.retain(|pod| {
                    pod["metadata"]["deletionTimestamp"].is_null() && condition(pod, "Ready").0 == "True"
                });
                let pod = ready.get(connection % ready.len().max(1));
                // Without a ready pod the connection is closed, as a Service would refuse it.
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
