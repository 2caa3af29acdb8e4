//! A real browser: Debian's Chromium without a window, driven by WebDriver, which is JSON over HTTP.
//!
//! Owns [`Browser`]. Conditions are waited for, never times. At its end the browser's own log must be clean: no error, no
//! violation of the page's policy.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use reqwest::{Client, Method};
use serde_json::{Value, json};

use crate::process::{Process, START_WITHIN, free_addr};
use crate::skip::Unavailable;

/// How long a page may take to reach an awaited state, on a busy machine.
const WITHIN: Duration = Duration::from_secs(180);
const LOOK_EVERY: Duration = Duration::from_millis(30);
const MODULES_WITHIN: Duration = Duration::from_secs(15);
/// Whether this is a page of ours whose zone still has its initial text.
const UNSTARTED: &str = "return document.getElementById('zone')?.textContent === 'Local'";

/// Keys that are no text, as WebDriver writes them.
pub mod key {
    /// Ends or closes.
    pub const ESCAPE: &str = "\u{e00c}";
    /// Chooses.
    pub const ENTER: &str = "\u{e007}";
    /// To the next thing that can have the focus.
    pub const TAB: &str = "\u{e004}";
    /// One row on.
    pub const DOWN: &str = "\u{e015}";
    /// Folds.
    pub const LEFT: &str = "\u{e012}";
    /// To the last row.
    pub const END: &str = "\u{e010}";
    /// To the first row.
    pub const HOME: &str = "\u{e011}";
}

/// Options of the emulated device.
#[derive(Debug, Clone, Copy, Default)]
pub struct Options {
    /// The system is dark.
    pub dark: bool,
    /// Pixels; 1440 by 900 by default.
    pub size: Option<(u32, u32)>,
}

/// A browser. Dropping it kills it.
#[derive(Debug)]
pub struct Browser {
    _driver: Process,
    client: Client,
    session: String,
}

/// Whether there is a browser on this machine; none is not an error.
pub fn installed() -> Result<(), Unavailable> {
    for program in ["chromium", "chromedriver"] {
        let found = Command::new(program).arg("--version").output();
        found.map_err(|error| Unavailable::because(&format!("{program} of Debian's chromium-driver"), error))?;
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
            .answering(&format!("http://{address}/status"), START_WITHIN)
            .await?;
        let client = Client::builder().timeout(WITHIN).build()?;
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
        let wanted = json!({"capabilities": {"alwaysMatch": {
            "browserName": "chrome",
            "goog:chromeOptions": {"args": arguments},
            "goog:loggingPrefs": {"browser": "ALL"},
        }}});
        let made = call(
            &client,
            Method::POST,
            &format!("http://{address}/session"),
            Some(&wanted),
        )
        .await?;
        let id = made["sessionId"].as_str().context("no session")?;
        let browser = Self {
            session: format!("http://{address}/session/{id}"),
            _driver: driver,
            client,
        };
        let screen = json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": false});
        browser.devtools("Emulation.setDeviceMetricsOverride", &screen).await?;
        let scheme = if options.dark { "dark" } else { "light" };
        let media = json!({"features": [{"name": "prefers-color-scheme", "value": scheme}]});
        browser.devtools("Emulation.setEmulatedMedia", &media).await?;
        Ok(browser)
    }

    async fn post(&self, path: &str, body: &Value) -> anyhow::Result<Value> {
        let url = format!("{}{path}", self.session);
        call(&self.client, Method::POST, &url, Some(body)).await
    }

    /// A command of Chromium's own protocol.
    pub async fn devtools(&self, command: &str, parameters: &Value) -> anyhow::Result<Value> {
        self.post("/goog/cdp/execute", &json!({"cmd": command, "params": parameters}))
            .await
    }

    /// Opens an address and waits until it is loaded. Right after its start on a busy machine Chromium sometimes runs none of
    /// a page's modules; then the page is loaded again, once. A file that did not arrive is among the complaints at the end.
    pub async fn open(&self, url: &str) -> anyhow::Result<()> {
        self.post("/url", &json!({"url": url})).await?;
        let begun = Instant::now();
        while self.run(UNSTARTED, &[]).await? == json!(true) {
            if begun.elapsed() > MODULES_WITHIN {
                eprintln!("no module of {url} runs; it is loaded again");
                return self.post("/refresh", &json!({})).await.map(drop);
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        Ok(())
    }

    /// Opens an empty tab and goes on in it. The former tab stays open.
    pub async fn new_tab(&self) -> anyhow::Result<()> {
        let tab = self.post("/window/new", &json!({"type": "tab"})).await?;
        self.post("/window", &json!({"handle": tab["handle"]})).await.map(drop)
    }

    /// Runs the body of a function in the page; `arguments` are its arguments.
    pub async fn run(&self, script: &str, arguments: &[Value]) -> anyhow::Result<Value> {
        self.post("/execute/sync", &json!({"script": script, "args": arguments}))
            .await
    }

    /// Waits until an expression is true, and gives its value.
    pub async fn until(&self, expression: &str) -> anyhow::Result<Value> {
        let script = format!("return ({expression})");
        let begun = Instant::now();
        loop {
            let value = self.run(&script, &[]).await?;
            if !matches!(value, Value::Null | Value::Bool(false)) && value != json!("") && value != json!(0) {
                return Ok(value);
            }
            if begun.elapsed() > WITHIN {
                let seen = self
                    .run("return location.href + '\\n' + document.body.innerText", &[])
                    .await?;
                let complaints = self.complaints().await?;
                bail!(
                    "never: {expression}\n{}\n{complaints:#?}",
                    seen.as_str().unwrap_or_default()
                );
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Waits until the text is seen on the page.
    pub async fn text(&self, text: &str) -> anyhow::Result<()> {
        let wanted = serde_json::to_string(text)?;
        self.until(&format!("document.body.innerText.includes({wanted})"))
            .await?;
        Ok(())
    }

    /// Presses keys one after the other, wherever the focus is.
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

    /// Clicks the first element of this selector, once it is there.
    pub async fn click(&self, selector: &str) -> anyhow::Result<()> {
        let place = self.place(selector).await?;
        self.drag(place, place).await
    }

    /// The middle of the first element of this selector, once it has a size.
    pub async fn place(&self, selector: &str) -> anyhow::Result<(f64, f64)> {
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

    /// Presses the button of the pointer in one place and lets it go in another.
    pub async fn drag(&self, from: (f64, f64), to: (f64, f64)) -> anyhow::Result<()> {
        let go = |(x, y): (f64, f64), ms: u32| json!({"type": "pointerMove", "duration": ms, "x": x.round(), "y": y.round()});
        let moves =
            json!([go(from, 0), {"type": "pointerDown", "button": 0}, go(to, 50), {"type": "pointerUp", "button": 0}]);
        let pointer =
            json!({"type": "pointer", "id": "mouse", "parameters": {"pointerType": "mouse"}, "actions": moves});
        self.post("/actions", &json!({"actions": [pointer]})).await.map(drop)
    }

    /// The browser's console complaints since the last call.
    pub async fn complaints(&self) -> anyhow::Result<Vec<String>> {
        let lines = self.post("/se/log", &json!({"type": "browser"})).await?;
        let bad = lines.as_array().into_iter().flatten();
        let bad = bad.filter(|line| {
            line["level"] == "SEVERE" || line["message"].to_string().contains("Content Security Policy")
        });
        Ok(bad.map(|line| line["message"].to_string()).collect())
    }

    /// Ends it; fails if it has complained.
    pub async fn end(self) -> anyhow::Result<()> {
        let complaints = self.complaints().await?;
        call(&self.client, Method::DELETE, &self.session, None).await?;
        if !complaints.is_empty() {
            bail!("the browser complains: {complaints:#?}");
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
    let mut answer: Value = response.json().await?;
    if !status.is_success() {
        bail!(
            "the browser refuses: {}: {}",
            answer["value"]["error"],
            answer["value"]["message"]
        );
    }
    Ok(answer["value"].take())
}
