//! Takes the screenshots of the manual and the README, on the node and the traffic of the tutorial.
//!
//! `just screenshots` sets `UPDATE_EXPECT`, and the pictures then replace those in `docs/images`. Otherwise they go to the test's own
//! folder, which shows that the command still works and renews every picture.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde_json::json;
use vivace_e2e::browser::{Browser, Options};

use crate::fixture::fixture;
use crate::tutorial::{click, start_demo};
use crate::ui_causes::{press, text_of, value, visit};

const IMAGES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/images");
const WIDTH: u32 = 1440;
const IS_LOADED: &str = "!document.querySelector('[aria-busy=true], .progress')";

struct Camera<'a> {
    browser: &'a Browser,
    folder: PathBuf,
    taken: BTreeSet<String>,
}

impl Camera<'_> {
    /// Saves the page at this height, once it has an element of the selector and nothing loads any more.
    async fn take(&mut self, name: &str, height: u32, selector: &str) {
        self.browser.resize(WIDTH, height).await.unwrap();
        let is_ready = format!("document.querySelector({selector:?}) && {IS_LOADED}");
        self.browser.until(&is_ready).await.unwrap();
        // Lists draw their rows in the frame after a change of size.
        let painted = "new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))";
        value(self.browser, painted).await;
        let file = format!("{name}.png");
        std::fs::write(self.folder.join(&file), self.browser.screenshot().await.unwrap()).unwrap();
        self.taken.insert(file);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn every_picture_of_the_manual_is_taken() {
    let fixture = fixture("ui::pictures", json!({}));
    let (node, _load) = start_demo(&fixture).await;
    let browser = Browser::start(fixture.scratch.path(), Options::default())
        .await
        .unwrap();
    let is_update = std::env::var_os("UPDATE_EXPECT").is_some();
    let mut camera = Camera {
        browser: &browser,
        folder: if is_update {
            Path::new(IMAGES)
        } else {
            fixture.scratch.path()
        }
        .to_owned(),
        taken: BTreeSet::new(),
    };

    visit(&node, &browser, "").await;
    text_of(&browser, ".cause .badge", "Open").await;
    camera.take("tutorial-home", 800, ".error-groups").await;
    click(&browser, "Compare with a normal trace").await;
    camera
        .take("tutorial-compare", 520, ".pair-row[aria-selected=true]")
        .await;
    let slow_trace = value(&browser, "new URLSearchParams(location.search).get('trace')").await;
    value(&browser, "history.back()").await;
    click(&browser, "Show spans").await;
    browser.until("document.querySelector('.row.found')").await.unwrap();
    click(&browser, "Group by").await;
    click(&browser, "k8s.pod.name").await;
    text_of(&browser, ".breakdown tbody tr", "payment-").await;
    camera.take("tutorial-pods", 900, ".dots .cell").await;

    let slow_trace = format!("trace={}", slow_trace.as_str().unwrap());
    visit(&node, &browser, &slow_trace).await;
    press(&browser, ".row.span-row:has(.service)", "payment").await;
    camera.take("trace", 900, ".span-row .note").await;

    let chart =
        r#"q={ span:role = "request" } | quantile_over_time(duration, 0.95) by (resource.service.name)&since=15m"#;
    for (name, height, address, selector) in [
        ("service", 1330, "service=payment", ".statements"),
        (
            "endpoint",
            950,
            "service=checkout&endpoint=shop.checkout.v1.Checkout/PlaceOrder",
            ".call-tree",
        ),
        ("map", 810, "map", ".service-node.blamed"),
        ("chart", 770, chart, ".series .line"),
    ] {
        visit(&node, &browser, address).await;
        camera.take(name, height, selector).await;
    }

    let files = std::fs::read_dir(IMAGES).unwrap();
    let files = BTreeSet::from_iter(files.map(|file| file.unwrap().file_name().into_string().unwrap()));
    assert_eq!(
        files, camera.taken,
        "each picture in docs/images needs a step in this test"
    );
    browser.end().await.unwrap();
}
