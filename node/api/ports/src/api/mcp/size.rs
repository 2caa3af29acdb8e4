//! Keeps the answers of tools small enough for a model's context.

use query::metrics::Series;
use query::reason::{Code, Reason};

const TEXT_BYTES_MAX: usize = 96_000;
/// The points of a series, unless the caller chooses a step.
pub(super) const STEPS: u64 = 24;

/// Drops the series with the lowest peaks until `encode` gives a text that fits. Returns that, and a note if any were dropped.
pub(super) fn fit_series(
    mut series: Vec<Series>,
    mut encode: impl FnMut(&[Series]) -> Vec<u8>,
) -> (Vec<u8>, Option<Reason>) {
    let all = series.len();
    let peak = |series: &Series| series.samples.iter().map(|(_, value)| value.abs()).fold(0.0, f64::max);
    // The note needs room too.
    let bytes_max = TEXT_BYTES_MAX - 1000;
    loop {
        let body = encode(&series);
        if body.len() <= bytes_max || series.len() <= 1 {
            let note = format!(
                "these are the {} of {all} series with the highest values; use a filter or a longer step",
                series.len()
            );
            return (body, (series.len() < all).then(|| Code::Series.because(note)));
        }
        series.sort_by(|a, b| peak(b).total_cmp(&peak(a)));
        series.truncate((series.len() * bytes_max / body.len()).max(1));
    }
}

pub(super) fn fit_text(mut text: String) -> String {
    let bytes = text.len();
    if bytes > TEXT_BYTES_MAX {
        text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
        text.push_str(&format!(
            "\nincomplete: the answer has {bytes} bytes and was cut here. Ask for less. For a large trace, use call-tree or \
             traceql-search with {{ trace:id = \"…\" }}."
        ));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_highest_series_stay() {
        let series = (0..100).map(|peak| Series {
            labels: Vec::new(),
            samples: vec![(0, f64::from(peak))],
            exemplars: Vec::new(),
        });
        let (body, note) = fit_series(series.collect(), |kept| {
            kept.iter().flat_map(|one| [one.samples[0].1 as u8; 10_000]).collect()
        });
        assert_eq!(body.iter().min(), Some(&91));
        assert!(Vec::from_iter(note).join("").contains("9 of 100"));
        assert!(fit_text("é".repeat(100_000)).len() < 100_000);
    }
}
