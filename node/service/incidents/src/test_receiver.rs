//! A receiver of notifications on loopback, for tests.

use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::Value;
use tempfile::NamedTempFile;

pub(crate) struct Request {
    /// The request line and the headers.
    pub(crate) head: Vec<String>,
    pub(crate) body: Value,
}

pub(crate) struct TestReceiver {
    url_file: NamedTempFile,
    requests: Arc<Mutex<Vec<Request>>>,
}

impl TestReceiver {
    /// Gives these answers in turn, and then 200. Each begins with its status, and may go on with headers.
    pub(crate) fn start(answers: &'static [&'static str]) -> Self {
        Self::start_with(answers, None)
    }

    pub(crate) fn start_with(answers: &'static [&'static str], tls: Option<rustls::ServerConfig>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let scheme = if tls.is_some() { "https" } else { "http" };
        let url_file = file_with(&format!("{scheme}://{}/secret-path\n", listener.local_addr().unwrap()));
        let requests = Arc::<Mutex<Vec<Request>>>::default();
        let received = Arc::clone(&requests);
        let config = tls.map(Arc::new);
        std::thread::spawn(move || {
            for stream in listener.incoming().map(Result::unwrap) {
                let answer = answers.get(received.lock().len()).unwrap_or(&"200 OK");
                // A client that refuses the certificate sends no request.
                match &config {
                    None => serve(stream, answer, &received),
                    Some(config) => {
                        let connection = rustls::ServerConnection::new(Arc::clone(config)).unwrap();
                        serve(rustls::StreamOwned::new(connection, stream), answer, &received)
                    }
                };
            }
        });
        Self { url_file, requests }
    }

    pub(crate) fn url_file(&self) -> &Path {
        self.url_file.path()
    }

    pub(crate) fn bodies(&self) -> Vec<Value> {
        self.requests
            .lock()
            .iter()
            .map(|request| request.body.clone())
            .collect()
    }

    pub(crate) fn last_head(&self) -> Vec<String> {
        self.requests.lock().last().unwrap().head.clone()
    }
}

pub(crate) fn file_with(text: &str) -> NamedTempFile {
    let mut file = NamedTempFile::new().unwrap();
    file.write_all(text.as_bytes()).unwrap();
    file
}

/// The body of every answer is one of Slack's errors. `None` if there was no request.
fn serve(mut stream: impl Read + Write, answer: &str, requests: &Mutex<Vec<Request>>) -> Option<()> {
    let mut reader = BufReader::new(&mut stream);
    let lines = reader.by_ref().lines().map_while(Result::ok);
    let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
    let length = head
        .iter()
        .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok())?;
    let body = serde_json::from_reader(reader.take(length)).unwrap();
    requests.lock().push(Request { head, body });
    write!(
        stream,
        "HTTP/1.1 {answer}\r\nconnection: close\r\ncontent-length: 10\r\n\r\nno_service"
    )
    .ok()?;
    stream.flush().ok()
}
