//! Entry points of the fuzz targets. They panic only on a bug.

use bytes::Bytes;

/// `bytes` are a block's `data.parquet`.
pub fn tempo_block(bytes: &[u8]) {
    let meta = r#"{"format": "vParquet5", "startTime": "2023-11-14T22:13:20Z", "endTime": "2023-11-14T22:13:21Z",
        "dedicatedColumns": [{"n": "text"}, {"n": "number", "t": "int"}]}"#;
    let meta = serde_json::from_str(meta).expect("valid meta.json");
    for trace in crate::tempo::read_file(&Bytes::copy_from_slice(bytes), &meta).unwrap_or_default() {
        assert!(model::otlp::spans(&trace).all(|span| span.is_ok()));
    }
}

/// `bytes` are a file for `vivace import file`.
pub fn saved_file(mut bytes: &[u8]) {
    let mut items = 0;
    crate::saved::read(&mut bytes, 1 << 20, &mut |item| {
        items += 1;
        if let crate::saved::Item::Spans(mut message) = item {
            assert!(model::otlp::spans(&message).all(|span| span.is_ok()));
            let mut shift = crate::shift::Shift::default();
            shift.observe(&message);
            let _ = shift.apply(&mut message, 1 << 60, 1 << 59);
        }
        true
    });
    assert!(items > 0, "a file gives spans or a problem");
}
