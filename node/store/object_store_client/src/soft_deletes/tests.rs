//! Tests both listings against a server on the loopback address that gives prepared responses.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;

use super::*;

/// Lists the prefix `a/b` at a server with these responses. Returns the requests' targets, and the result.
async fn list(cloud: &str, responses: Vec<(u16, String)>) -> (Vec<String>, Result<Vec<SoftDeleted>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let server = format!("http://{}", listener.local_addr().unwrap());
    let serving = std::thread::spawn(move || {
        let answer = |(status, body): (u16, String)| {
            let (mut socket, _) = listener.accept().unwrap();
            let lines = BufReader::new(&socket).lines().map(Result::unwrap);
            let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
            assert!(head.iter().any(|line| line.starts_with("authorization: ")), "{head:?}");
            let length = body.len();
            write!(
                socket,
                "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
            )
            .unwrap();
            head[0].split(' ').nth(1).unwrap().to_owned()
        };
        Vec::from_iter(responses.into_iter().map(answer))
    });
    let folder = tempfile::tempdir().unwrap();
    let key = folder.path().join("key");
    let (content, section) = match cloud {
        "GCS" => (
            format!(
                r#"{{"gcs_base_url": "{server}", "disable_oauth": true, "client_email": "", "private_key": "", "private_key_id": ""}}"#
            ),
            format!("gcs: {{bucket: traces, service_account_file: '{}'}}", key.display()),
        ),
        _ => (
            "a2V5".to_owned(),
            format!(
                "azure: {{account: shop, container: traces, endpoint: '{server}', allow_http: true, account_key_file: '{}'}}",
                key.display()
            ),
        ),
    };
    std::fs::write(&key, content).unwrap();
    let settings = settings::parse(&format!("storage: {{type: {cloud}, {section}}}")).unwrap();
    let lister = open(&settings.storage).unwrap().unwrap();
    let listed = lister.list("a/b".into()).try_collect().await;
    (serving.join().unwrap(), listed)
}

fn deleted(name: &str, from: &str, until: &str) -> SoftDeleted {
    soft_deleted(name, from.parse().unwrap(), until.parse().unwrap()).unwrap()
}

#[tokio::test]
async fn googles_pages_are_followed_and_live_objects_are_left_out() {
    let (from, until) = ("2027-01-02T03:04:05.678Z", "2027-01-09T03:04:05.678Z");
    let item = format!(r#"{{"name": "a/b/x%2A", "softDeleteTime": "{from}", "hardDeleteTime": "{until}"}}"#);
    let pages = [
        r#"{"kind": "storage#objects", "nextPageToken": "n+=", "items": [{"name": "a/b/live"}]}"#.to_owned(),
        format!(r#"{{"items": [{item}]}}"#),
    ];
    let (targets, listed) = list("GCS", pages.map(|page| (200, page)).into()).await;
    let first = "/storage/v1/b/traces/o?softDeleted=true&prefix=a%2Fb%2F";
    assert_eq!(targets, [first.to_owned(), format!("{first}&pageToken=n%2B%3D")]);
    assert_eq!(listed.unwrap(), [deleted("a/b/x%2A", from, until)]);
}

fn azure_body(remaining_days: u16, marker: &str) -> String {
    format!(
        "<?xml version=\"1.0\"?><EnumerationResults ContainerName=\"traces\"><Prefix>a/b/</Prefix><Blobs>\
         <Blob><Name>a/b/live</Name><Properties><Content-Length>1</Content-Length></Properties></Blob>\
         <Blob><Name>a/b/x</Name><Deleted>true</Deleted><Properties><Content-MD5 /><DeletedTime>Thu, 01 Jan 2026 03:00:00 GMT</DeletedTime>\
         <RemainingRetentionDays>{remaining_days}</RemainingRetentionDays></Properties></Blob></Blobs>\
         <NextMarker>{marker}</NextMarker></EnumerationResults>"
    )
}

#[tokio::test]
async fn azures_pages_are_followed() {
    let last = "<EnumerationResults><Blobs /><NextMarker /></EnumerationResults>".to_owned();
    let (targets, listed) = list("Azure", vec![(200, azure_body(6, "2!x")), (200, last)]).await;
    let first = "/traces?restype=container&comp=list&include=deleted&prefix=a%2Fb%2F";
    assert_eq!(targets, [first.to_owned(), format!("{first}&marker=2%21x")]);
    assert_eq!(listed.unwrap().len(), 1);
}

#[test]
fn azures_remaining_days_give_the_same_end_on_every_day() {
    for (now, remaining_days) in [
        ("2026-01-01T03:00:09Z", 6),
        ("2026-01-03T02:00:00Z", 5),
        ("2026-01-07T04:00:00Z", 0),
    ] {
        let page = azure_page(azure_body(remaining_days, "").as_bytes(), now.parse().unwrap()).unwrap();
        let expected = deleted("a/b/x", "2026-01-01T03:00:00Z", "2026-01-08T03:00:00Z");
        assert_eq!((page.objects, page.next), (vec![expected], None), "{now}");
    }
}

#[tokio::test]
async fn a_refusal_lists_nothing_but_a_failure_is_an_error() {
    let more = || (200, r#"{"nextPageToken": "n"}"#.to_owned());
    let empty = |status| (status, String::new());
    for (responses, is_ok) in [
        (vec![empty(400)], true),
        (vec![empty(403)], true),
        (vec![empty(401)], false),
        (vec![empty(503)], false),
        (vec![(200, "<html>".to_owned())], false),
        (vec![more(), empty(400)], false),
    ] {
        let (_, listed) = list("GCS", responses.clone()).await;
        assert_eq!(listed.ok(), is_ok.then(Vec::new), "{responses:?}");
    }
}
