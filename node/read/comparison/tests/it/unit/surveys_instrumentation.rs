//! Tests of `surveys::instrumentation`.

use std::cmp::Reverse;
use surveys::instrumentation::{LinkedRequest, outer_layers};

#[test]
fn one_job_in_two_traces_has_one_sender_and_two_libraries() {
    let request = |row: u32, link, library, time: std::ops::Range<u64>| LinkedRequest {
        link,
        service: "worker",
        start_unix_nanos: time.start,
        end_unix_nanos: Reverse(time.end),
        library,
        trace: row,
        row,
    };
    let requests = vec![
        request(0, 7, "active_job", 1..9),
        request(1, 7, "sidekiq", 0..10),
        request(2, 7, "sidekiq", 20..30),
        request(3, 7, "sidekiq", 21..29),
        request(4, 8, "active_job", 22..28),
    ];
    assert_eq!(outer_layers(requests), [(0, 1)].into());
}
