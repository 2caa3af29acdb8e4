//! An independent implementation of AWS Signature Version 4, as a receiver computes it from a request and the secret
//! key.

use aws_lc_rs::{digest, hmac};
use http::HeaderMap;

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

pub(super) fn sha256(bytes: &[u8]) -> String {
    hex(digest::digest(&digest::SHA256, bytes).as_ref())
}

fn sign(key: &[u8], text: &str) -> Vec<u8> {
    let key = hmac::Key::new(hmac::HMAC_SHA256, key);
    hmac::sign(&key, text.as_bytes()).as_ref().to_vec()
}

/// The `Authorization` value for a POST to `path`. The signature covers the headers listed in `signed`.
pub(super) fn authorization(
    id: &str,
    secret: &str,
    region: &str,
    path: &str,
    headers: &HeaderMap,
    signed: &[&str],
) -> String {
    let value = |name: &str| headers[name].to_str().unwrap().trim();
    let lines: String = signed.iter().map(|name| format!("{name}:{}\n", value(name))).collect();
    let (names, body, date) = (signed.join(";"), value("x-amz-content-sha256"), value("x-amz-date"));
    let request = format!("POST\n{path}\n\n{lines}\n{names}\n{body}");
    let day = &date[..8];
    let scope = format!("{day}/{region}/aps/aws4_request");
    let text = format!("AWS4-HMAC-SHA256\n{date}\n{scope}\n{}", sha256(request.as_bytes()));
    let parts = [day, region, "aps", "aws4_request"];
    let key = parts
        .iter()
        .fold(format!("AWS4{secret}").into_bytes(), |key, part| sign(&key, part));
    let signature = hex(&sign(&key, &text));
    format!("AWS4-HMAC-SHA256 Credential={id}/{scope}, SignedHeaders={names}, Signature={signature}")
}

/// The expected signature was computed by botocore, for the body "samples".
#[test]
fn the_signature_matches_botocore() {
    let mut headers = HeaderMap::new();
    for (name, value) in [
        ("host", "aps-workspaces.eu-west-1.amazonaws.com"),
        ("x-amz-content-sha256", &sha256(b"samples")),
        ("x-amz-date", "20260102T030405Z"),
    ] {
        headers.insert(http::HeaderName::from_static(name), value.parse().unwrap());
    }
    let signed = ["host", "x-amz-content-sha256", "x-amz-date"];
    let path = "/workspaces/ws-1/api/v1/remote_write";
    let signature = "5be82d3ebffca1f873a2f2734ae3542ee3c9bcb9683fb9c8d4bd4efec8b6f1a5";
    let authorization = authorization(super::KEY_ID, super::KEY, "eu-west-1", path, &headers, &signed);
    assert!(authorization.ends_with(signature), "{authorization}");
}
