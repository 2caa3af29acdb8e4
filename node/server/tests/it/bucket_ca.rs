//! A bucket whose certificate is from a private CA.

use std::sync::Arc;

use crate::issuer::Issuer;

#[tokio::test]
async fn the_ca_file_is_trusted_and_an_untrusted_certificate_names_it() {
    let rcgen::CertifiedKey { cert, signing_key } =
        rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()]).unwrap();
    let key = rustls::pki_types::PrivateKeyDer::Pkcs8(signing_key.serialize_der().into());
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config.unwrap().with_no_client_auth();
    let config = config.with_single_cert(vec![cert.der().clone()], key).unwrap();
    // Any server will do whose answer is not that of a bucket.
    let server = Issuer::start(Some(Arc::new(config))).await;
    let folder = tempfile::tempdir().unwrap();
    let [ca_file, key_file] = ["ca.crt", "key"].map(|name| folder.path().join(name).display().to_string());
    std::fs::write(&ca_file, format!("\u{feff}{}", cert.pem().replace('\n', "\r\n"))).unwrap();
    std::fs::write(&key_file, "key").unwrap();
    let failure = async |ca: &str| {
        let keys = format!("access_key_id_file: {key_file}, secret_access_key_file: {key_file}");
        let s3 = format!("s3: {{bucket: b, endpoint: '{}', {keys}}}", server.url);
        let settings = settings::parse(&format!("storage: {{type: S3, retries_max: 0, {s3}, {ca}}}")).unwrap();
        let probe =
            async { object_store_client::probe(&*object_store_client::open(&settings)?, &"p".into(), "n").await };
        format!("{:#}", probe.await.unwrap_err())
    };
    let untrusted = failure("").await;
    assert!(untrusted.contains("name that CA in storage.ca_file"), "{untrusted}");
    let trusted = failure(&format!("ca_file: {ca_file}")).await;
    assert!(trusted.contains("it answered with an error"), "{trusted}");
    let wrong_file = failure(&format!("ca_file: {key_file}")).await;
    assert!(wrong_file.contains("must hold certificates as PEM"), "{wrong_file}");
}
