//! Tests of the advice for each error response of a store. They use the real client, because its error messages are
//! parsed.

use std::sync::Arc;

use object_store::{ObjectStore, ObjectStoreExt as _, PutPayload};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use super::*;

/// Starts a mock store that sends this response to every request, and returns its URL. It runs as long as the test's
/// runtime.
async fn mock_store(head: &str, body: &str) -> String {
    mock_store_in_turn(&[head], body).await
}

/// As [`mock_store`], with each of `heads` in turn.
async fn mock_store_in_turn(heads: &[&str], body: &str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    let response = |head| {
        format!(
            "HTTP/1.1 {head}\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}",
            body.len()
        )
    };
    let mut responses = Vec::from_iter(heads.iter().map(response)).into_iter().cycle();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = vec![0; 64 << 10];
            let mut held = 0;
            // Read the whole request, whose body may arrive separately: closing with unread data would reset the
            // connection and discard the response.
            while !request[..held].windows(8).any(|bytes| bytes == b"the body") {
                match stream.read(&mut request[held..]).await {
                    Ok(0) | Err(_) => break,
                    Ok(read) => held += read,
                }
            }
            let _ = stream.write_all(responses.next().unwrap().as_bytes()).await;
        }
    });
    address
}

/// The error message for writing `key` to the store at this address.
async fn write_error(endpoint: &str, key: &str) -> String {
    step_error(Step::Write, endpoint, key).await
}

async fn step_error(step: Step, endpoint: &str, key: &str) -> String {
    let key = ObjectPath::from(key);
    explain(step, &key, &put_error(endpoint, &key, 0).await).to_string()
}

async fn put_error(endpoint: &str, key: &ObjectPath, retries_max: u32) -> object_store::Error {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("key");
    std::fs::write(&file, "k").unwrap();
    let text = format!(
        "storage: {{type: S3, retries_max: {retries_max}, s3: {{bucket: b, endpoint: '{endpoint}', allow_http: true, \
         access_key_id_file: '{0}', secret_access_key_file: '{0}'}}}}",
        file.display()
    );
    let store: Arc<dyn ObjectStore> = crate::open(&settings::parse(&text).unwrap()).unwrap();
    store.put(key, PutPayload::from("the body")).await.unwrap_err()
}

#[tokio::test]
async fn only_a_refusal_of_the_first_attempt_proves_that_a_write_has_no_effect() {
    for (heads, has_no_effect) in [
        (&["403 Forbidden"][..], true),
        (&["413 Payload Too Large"], true),
        (&["504 Gateway Timeout", "403 Forbidden"], false),
        (&["504 Gateway Timeout"], false),
        (&["408 Request Timeout"], false),
    ] {
        let endpoint = mock_store_in_turn(heads, "no").await;
        let error = put_error(&endpoint, &"a".into(), 1).await;
        assert_eq!(refusals::has_no_effect(&error), has_no_effect, "{error}");
    }
}

#[tokio::test]
async fn each_error_response_gets_its_advice() {
    for (head, body, expected) in [
        ("403 Forbidden", "<Error><Code>QuotaExceeded</Code></Error>", FULL),
        ("400 Bad Request", "<Code>XMinioAdminBucketQuotaExceeded</Code>", FULL),
        ("507 Insufficient Storage", "<Code>XMinioStorageFull</Code>", FULL),
        ("429 Too Many Requests", "<Code>QuotaExceeded</Code>", OTHER),
        ("404 Not Found", "<Error><Code>NoSuchBucket</Code></Error>", NO_BUCKET),
        (
            "404 Not Found",
            r#"{"message": "The specified bucket does not exist."}"#,
            NO_BUCKET,
        ),
        (
            "403 Forbidden",
            "<Error><Code>InvalidAccessKeyId</Code></Error>",
            WRONG_CREDENTIALS,
        ),
        (
            "400 Bad Request",
            "<Error><Code>ExpiredToken</Code></Error>",
            WRONG_CREDENTIALS,
        ),
        ("401 Unauthorized", "", WRONG_CREDENTIALS),
        ("403 Forbidden", "", WRITE_DENIED),
        (
            "403 Forbidden",
            "<Error><Code>AccessDenied</Code></Error>",
            WRITE_DENIED,
        ),
        (
            "403 Forbidden",
            "<Error><Code>RequestTimeTooSkewed</Code></Error>",
            WRONG_CLOCK,
        ),
        (
            "301 Moved Permanently",
            "<Error><Code>PermanentRedirect</Code></Error>",
            OTHER_REGION,
        ),
        (
            "400 Bad Request",
            "<Error><Code>AuthorizationHeaderMalformed</Code></Error>",
            OTHER_REGION,
        ),
        (
            "501 Not Implemented",
            "<Error><Code>NotImplemented</Code></Error>",
            NOT_IMPLEMENTED,
        ),
        ("500 Internal Server Error", "", OTHER),
        (
            "400 Bad Request",
            "<Error><Code>301</Code><Message>403 in 301ms</Message></Error>",
            OTHER,
        ),
    ] {
        let endpoint = mock_store(head, body).await;
        let message = write_error(&endpoint, "probe").await;
        let start = format!("object store: cannot write probe: {expected} (");
        assert!(message.starts_with(&start), "{head} {body}: {message}");
    }
}

#[tokio::test]
async fn the_advice_names_the_step() {
    let endpoint = mock_store("501 Not Implemented", "<Error><Code>NotImplemented</Code></Error>").await;
    let message = step_error(Step::Delete, &endpoint, "k").await;
    let expected = format!("object store: cannot delete k: {NOT_IMPLEMENTED} (");
    assert!(message.starts_with(&expected), "{message}");
    // A denied listing names only the list permission.
    let endpoint = mock_store("403 Forbidden", "<Error><Code>AccessDenied</Code></Error>").await;
    for step in [Step::List, Step::ReadMissing] {
        let message = step_error(step, &endpoint, "k").await;
        assert!(message.contains(&format!("k: {LIST_DENIED} (")), "{message}");
        assert_eq!(problem(&message), StorageProblem::AccessDenied);
    }
}

#[tokio::test]
async fn names_and_ports_do_not_affect_the_advice() {
    // Nothing listens on the lowest ports of loopback; the digits are those of a redirect and of a refusal.
    for endpoint in ["http://127.0.0.1:301", "http://127.0.0.1:403"] {
        for key in [
            "probe-301",
            "probe-403",
            "AccessDenied/<Code>NoSuchBucket<",
            "NoSuchBucket",
        ] {
            let message = write_error(endpoint, key).await;
            assert!(message.contains(&format!(": {UNREACHABLE} (")), "{message}");
        }
    }
    let endpoint = mock_store("500 Internal Server Error", "").await;
    for key in ["probe-301", "403 Forbidden", "NoSuchBucket", "connect timed out dns"] {
        let message = write_error(&endpoint, key).await;
        assert!(message.contains(&format!(": {OTHER} (")), "{message}");
    }
}

#[test]
fn durations_do_not_affect_the_advice() {
    for text in [
        "in 301.403ms - nothing",
        "after 403 retries in 301s",
        "Server at 301 said 403",
    ] {
        assert_eq!(of(&std::io::Error::other(text)), OTHER, "{text}");
    }
}

#[test]
fn an_unreachable_metadata_service_means_missing_credentials() {
    let text = "Error performing PUT http://169.254.169.254/latest/api/token in 1s - error sending request";
    assert_eq!(of(&std::io::Error::other(text)), NO_CREDENTIALS);
    let text = "Error performing PUT http://s3/b/http://169.254.169.254/ in 1s - error sending request";
    assert_eq!(of(&std::io::Error::other(text)), OTHER);
}

#[tokio::test]
async fn a_refusal_by_sts_is_about_the_role() {
    let body = "<Code>AccessDenied</Code><Message>Not authorized to perform sts:AssumeRoleWithWebIdentity</Message>";
    let message = write_error(&mock_store("403 Forbidden", body).await, "key").await;
    assert!(message.contains(ROLE_REFUSED), "{message}");
    assert_eq!(problem(&message), StorageProblem::AccessDenied);
}

#[tokio::test]
async fn a_read_only_scope_is_not_mistaken_for_a_missing_role() {
    let body = "<Code>AccessDenied</Code><Message>Access denied.</Message><Details>Provided scope(s) are not authorized</Details>";
    let message = write_error(&mock_store("403 Forbidden", body).await, "key").await;
    assert!(message.contains(SCOPE_DENIED), "{message}");
    assert_eq!(problem(&message), StorageProblem::AccessDenied);
}
