//! Follows `docs/tutorial.md`: runs its commands on free ports, and makes its clicks in a real Chromium.

use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::json;
use vivace_e2e::browser::{Browser, Options};
use vivace_e2e::process::{Node, Process};

use crate::fixture::{Fixture, binary, fixture};
use crate::ui_causes::{text_of, value};

const TUTORIAL: &str = include_str!("../../../docs/tutorial.md");

/// The arguments of each command of the tutorial, with the output that it shows.
fn commands() -> impl Iterator<Item = (&'static str, &'static str)> {
    TUTORIAL.split("```console\n").skip(1).map(|block| {
        let (command, output) = block.split("```").next().unwrap().split_once('\n').unwrap();
        (command.strip_prefix("$ cargo vivace ").unwrap(), output)
    })
}

/// A shell that runs the program with `arguments`, which may have quotes.
fn shell(arguments: &str) -> Command {
    let mut command = Command::new("sh");
    command.arg("-c").arg(format!("exec \"$0\" {arguments}")).arg(binary());
    command
}

/// Numbers differ from run to run; all other words must come, in their order.
#[track_caller]
fn assert_shows(printed: &str, shown: &str) {
    let mut words = printed.split_whitespace();
    for word in shown.split_whitespace().filter(|word| word.parse::<f64>().is_err()) {
        assert!(words.any(|printed| printed == word), "no {word} in\n{printed}");
    }
}

/// Clicks the link or button that the tutorial names in italics.
pub(crate) async fn click(browser: &Browser, text: &str) {
    assert!(TUTORIAL.contains(&format!("*{text}*")), "{text}");
    let found = format!("[...document.querySelectorAll('a, button')].find((one) => one.innerText === '{text}')");
    let clicked = format!("{found} && !{found}.click()");
    browser.until(&clicked).await.unwrap();
}

/// Runs the tutorial's first two commands. Returns the node, and the load once that has sent its history.
pub(crate) async fn start_demo(fixture: &Fixture) -> (Node, Process) {
    let (folder, mut commands) = (fixture.scratch.path(), commands());
    let ports = "--otlp-grpc-listen 127.0.0.1:0 --otlp-http-listen 127.0.0.1:0 --http-listen 127.0.0.1:0";
    let mut serve = shell(&format!("{} {ports}", commands.next().unwrap().0));
    serve.current_dir(folder);
    let process = Process::start("vivace", serve, folder).await.unwrap();
    let mut node = Node::from_process(process).await.unwrap();
    let url = node.http_url();
    let ready = format!("{url}/ready");
    node.process
        .wait_for_http(&ready, Duration::from_secs(60))
        .await
        .unwrap();

    let (arguments, shown) = commands.next().unwrap();
    let load = shell(&format!("{arguments} --endpoint {}", node.otlp_grpc));
    let mut load = Process::start("load", load, folder).await.unwrap();
    let first_line = load.line(Duration::from_secs(120), |line| Some(line.to_owned()));
    assert_shows(&first_line.await.unwrap(), shown);
    (node, load)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn the_tutorial_leads_to_the_slow_pod() {
    let fixture = fixture("tutorial", json!({}));
    let (node, mut load) = start_demo(&fixture).await;
    let (folder, url) = (fixture.scratch.path(), node.http_url());
    for (arguments, shown) in commands().skip(2) {
        let output = shell(&format!("{arguments} --url {url}")).output().unwrap();
        let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert_eq!(
            output.status.code(),
            Some(i32::from(arguments == "changes")),
            "{printed}"
        );
        assert_shows(&printed, shown);
    }

    let pod = TUTORIAL.split("on pod ").nth(1).unwrap().lines().next().unwrap();
    let browser = Browser::start(folder, Options::default()).await.unwrap();
    browser.open(&url).await.unwrap();
    let card = text_of(&browser, ".cause", "High latency in payment").await;
    assert!(card.contains(&format!("Pod {pod}")), "{card}");
    click(&browser, "Compare with a normal trace").await;
    let selected = "document.querySelector('.pair-row[aria-selected=true]')?.innerText.includes('Payment/Charge')";
    browser.until(selected).await.unwrap();
    // A declined card would suggest that the slow pod fails orders.
    let failed = value(
        &browser,
        "document.querySelectorAll('.pair-row.failed, .trace-head .error').length",
    )
    .await;
    assert_eq!(failed, 0);
    browser.run("history.back()", &[]).await.unwrap();
    click(&browser, "Show spans").await;
    browser.until("document.querySelector('.row.found')").await.unwrap();
    click(&browser, "Group by").await;
    click(&browser, "k8s.pod.name").await;
    let busiest = text_of(&browser, ".breakdown tbody tr", "payment-").await;
    assert!(busiest.starts_with(pod), "{busiest}");
    browser.end().await.unwrap();

    load.signal(Signal::INT).unwrap();
    assert!(load.wait_for_exit(Duration::from_secs(60)).await.unwrap().success());
}
