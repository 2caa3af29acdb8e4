//! Tests of usage accounting against the store's listing, against blocks written without a part, and by counting reads.

use std::sync::Arc;

use ::usage::{Breakdown, BudgetState, Share};
use block::{BlockStats, BlockWriter, JoiningReader, Schema, StoreReader};
use catalog::{BlockExtent, BlockRecord, ByteRange, ObjectId, ObjectRecord, SplitTraces};
use futures::TryStreamExt as _;
use model::proto::{write_bytes, write_fixed64};
use model::{BlockId, SpanTable, ValueRef};
use object_store::ObjectStore as _;
use settings::ByteSize;
use twox_hash::XxHash3_128;

use super::breakdown::{STRATA, Sampler};
use super::*;
use crate::fixture::{DAY, Fixture, HOUR, START, tenant, trace};
use crate::flush::record_of_section;
use crate::read::blocks::Blocks;
use crate::store::circuit_breaker::CircuitBreakerReader;

/// The records of a block that has no object in the store.
fn records(fixture: &Fixture, name: &str, (start, end): (u64, u64), bytes: u64) -> (ObjectRecord, Vec<BlockRecord>) {
    let id = fixture.names.next();
    let object = ObjectRecord {
        id: ObjectId(id),
        path: Arc::from(format!("l0/{}", id.0)),
        bytes,
        footer: ByteRange::default(),
        checksum: 0,
        etag: None,
    };
    let record = BlockRecord {
        id,
        tenant: tenant(name),
        object: object.id,
        row_groups: 0..1,
        bloom: ByteRange::default(),
        index: ByteRange::default(),
        bytes,
        spans: 10,
        traces: 1,
        min_unix_nanos: start,
        max_unix_nanos: end,
        min_trace: trace(0),
        max_trace: trace(255),
        level: 0,
        split_traces: SplitTraces::default(),
        extent: BlockExtent::default(),
        source: None,
        created_unix_nanos: 0,
    };
    (object, vec![record])
}

/// Adds a block of these times and bytes to the catalog.
pub(crate) async fn add_block(fixture: &Fixture, name: &str, times: (u64, u64), bytes: u64) -> BlockId {
    fixture.commit(records(fixture, name, times, bytes)).await.unwrap()[0]
}

/// Adds a block for each of these hours before now.
async fn add_hours(fixture: &Fixture, name: &str, ago: std::ops::Range<u64>, bytes: u64, is_thinned: bool) {
    for hour in ago {
        let end = START - hour * HOUR;
        let mut block = records(fixture, name, (end - HOUR, end), bytes);
        block.1[0].extent.is_thinned = is_thinned;
        fixture.commit(block).await.unwrap();
    }
}

fn report_of(fixture: &Fixture, limits: &str) -> Report {
    let settings = settings::parse(&format!("limits: {limits}")).unwrap();
    report(
        &Inventory::new(&fixture.view()),
        &settings.limits,
        &settings.retention,
        fixture.now(),
    )
}

#[track_caller]
fn assert_near(found: u64, expected: u64, percent: u64) {
    assert!(
        found.abs_diff(expected) * 100 <= expected * percent,
        "{found} is not {expected} ± {percent} %"
    );
}

#[tokio::test]
async fn growth_levels_off_by_retention_thinning_and_budgets() {
    const MB: u64 = 1_000_000;
    let fixture = Fixture::new();
    add_hours(&fixture, "young", 0..3, MB, false).await;
    add_hours(&fixture, "stopped", 12..72, MB, false).await;
    add_hours(&fixture, "thinned", 0..48, MB, false).await;
    add_hours(&fixture, "thinned", 48..96, MB / 10, true).await;
    let tenants = "tenants: {thinned: {retention: 102d, thin_after: 2d, keep_percent: 0}, idle: {retention: 1d}}";
    let report = report_of(&fixture, &format!("{{{tenants}}}"));
    for (name, stored, growth, plateau) in [
        ("young", 3 * MB, 24 * MB, 14 * 24 * MB),
        ("stopped", 60 * MB, 12 * MB, 14 * 12 * MB),
        ("thinned", 52_800_000, 24 * MB, (48 + 240) * MB),
        ("idle", 0, 0, 0),
    ] {
        let totals = &report.tenants[name].totals;
        assert_eq!(totals.stored_bytes, stored, "{name}");
        assert_near(totals.growth_bytes_per_day, growth, 1);
        assert_near(totals.plateau_bytes, plateau, 1);
    }
    let young = &report.tenants["young"];
    assert_eq!(young.growth_measured_seconds, 3 * 3_600);
    assert_eq!(young.totals.oldest_unix_ms, Some((START - 3 * HOUR) / 1_000_000));

    // One day of `young`, and then four days of the others: 24 + 48 + (48 + 4.8).
    let tenants =
        "tenants: {thinned: {retention: 102d, thin_after: 2d, keep_percent: 0}, young: {retention_bytes_max: 24MB}}";
    let report = report_of(&fixture, &format!("{{retention_bytes_max: 124800KB, {tenants}}}"));
    let (young, cluster) = (&report.tenants["young"], &report.cluster.as_ref().unwrap().totals);
    assert_near(young.totals.budget.unwrap().holds_seconds.unwrap(), 86_400, 1);
    assert_near(young.totals.plateau_bytes, 24 * MB, 1);
    assert_near(cluster.budget.unwrap().holds_seconds.unwrap(), 4 * 86_400, 1);
    assert_near(cluster.plateau_bytes, 124_800_000, 1);
    assert_near(report.tenants["thinned"].kept_seconds, 4 * 86_400, 1);

    // A budget that deletes nothing does not shorten the time that spans are kept.
    let young = &report_of(&fixture, "{defaults: {retention_bytes_max: 1KB}}").tenants["young"];
    assert_eq!(young.totals.budget.unwrap().state, BudgetState::TooSmall);
    add_block(&fixture, "new", (START - HOUR / 10, START), MB).await;
    for (max, state) in [("9MB", BudgetState::TooSmall), ("11MB", BudgetState::Enforced)] {
        let report = report_of(&fixture, &format!("{{defaults: {{retention_bytes_max: {max}}}}}"));
        assert_eq!(report.tenants["new"].totals.budget.unwrap().state, state);
    }
    assert_eq!(young.kept_seconds, 14 * 86_400);
}

#[tokio::test]
async fn old_spans_that_were_merged_with_new_ones_do_not_lower_the_growth() {
    let fixture = Fixture::new();
    let steady = records(&fixture, "shop", (START - HOUR / 4, START), 1_000_000);
    let old = records(&fixture, "shop", (START - 4 * HOUR, START - 3 * HOUR), 10_000);
    let mut merged = records(&fixture, "shop", (START - 4 * HOUR, START), 1_010_000);
    merged.1[0].extent = BlockExtent::merged([&old.1[0], &steady.1[0]]);
    fixture.commit(merged).await.unwrap();
    let growth = report_of(&fixture, "{}").tenants["shop"].totals.growth_bytes_per_day;
    assert_near(growth, 96_000_000, 5);
}

#[tokio::test]
async fn one_old_span_does_not_lower_the_growth() {
    let fixture = Fixture::new();
    let mut steady = records(&fixture, "shop", (START - HOUR, START), 1_000_000);
    let mut old = records(&fixture, "shop", (START - 30 * HOUR, START - 30 * HOUR), 2_000);
    (steady.1[0].spans, old.1[0].spans, old.1[0].traces) = (3_000, 1, 1);
    fixture.commit(steady).await.unwrap();
    fixture.commit(old).await.unwrap();
    assert_near(
        report_of(&fixture, "{}").tenants["shop"].totals.growth_bytes_per_day,
        24_000_000,
        5,
    );
}

#[tokio::test]
async fn a_history_holds_every_byte_even_of_spans_with_wrong_clocks() {
    let fixture = Fixture::new();
    add_hours(&fixture, "a", 0..48, 1_000, false).await;
    let history_now = || {
        history(
            &Inventory::new(&fixture.view()).tenants[&tenant("a")],
            14 * 86_400,
            START,
        )
    };
    assert_eq!(
        (history_now().step_ms, &history_now().bytes[..48]),
        (3_600_000, &[1_000; 48][..])
    );
    add_block(&fixture, "a", (1, 2), 500).await;
    add_block(&fixture, "a", (START + 900 * DAY, u64::MAX), 700).await;
    let bytes = history_now().bytes;
    assert!(bytes.len() <= 122 && bytes[0] == 500, "{bytes:?}");
    assert_near(bytes.iter().sum(), 49_200, 1);
}

#[tokio::test]
async fn tenants_that_share_an_object_add_up_to_the_listing() {
    let fixture = Fixture::new();
    let spans: Vec<_> = (1..200).map(|n| (n, n, START)).collect();
    let (a, b, c) = (tenant("a"), tenant("b"), tenant("c"));
    let ids = fixture
        .flush(&[(&a, &spans), (&b, &spans[..9]), (&c, &spans[..50])])
        .await;
    fixture.flush(&[(&a, &spans)]).await;
    let listing = fixture.inner.list(None).map_ok(|object| object.size);
    let listed: u64 = listing.try_collect::<Vec<_>>().await.unwrap().iter().sum();
    let before = report_of(&fixture, "{}");
    let of_tenants: u64 = before.tenants.values().map(|usage| usage.totals.stored_bytes).sum();
    assert!(listed - of_tenants < 3, "{of_tenants} of {listed}");

    // The object stays, but the small tenant is not charged for the blocks that have left it.
    let (ids, reason) = (vec![ids[0], ids[2]], catalog::DeleteReason::Operator);
    let delete = catalog::Command::Delete { ids, reason };
    crate::cataloging::catalog_client::CatalogClient::change(&*fixture.catalog, delete)
        .await
        .unwrap();
    let after = report_of(&fixture, "{}");
    assert_near(
        after.tenants["b"].totals.stored_bytes,
        before.tenants["b"].totals.stored_bytes,
        10,
    );
    assert_eq!(after.cluster.unwrap().bucket_bytes, listed);
}

/// Hexadecimal digits that do not compress below half their length.
fn noise(seed: u32, digits: usize) -> Vec<u8> {
    let word = |at: usize| {
        format!(
            "{:032x}",
            XxHash3_128::oneshot_with_seed(at as u64, &seed.to_le_bytes())
        )
    };
    (0..digits.div_ceil(32)).flat_map(|at| word(at).into_bytes()).collect()
}

fn attribute(out: &mut Vec<u8>, field: u32, key: &str, value: &[u8]) {
    let (mut pair, mut any) = (Vec::new(), Vec::new());
    ValueRef::String(value).write_any_value(&mut any);
    write_bytes(&mut pair, 1, key.as_bytes());
    write_bytes(&mut pair, 2, &any);
    write_bytes(out, field, &pair);
}

/// The parts of [`shop`] that take much space, each with its service.
const LARGE_PARTS: [(&str, &str); 5] = [
    ("span.db.statement", "checkout"),
    ("span.db.statement", "stock"),
    ("event.exception.message", "mail"),
    ("event.exception.stacktrace", "stock"),
    ("span.rare.dump", "mail"),
];

/// Spans of three services, whose long values are partly random and partly repeated, without the part `left_out`.
fn shop(services: &[&str], left_out: Option<(&str, &str)>) -> SpanTable {
    let mut table = SpanTable::new();
    let scope = table.intern_scope(None, b"");
    for n in 0..6_000u32 {
        let service = services[n as usize % services.len()];
        let (mut resource, mut span, mut event) = (Vec::new(), Vec::new(), Vec::new());
        attribute(&mut resource, 1, "service.name", service.as_bytes());
        write_bytes(&mut span, 1, &noise(n / 6, 16)[..16]);
        write_bytes(&mut span, 2, &noise(n, 8)[..8]);
        write_bytes(&mut span, 5, if n % 2 == 0 { b"read" } else { b"save" });
        write_fixed64(&mut span, 7, START - HOUR + u64::from(n));
        write_fixed64(&mut span, 8, START);
        for part in LARGE_PARTS
            .into_iter()
            .filter(|part| part.1 == service && Some(*part) != left_out)
        {
            match part {
                ("span.db.statement", "checkout") => attribute(&mut span, 9, "db.statement", &noise(n, 256)),
                ("span.db.statement", _) => attribute(&mut span, 9, "db.statement", &noise(n % 5, 2_048)),
                ("event.exception.message", _) => attribute(&mut event, 3, "exception.message", &noise(n, 96)),
                ("event.exception.stacktrace", _) => attribute(&mut event, 3, "exception.stacktrace", &noise(0, 1_024)),
                _ if n % 300 == 2 => attribute(&mut span, 9, "rare.dump", &noise(n, 6_144)),
                _ => {}
            }
        }
        if !event.is_empty() {
            write_bytes(&mut span, 11, &event);
        }
        let resource = table.intern_resource(Some(&resource), b"");
        table.append(resource, scope, &span).unwrap();
    }
    table
}

/// Uploads a block of the table, and returns its records.
async fn upload(fixture: &Fixture, table: &SpanTable) -> (ObjectRecord, Vec<BlockRecord>) {
    let mut stats = BlockStats::default();
    stats.add_table(table);
    let mut writer = BlockWriter::new(Vec::new(), Schema::choose(&stats)).unwrap();
    writer.section(&tenant("a"), &[table]).unwrap();
    let (bytes, summary) = writer.finish().unwrap();
    let (object, _) = records(fixture, "a", (0, 0), summary.bytes);
    fixture.store.upload(&object.path, bytes.into()).await.unwrap();
    let record = record_of_section(&summary.sections[0], object.id.0, object.id, Default::default());
    (object, Vec::from_iter(record))
}

async fn breakdown_of(fixture: &Fixture, sampler: &Sampler) -> (Breakdown, usize) {
    let view = fixture.view();
    let inventory = Inventory::new(&view);
    let stored = &inventory.tenants[&tenant("a")];
    let (breakdown, unread) = sampler.breakdown(&view, stored, &Arc::default()).await;
    for list in [&breakdown.services, &breakdown.span_names, &breakdown.attributes] {
        let sum: u64 = list.iter().map(|share| share.bytes).sum();
        assert!(
            sum.abs_diff(stored.bytes()) < 50,
            "{sum} of {}: {list:?}",
            stored.bytes()
        );
    }
    (breakdown, unread)
}

fn named<'a>(shares: &'a [Share], name: &str) -> &'a Share {
    let found = shares.iter().find(|share| share.name == name);
    found.unwrap_or_else(|| panic!("no {name} in {shares:?}"))
}

/// The ground truth of a part is the size by which the block shrinks when it is written without it.
#[tokio::test]
async fn each_part_is_charged_the_bytes_that_leaving_it_out_saves() {
    const SERVICES: [&str; 3] = ["checkout", "stock", "mail"];
    let fixture = Fixture::new();
    let whole = upload(&fixture, &shop(&SERVICES, None)).await;
    let total = whole.0.bytes;
    fixture.commit(whole).await.unwrap();
    let (breakdown, unread) = breakdown_of(&fixture, &Sampler::new(Arc::clone(&fixture.blocks))).await;
    assert_eq!((breakdown.is_sampled, breakdown.spans_read, unread), (false, 6_000, 0));
    let check = |what: &str, charged: u64, saved: u64| {
        assert!(
            charged.abs_diff(saved) * 50 <= total,
            "{what}: {charged} charged, {saved} saved, of {total}"
        );
    };
    for part @ (name, service) in LARGE_PARTS {
        let saved = total - upload(&fixture, &shop(&SERVICES, Some(part))).await.0.bytes;
        check(
            name,
            named(&named(&breakdown.attributes, name).services, service).bytes,
            saved,
        );
    }
    let checkout = named(&breakdown.services, "checkout");
    assert_eq!((&breakdown.services[0], checkout.spans), (checkout, Some(2_000)));
    for share in &breakdown.span_names[..2] {
        assert_eq!((share.service.as_deref(), share.spans), (Some("checkout"), Some(1_000)));
        check(&share.name, share.bytes, checkout.bytes / 2);
    }
}

#[tokio::test]
async fn ten_billion_spans_take_a_fixed_number_of_reads_and_a_flush_few_more() {
    let fixture = Fixture::new();
    let usual = upload(&fixture, &shop(&["mail"], None)).await;
    let burst = upload(&fixture, &shop(&["checkout"], None)).await;
    // Records of full blocks, which all name one of the two objects.
    let add = async |(object, like): &(ObjectRecord, Vec<BlockRecord>), hour: u64| {
        let (id, end) = (fixture.names.next(), START - 2_000 * HOUR + hour * HOUR);
        let object = ObjectRecord {
            id: ObjectId(id),
            bytes: 215_000_000,
            ..object.clone()
        };
        let record = BlockRecord {
            id,
            object: object.id,
            row_groups: 0..77,
            bytes: 210_000_000,
            spans: 5_000_000,
            min_unix_nanos: end - HOUR,
            max_unix_nanos: end,
            ..like[0].clone()
        };
        fixture.commit((object, vec![record])).await.unwrap();
    };
    for hour in 0..2_000 {
        add(if (900..1_520).contains(&hour) { &burst } else { &usual }, hour).await;
    }
    let node = || {
        let reads = Arc::new(CircuitBreakerReader::new(
            Arc::new(StoreReader::new(fixture.inner.clone())),
            fixture.clock.clone(),
        ));
        let reader = Arc::new(JoiningReader::new(Arc::clone(&reads) as _));
        let blocks = Blocks::new(
            fixture.store.clone(),
            reader,
            fixture.dir.path(),
            crate::read::cache::Caches::with_pools_of(1 << 20),
        );
        (Sampler::new(Arc::new(blocks)), reads)
    };
    let (sampler, reads) = node();
    let (breakdown, unread) = breakdown_of(&fixture, &sampler).await;
    assert_eq!((breakdown.is_sampled, unread, reads.ranges()), (true, 0, 2 * STRATA));
    assert_near(named(&breakdown.services, "checkout").bytes, 620 * 215_000_000, 22);
    assert_near(
        breakdown.services.iter().filter_map(|share| share.spans).sum(),
        10_000_000_000,
        1,
    );

    add(&usual, 2_000).await;
    let (later, _) = breakdown_of(&fixture, &sampler).await;
    assert!(reads.ranges() <= 2 * STRATA + 8, "{} reads", reads.ranges());
    // Another node draws the same sample.
    assert_eq!(breakdown_of(&fixture, &node().0).await.0, later);
}

#[tokio::test]
async fn an_unreadable_block_is_reported_and_counts_for_others() {
    let fixture = Fixture::new();
    fixture.flush(&[(&tenant("a"), &[(1, 1, START)])]).await;
    add_block(&fixture, "a", (START, START), ByteSize::mib(1).bytes()).await;
    let (breakdown, unread) = breakdown_of(&fixture, &Sampler::new(Arc::clone(&fixture.blocks))).await;
    let others = named(&breakdown.services, ::usage::OTHERS);
    assert_eq!((unread, others.bytes, others.spans), (1, 1 << 20, Some(10)));
}

#[tokio::test]
async fn traces_that_are_being_erased_leave_no_name_even_in_the_cache() {
    let (fixture, table) = (
        Fixture::new(),
        shop(
            &["checkout"; 6].into_iter().chain(["mail"; 6]).collect::<Vec<_>>(),
            None,
        ),
    );
    fixture.commit(upload(&fixture, &table).await).await.unwrap();
    let (sampler, view) = (Sampler::new(Arc::clone(&fixture.blocks)), fixture.view());
    let mut of_checkout: Vec<_> = table.traces().iter().step_by(2).copied().collect();
    of_checkout.sort_unstable();
    for (hidden, is_shown) in [(Vec::new(), true), (of_checkout, false)] {
        let stored = &Inventory::new(&view).tenants[&tenant("a")];
        let text = format!("{:?}", sampler.breakdown(&view, stored, &hidden.into()).await);
        let shown = ["checkout", "db.statement", "mail"].map(|name| text.contains(name));
        assert_eq!(shown, [is_shown, is_shown, true], "{text}");
    }
}

#[tokio::test]
async fn a_block_without_spans_counts_as_overhead_and_is_not_the_oldest_span() {
    let fixture = Fixture::new();
    fixture.flush(&[(&tenant("a"), &[(1, 1, START)])]).await;
    let (object, mut summary) = records(&fixture, "a", (START - DAY, START - DAY), 1 << 20);
    (
        summary[0].spans,
        summary[0].traces,
        summary[0].bytes,
        summary[0].row_groups,
    ) = (0, 0, 0, 0..0);
    fixture.commit((object, summary)).await.unwrap();
    let (breakdown, unread) = breakdown_of(&fixture, &Sampler::new(Arc::clone(&fixture.blocks))).await;
    assert_eq!((unread, &*breakdown.attributes[0].name), (0, "(indexes and resources)"));
    assert_eq!(
        report_of(&fixture, "{}").tenants["a"].totals.oldest_unix_ms,
        Some(START / 1_000_000)
    );
}
