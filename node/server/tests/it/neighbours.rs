//! Tests that the program goes on answering while nobody reads its output, and while reads of its files hang.
//!
//! The node has one runtime thread, so a single blocking call on it stops every answer.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};

/// A node whose stdout is not read after `ready`, and whose stderr is never read. It is killed on drop.
struct Unread {
    child: Child,
    http: String,
    client: reqwest::Client,
}

impl Unread {
    fn start(folder: &Path, mut settings: Value) -> Self {
        let any = "127.0.0.1:0";
        settings["listen"] = json!({"otlp_grpc": any, "otlp_http": any, "http": any});
        settings["node"] = json!({"data_dir": folder.join("data")});
        settings["wal"] = json!({"segment_bytes": "8MiB"});
        let config = folder.join("node.yaml");
        std::fs::write(&config, settings.to_string()).unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_vivace"));
        command
            .args(["serve", "--config"])
            .arg(config)
            .env("TOKIO_WORKER_THREADS", "1");
        let mut node = Self {
            child: command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap(),
            http: String::new(),
            client: reqwest::Client::builder()
                .timeout(Duration::from_secs(60))
                .build()
                .unwrap(),
        };
        let lines = BufReader::new(node.child.stdout.as_mut().unwrap())
            .lines()
            .map(Result::unwrap);
        let announced: Vec<_> = lines.take_while(|line| line != "ready").collect();
        let http = announced.iter().find_map(|line| line.strip_prefix("listening http "));
        node.http = http.unwrap().to_owned();
        node
    }

    async fn get(&self, path: &str) -> String {
        let response = self.client.get(format!("http://{}{path}", self.http)).send().await;
        response.unwrap().error_for_status().unwrap().text().await.unwrap()
    }
}

impl Drop for Unread {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[tokio::test]
async fn a_node_whose_query_log_is_not_read_answers_and_stops() {
    let folder = tempfile::tempdir().unwrap();
    let mut node = Unread::start(folder.path(), json!({"log": {"queries_slower_than": "0s"}}));
    let search = format!("/api/search?q=%7Bname%3D%22{}%22%7D", "x".repeat(7_000));
    for _ in 0..700 {
        node.get(&search).await;
    }
    let metrics = node.get("/metrics").await;
    let lost = metrics
        .lines()
        .find_map(|line| line.strip_prefix("vivace_query_log_lines_lost_total "));
    assert!((1..200).contains(&lost.unwrap().parse::<u32>().unwrap()), "{lost:?}");

    let terminate = format!("kill -TERM {}", node.child.id());
    assert!(Command::new("sh").args(["-c", &terminate]).status().unwrap().success());
    assert!(node.child.wait().unwrap().success());
}

#[tokio::test]
async fn a_node_whose_files_hang_answers() {
    let folder = tempfile::tempdir().unwrap();
    let strategies = folder.path().join("strategies.json");
    std::fs::write(&strategies, "{}").unwrap();
    let sampling = json!({"http": "127.0.0.1:0", "strategies_file": strategies});
    let node = Unread::start(folder.path(), json!({"receivers": {"jaeger": {"sampling": sampling}}}));
    let files = [strategies, folder.path().join("node.yaml")];
    for file in &files {
        let pipe = folder.path().join("pipe");
        assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
        std::fs::rename(pipe, file).unwrap();
    }
    // Opening a named pipe returns once the node has opened it too. The node's read then hangs until the pipe is closed.
    let mut hung = Vec::new();
    for file in &files {
        hung.push(File::options().write(true).open(file).unwrap());
        node.get("/api/search?q=%7B%7D").await;
    }
    node.get("/ready").await;
    drop(hung);
}
