//! Tests of call trees against planted delays, and of the instrumentation check.

use comparison::scan::Stride;
use model::SpanTable;
use query::budget::Budget;
use query::codec::{decode, encode};
use query::source::TimeRange;
use search::chunk::TableChunk;
use surveys::call_tree::{CallTree, Loop};
use surveys::instrumentation::Mistake;
use surveys::{Answer, Subject, Survey, Surveyor};

use crate::fixture::{add_spans, each_second, search, trace_at};

/// Each table is scanned by another node.
fn answer(subject: Subject, query: &str, tables: &[SpanTable]) -> Answer {
    let survey = Survey {
        subject,
        search: search(query),
        window: TimeRange::ALWAYS,
        stride: Stride::NONE,
        now_unix_nanos: u64::MAX,
    };
    let budget = Budget::default();
    let whole = Surveyor::new(survey.clone());
    for table in tables {
        let part = Surveyor::new(decode(&encode(&survey)).unwrap());
        part.add_chunk(&TableChunk::new(table), &|_| false, &budget).unwrap();
        whole.merge(decode(&encode(&part.take())).unwrap(), &budget).unwrap();
    }
    whole.answer()
}

fn call_tree(tables: &[SpanTable]) -> CallTree {
    let Answer::CallTree(tree) = answer(Subject::CallTree, r#"{ resource.service.name = "web" }"#, tables) else {
        unreachable!()
    };
    for (at, group) in tree.groups.iter().enumerate() {
        let sum: f64 = tree.nodes.iter().map(|node| node.groups[at].self_ms).sum();
        assert!((sum - group.duration_ms).abs() < 1e-6, "{group:?} has {sum}");
    }
    tree
}

fn self_times(tree: &CallTree, name: &str) -> Vec<u64> {
    let node = tree.nodes.iter().find(|node| node.name == name).unwrap();
    node.groups.iter().map(|group| group.self_ms.round() as u64).collect()
}

#[test]
fn a_planted_delay_is_found_behind_a_skewed_clock_and_beside_a_parallel_call() {
    let tree = call_tree(&[each_second(0..200, |at| {
        let delay = if at % 10 == 0 { 400 } else { 0 };
        let skew = at % 7 * 30;
        format!(
            "1 0 web server buy 0 {}
             2 1 web client call 10 {}
             3 2 cart server serve {} {}
             4 3 cart client SELECT {} {} db.system=mysql
             5 1 web client ads 10 60 no ad
             6 1 web producer send 1 2
             7 6 mail consumer take 5 9000",
            100 + delay,
            90 + delay,
            12 + skew,
            88 + delay + skew,
            20 + skew,
            80 + delay + skew,
        )
    })]);
    assert_eq!(self_times(&tree, "SELECT"), [100, 60, 460]);
    assert_eq!(self_times(&tree, "ads"), [0, 0, 0]);
    assert_eq!(
        Vec::from_iter(tree.nodes.iter().map(|node| &*node.name)),
        ["buy", "call", "serve", "SELECT", "send", "ads"]
    );
    assert!(tree.nodes[5].failed_example.is_some() && !tree.is_sample);
}

#[test]
fn a_release_with_a_loop_of_queries_has_an_n_plus_one_but_a_fan_out_has_none() {
    let tree = call_tree(&[each_second(0..100, |at| {
        let release = 1 + at / 50;
        let calls = (0..1 + at / 50 * 7).map(|n| {
            format!("1{n} 1 web/{release} client SELECT {} {} db.system=mysql db.statement=get·{at}{n}\n2{n} 1 web/{release} client fan 90 99\n", 10 * n, 10 * n + 9)
        });
        format!("1 0 web/{release} server list 0 100\n{}", String::from_iter(calls))
    })]);
    assert_eq!(
        Vec::from_iter(
            tree.nodes
                .iter()
                .filter(|node| node.is_n_plus_one)
                .map(|node| &*node.statement)
        ),
        ["get ?"]
    );
    assert_eq!(self_times(&tree, "SELECT")[3..], [9, 72]);
}

#[test]
fn a_rare_loop_that_two_libraries_record_has_its_own_length_and_time() {
    let mut table = SpanTable::new();
    for at in 0..80 {
        let mut record = |library, line: &str| add_spans(&mut table, library, trace_at(u128::from(at) + 1, at, line));
        record("http", "1 0 web server list 0 1000");
        for n in 0..if at % 8 == 0 { 8 } else { 1 } {
            let statement = "db.system=mysql db.statement=get·1";
            let (from, to) = (100 * n, 100 * n + 100);
            record("orm", &format!("1{n} 1 web client query {from} {to} {statement}"));
            record(
                "driver",
                &format!("2{n} 1 web client SELECT {} {} {statement}", from + 2, to - 2),
            );
        }
    }
    let tree = call_tree(&[table]);
    let loops = Vec::from_iter(tree.nodes.iter().filter_map(|node| node.in_loop));
    let figures = |found: &Loop| [found.requests, found.calls, found.time].map(|figure| format!("{figure:.3}"));
    assert_eq!(Vec::from_iter(loops.iter().map(figures)), [["0.125", "8.000", "0.800"]]);
}

#[test]
fn releases_that_run_throughout_are_ordered_by_version() {
    for first in [0, 1] {
        let table = each_second(first..100, |at| format!("1 0 web/1.{} server list 0 10", 9 + at % 2));
        let names = Vec::from_iter(call_tree(&[table]).groups.into_iter().map(|group| group.name));
        assert_eq!(names[3..], ["1.9", "1.10"]);
    }
}

#[test]
fn the_sample_is_bounded_and_the_same_however_it_is_divided() {
    let table = |seconds| {
        each_second(seconds, |at| {
            format!(
                "1 0 web server get 0 {}\n2 1 web internal step{}x{} 0 1",
                at + 1,
                at % 30,
                "y".repeat(at as usize % 31)
            )
        })
    };
    let tree = call_tree(&[table(0..1500)]);
    assert_eq!(
        (tree.is_sample, tree.groups[0].requests, tree.nodes.len()),
        (true, 1000, 300)
    );
    assert_eq!(tree.lines(), call_tree(&[table(700..1500), table(0..700)]).lines());
}

#[test]
fn each_mistake_is_found_and_sound_spans_have_none() {
    let table = each_second(0..10, |at| {
        format!(
            "1 0 web server /api/2/cart 0 50
             2 1 web client GET 1 9
             3 2 unknown_service:node server list 2 8
             4 99 lost server work 0 5
             5 1 users server /users/{at} 10 20
             6 1 bare server GET 20 30
             7 1 twice server /pay 30 40
             8 7 twice server /pay 31 39"
        )
    });
    let Answer::Instrumentation(report) = answer(Subject::Instrumentation, "{ }", &[table]) else {
        unreachable!()
    };
    assert_eq!(
        Vec::from_iter(
            report
                .findings
                .iter()
                .map(|one| (one.mistake, &*one.service, one.spans))
        ),
        [
            (Mistake::UnknownService, "unknown_service:node", 10),
            (Mistake::MissingParent, "lost", 10),
            (Mistake::IdInName, "users", 10),
            (Mistake::GenericName, "bare", 10),
            (Mistake::Duplicate, "twice", 10)
        ]
    );
}

#[test]
fn a_request_waits_for_a_message_that_it_consumes_itself() {
    let tree = call_tree(&[each_second(0..10, |_| {
        "1 0 web server handler 0 100
         2 1 web consumer process 1 99
         3 2 web client put 2 97"
            .to_owned()
    })]);
    assert_eq!(self_times(&tree, "put")[0], 95);
}

#[test]
fn a_trial_adds_up_the_counts_of_all_nodes() {
    let overrides = counts::Overrides {
        health_checks: vec!["status".to_owned()],
        ..counts::Overrides::default()
    };
    let table = |seconds| {
        each_second(seconds, |at| {
            format!("1 0 web server {} 0 9", ["status", "buy"][at as usize % 2])
        })
    };
    let Answer::RuleTrial(report) = answer(
        Subject::RuleTrial(overrides.into()),
        "{ }",
        &[table(0..4), table(4..10)],
    ) else {
        unreachable!()
    };
    let expected = [
        "classified 10 spans",
        "",
        "  before  failed   after  failed",
        "       0       0       5       0  web: health checks",
        "       0       0       5       0    status",
        "      10       0       5       0  web: requests",
        "       5       0       0       0    status",
    ];
    assert_eq!(report.lines(), expected);
}
