//! A WebDriver client for Debian's headless Chromium, for the tests of the web UI.
//!
//! [`Browser`] waits for conditions, never for fixed times. At the end of a test its console log must contain no error
//! and no Content Security Policy violation.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use reqwest::{Client, Method};
use serde_json::{Value, json};

use crate::process::{Process, START_TIMEOUT, free_addr};

/// How long a page may take to reach an awaited state, on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(30);
const MODULES_TIMEOUT: Duration = Duration::from_secs(15);
/// A script that detects a page of ours whose modules have not run: its time zone button still has the initial text.
const IS_NOT_STARTED: &str = "return document.getElementById('zone')?.textContent === 'Local'";

/// WebDriver's codes for special keys.
pub mod key {
    pub const ESCAPE: &str = "\u{e00c}";
    pub const ENTER: &str = "\u{e007}";
    pub const TAB: &str = "\u{e004}";
    pub const DOWN: &str = "\u{e015}";
    pub const LEFT: &str = "\u{e012}";
    pub const END: &str = "\u{e010}";
    pub const HOME: &str = "\u{e011}";
}

/// Options of the emulated device.
#[derive(Debug, Clone, Copy, Default)]
pub struct Options {
    /// Emulates `prefers-color-scheme: dark`.
    pub dark: bool,
    /// Width and height in pixels; 1440 by 900 by default.
    pub size: Option<(u32, u32)>,
}

/// A browser session; the driver is killed on drop.
#[derive(Debug)]
pub struct Browser {
    _driver: Process,
    client: Client,
    session: String,
}

/// Checks that Chromium and its driver are installed.
pub fn installed() -> anyhow::Result<()> {
    for program in ["chromium", "chromedriver"] {
        let found = Command::new(program).arg("--version").output();
        found.with_context(|| format!("cannot run {program}: install Debian's chromium-driver"))?;
    }
    Ok(())
}

impl Browser {
    /// Starts the browser, with its log in `log_dir`.
    pub async fn start(log_dir: &Path, options: Options) -> anyhow::Result<Self> {
        let address = free_addr()?;
        let mut command = Command::new("chromedriver");
        command.arg(format!("--port={}", address.port()));
        let mut driver = Process::start("chromedriver", command, log_dir).await?;
        driver
            .wait_for_http(&format!("http://{address}/status"), START_TIMEOUT)
            .await?;
        let client = Client::builder().timeout(TIMEOUT).build()?;
        let (width, height) = options.size.unwrap_or((1440, 900));
        let arguments = [
            "--headless=new".to_owned(),
            // Tests may run as root, where Chromium has no sandbox.
            "--no-sandbox".to_owned(),
            "--disable-gpu".to_owned(),
            "--disable-dev-shm-usage".to_owned(),
            "--disable-background-networking".to_owned(),
            format!("--window-size={width},{height}"),
        ];
        let expected = json!({"capabilities": {"alwaysMatch": {
            "browserName": "chrome",
            "goog:chromeOptions": {"args": arguments},
            "goog:loggingPrefs": {"browser": "ALL"},
        }}});
        let session_info = call(
            &client,
            Method::POST,
            &format!("http://{address}/session"),
            Some(&expected),
        )
        .await?;
        let id = session_info["sessionId"].as_str().context("no session")?;
        let browser = Self {
            session: format!("http://{address}/session/{id}"),
            _driver: driver,
            client,
        };
        browser.resize(width, height).await?;
        let scheme = if options.dark { "dark" } else { "light" };
        let media = json!({"features": [{"name": "prefers-color-scheme", "value": scheme}]});
        browser.devtools("Emulation.setEmulatedMedia", &media).await?;
        Ok(browser)
    }

    async fn post(&self, path: &str, body: &Value) -> anyhow::Result<Value> {
        let url = format!("{}{path}", self.session);
        call(&self.client, Method::POST, &url, Some(body)).await
    }

    /// Sends a command of the Chrome DevTools Protocol.
    pub async fn devtools(&self, command: &str, parameters: &Value) -> anyhow::Result<Value> {
        self.post("/goog/cdp/execute", &json!({"cmd": command, "params": parameters}))
            .await
    }

    /// Opens a URL and waits until the page has loaded. A newly started Chromium on a busy machine sometimes runs none
    /// of a page's modules; the page is then reloaded once. A file that failed to load still appears in the console
    /// errors at the end.
    pub async fn open(&self, url: &str) -> anyhow::Result<()> {
        self.post("/url", &json!({"url": url})).await?;
        let begun = Instant::now();
        while self.run(IS_NOT_STARTED, &[]).await? == json!(true) {
            if begun.elapsed() > MODULES_TIMEOUT {
                eprintln!("no module of {url} has run; reloading the page");
                return self.post("/refresh", &json!({})).await.map(drop);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Opens an empty tab and switches to it. The previous tab stays open.
    pub async fn new_tab(&self) -> anyhow::Result<()> {
        let tab = self.post("/window/new", &json!({"type": "tab"})).await?;
        self.post("/window", &json!({"handle": tab["handle"]})).await.map(drop)
    }

    /// Runs `script` in the page as the body of a function with these `arguments`.
    pub async fn run(&self, script: &str, arguments: &[Value]) -> anyhow::Result<Value> {
        self.post("/execute/sync", &json!({"script": script, "args": arguments}))
            .await
    }

    /// Waits until a JavaScript expression is truthy, and returns its value.
    pub async fn until(&self, expression: &str) -> anyhow::Result<Value> {
        let script = format!("return ({expression})");
        let begun = Instant::now();
        loop {
            let value = self.run(&script, &[]).await?;
            if !matches!(value, Value::Null | Value::Bool(false)) && value != json!("") && value != json!(0) {
                return Ok(value);
            }
            if begun.elapsed() > TIMEOUT {
                let page_text = self
                    .run("return location.href + '\\n' + document.body.innerText", &[])
                    .await?;
                let console_errors = self.console_errors().await?;
                bail!(
                    "timed out waiting for {expression}\n{}\n{console_errors:#?}",
                    page_text.as_str().unwrap_or_default()
                );
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until the text is visible on the page.
    pub async fn text(&self, text: &str) -> anyhow::Result<()> {
        let expected = serde_json::to_string(text)?;
        self.until(&format!("document.body.innerText.includes({expected})"))
            .await?;
        Ok(())
    }

    /// Types the keys into the focused element.
    pub async fn keys(&self, text: &str) -> anyhow::Result<()> {
        let strokes = text.chars().flat_map(|key| {
            let key = key.to_string();
            [
                json!({"type": "keyDown", "value": key}),
                json!({"type": "keyUp", "value": key}),
            ]
        });
        let strokes: Vec<Value> = strokes.collect();
        self.post(
            "/actions",
            &json!({"actions": [{"type": "key", "id": "keys", "actions": strokes}]}),
        )
        .await
        .map(drop)
    }

    /// Waits for the first element that matches the selector, and clicks it.
    pub async fn click(&self, selector: &str) -> anyhow::Result<()> {
        let centre = self.centre_of(selector).await?;
        self.drag(centre, centre).await
    }

    /// Waits until the first element that matches the selector has a size, and returns its centre.
    pub async fn centre_of(&self, selector: &str) -> anyhow::Result<(f64, f64)> {
        let selector = serde_json::to_string(selector)?;
        let found = self
            .until(&format!(
                "(() => {{ const one = document.querySelector({selector}); if (!one) return null; \
                 one.scrollIntoView({{ block: 'nearest' }}); const box = one.getBoundingClientRect(); \
                 return box.width > 0 ? [box.x + box.width / 2, box.y + box.height / 2] : null }})()"
            ))
            .await?;
        Ok((found[0].as_f64().unwrap_or(0.0), found[1].as_f64().unwrap_or(0.0)))
    }

    /// Presses the mouse button at `from` and releases it at `to`.
    pub async fn drag(&self, from: (f64, f64), to: (f64, f64)) -> anyhow::Result<()> {
        let move_to = |(x, y): (f64, f64), ms: u32| json!({"type": "pointerMove", "duration": ms, "x": x.round(), "y": y.round()});
        let moves = json!([move_to(from, 0), {"type": "pointerDown", "button": 0}, move_to(to, 50), {"type": "pointerUp", "button": 0}]);
        let pointer =
            json!({"type": "pointer", "id": "mouse", "parameters": {"pointerType": "mouse"}, "actions": moves});
        self.post("/actions", &json!({"actions": [pointer]})).await.map(drop)
    }

    /// Sets the size of the page, in pixels.
    pub async fn resize(&self, width: u32, height: u32) -> anyhow::Result<()> {
        let screen = json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": false});
        self.devtools("Emulation.setDeviceMetricsOverride", &screen)
            .await
            .map(drop)
    }

    /// The visible part of the page, as PNG.
    pub async fn screenshot(&self) -> anyhow::Result<Vec<u8>> {
        let answer = self.devtools("Page.captureScreenshot", &json!({})).await?;
        crate::base64::decode(answer["data"].as_str().context("the browser has sent no picture")?)
    }

    /// Console errors and Content Security Policy violations since the last call.
    pub async fn console_errors(&self) -> anyhow::Result<Vec<String>> {
        let lines = self.post("/se/log", &json!({"type": "browser"})).await?;
        let bad = lines.as_array().into_iter().flatten();
        let bad = bad.filter(|line| {
            line["level"] == "SEVERE" || line["message"].to_string().contains("Content Security Policy")
        });
        Ok(bad.map(|line| line["message"].to_string()).collect())
    }

    /// Closes the browser. Fails if its console has errors.
    pub async fn end(self) -> anyhow::Result<()> {
        let console_errors = self.console_errors().await?;
        call(&self.client, Method::DELETE, &self.session, None).await?;
        if !console_errors.is_empty() {
            bail!("errors in the browser's console: {console_errors:#?}");
        }
        Ok(())
    }
}

async fn call(client: &Client, method: Method, url: &str, body: Option<&Value>) -> anyhow::Result<Value> {
    let mut request = client.request(method, url);
    if let Some(body) = body {
        request = request.json(body);
    }
    let response = request.send().await?;
    let status = response.status();
    let mut reply: Value = response.json().await?;
    if !status.is_success() {
        bail!(
            "the WebDriver command failed: {}: {}",
            reply["value"]["error"],
            reply["value"]["message"]
        );
    }
    Ok(reply["value"].take())
}
