//! A stand-in for kube-proxy for pods that are processes: an address that leads to one of a Service's ready pods.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};

use super::{Kube, condition};

const LOOK_EVERY: Duration = Duration::from_millis(100);

/// An address in front of pods, until it is dropped.
#[derive(Debug)]
pub struct ServiceProxy {
    pub url: String,
    tasks: [tokio::task::JoinHandle<()>; 2],
}

impl Drop for ServiceProxy {
    fn drop(&mut self) {
        self.tasks.iter().for_each(tokio::task::JoinHandle::abort);
    }
}

impl ServiceProxy {
    /// In front of this port of the pods that a label selector selects.
    pub async fn open(kube: Kube, selector: &str, port: u16) -> anyhow::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let url = format!("http://{}", listener.local_addr()?);
        let ready = Arc::<Mutex<Vec<String>>>::default();
        let (path, known) = (
            format!("/api/v1/namespaces/default/pods?labelSelector={selector}"),
            ready.clone(),
        );
        let looking = tokio::spawn(async move {
            loop {
                if let Ok(pods) = kube.items(&path).await {
                    let serving = pods.iter().filter(|pod| {
                        pod["metadata"]["deletionTimestamp"].is_null() && condition(pod, "Ready").0 == "True"
                    });
                    let addresses = serving.filter_map(|pod| pod["status"]["podIP"].as_str().map(str::to_owned));
                    *known.lock().unwrap_or_else(std::sync::PoisonError::into_inner) = addresses.collect();
                }
                tokio::time::sleep(LOOK_EVERY).await;
            }
        });
        let serving = tokio::spawn(async move {
            for turn in 0.. {
                let Ok((mut client, _)) = listener.accept().await else {
                    continue;
                };
                let pod = {
                    let ready = ready.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
                    ready.get(turn % ready.len().max(1)).cloned()
                };
                tokio::spawn(async move {
                    // Without pods the connection ends, as a Service refuses it.
                    let Some(pod) = pod else { return };
                    if let Ok(mut server) = TcpStream::connect((pod, port)).await {
                        let _ = tokio::io::copy_bidirectional(&mut client, &mut server).await;
                    }
                });
            }
        });
        Ok(Self {
            url,
            tasks: [looking, serving],
        })
    }
}
