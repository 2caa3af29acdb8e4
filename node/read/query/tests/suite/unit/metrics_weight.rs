//! Tests of `query::metrics::weight`.

use query::ast::Hint;
use query::metrics::weight::{SampledUnit, Sampling, mix};
use query::value::Static;

#[test]
fn sampling_keeps_the_requested_fraction() {
    let hint = |key: &str, value| Hint {
        key: key.to_owned(),
        value,
    };
    let sampling = Sampling::of(&[hint("sample", Static::Float(0.25))], false).unwrap();
    let kept = (0..100_000u64).filter(|i| mix(i * 1000) < sampling.threshold).count();
    assert!((24_000..26_000).contains(&kept), "{kept}");
    assert_eq!((sampling.of, sampling.scale), (SampledUnit::Spans, 4.0));
    let of = |key, value, whole| Sampling::of(&[hint(key, value)], whole).map(|sampling| sampling.of);
    assert_eq!(of("sample", Static::Float(0.5), true), Some(SampledUnit::Traces));
    assert_eq!(of("trace_sample", Static::Float(0.5), false), Some(SampledUnit::Traces));
    assert_eq!(of("span_sample", Static::Float(0.5), false), Some(SampledUnit::Spans));
    for value in [
        Static::Bool(true),
        Static::Float(1.0),
        Static::Float(0.0),
        Static::Int(1),
        Static::Float(-0.5),
    ] {
        assert_eq!(of("sample", value, false), None);
    }
}
