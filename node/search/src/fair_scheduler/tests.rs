//! Tests CPU slots under a manual clock. Threads are awaited by their effects, never by time.

use std::sync::mpsc;

use model::ManualClock;

use super::*;

fn tenant(name: &str) -> TenantId {
    TenantId::new(name).unwrap()
}

fn world(at_once: usize) -> (Arc<FairScheduler>, Arc<ManualClock>) {
    let clock = Arc::new(ManualClock::at(0));
    (FairScheduler::new(at_once, Arc::clone(&clock) as _), clock)
}

/// A CPU slot that is held.
fn taken(scheduler: &Arc<FairScheduler>, name: &str) -> Arc<CpuSlot> {
    let slot = scheduler.of(&tenant(name));
    slot.take();
    slot
}

/// A thread that waits for a CPU slot of `name`, says so, and gives it back.
fn contender(
    scheduler: &Arc<FairScheduler>,
    name: &'static str,
    said: &mpsc::Sender<&'static str>,
) -> std::thread::JoinHandle<()> {
    let before = scheduler.waiting();
    let (slot, said) = (scheduler.of(&tenant(name)), said.clone());
    let thread = std::thread::spawn(move || {
        slot.take();
        said.send(name).unwrap();
    });
    while scheduler.waiting() == before {
        std::thread::yield_now();
    }
    thread
}

#[test]
fn the_tenant_that_has_had_least_goes_next_whoever_came_first() {
    let (scheduler, clock) = world(1);
    let (said, order) = mpsc::channel();
    let (busy, _beyond) = (taken(&scheduler, "a"), taken(&scheduler, "x"));
    let mut threads: Vec<_> = (0..3).map(|_| contender(&scheduler, "a", &said)).collect();
    clock.advance(Duration::from_millis(30));
    threads.push(contender(&scheduler, "b", &said));
    busy.give_back();
    let order: Vec<_> = order.iter().take(4).collect();
    assert_eq!(order, ["b", "a", "a", "a"]);
    threads.into_iter().for_each(|thread| thread.join().unwrap());
}

#[test]
fn a_thread_yields_to_a_tenant_with_less_cpu_time_and_resumes() {
    let (scheduler, clock) = world(1);
    let (said, order) = mpsc::channel();
    let (busy, _beyond) = (taken(&scheduler, "a"), taken(&scheduler, "x"));
    let same = contender(&scheduler, "a", &said);
    let other = contender(&scheduler, "b", &said);
    clock.advance(QUANTUM - Duration::from_nanos(1));
    busy.yield_if_due();
    assert!(
        order.try_recv().is_err(),
        "before its quantum is over nobody goes first"
    );
    clock.advance(Duration::from_nanos(1));
    busy.yield_if_due();
    // The other tenant went first; within its own tenant, the yielding thread precedes those that have not begun.
    assert_eq!(order.try_recv(), Ok("b"));
    assert!(order.try_recv().is_err());
    busy.give_back();
    assert_eq!(order.recv(), Ok("a"));
    same.join().unwrap();
    other.join().unwrap();
}

#[test]
fn waiting_for_the_store_frees_the_cpu_slot() {
    let (scheduler, _) = world(1);
    let mine = scheduler.of(&tenant("a"));
    mine.take();
    let theirs = scheduler.of(&tenant("b"));
    mine.outside(|| {
        theirs.take();
        theirs.give_back();
    });
    assert_eq!(scheduler.state.lock().computing, 1);
    drop(mine);
    assert_eq!(scheduler.state.lock().computing, 0);
    assert!(
        scheduler.state.lock().present.is_empty(),
        "tenants that are done are forgotten"
    );
}

#[test]
fn an_idle_tenant_earns_no_credit() {
    let (scheduler, clock) = world(1);
    let (said, order) = mpsc::channel();
    // Tenant a computes alone for long, then leaves.
    let early = scheduler.of(&tenant("a"));
    early.take();
    clock.advance(Duration::from_secs(5));
    early.give_back();
    // Both tenants start fresh: the earlier one is not preferred, and neither owes the five seconds.
    let (busy, _beyond) = (taken(&scheduler, "b"), taken(&scheduler, "x"));
    let a = contender(&scheduler, "a", &said);
    clock.advance(Duration::from_millis(1));
    let b = contender(&scheduler, "b", &said);
    busy.give_back();
    assert_eq!(order.iter().take(2).collect::<Vec<_>>(), ["a", "b"]);
    a.join().unwrap();
    b.join().unwrap();
}

#[test]
fn a_cpu_slot_is_taken_and_released_once() {
    let (scheduler, _) = world(2);
    let slot = scheduler.of(&tenant("a"));
    slot.take();
    slot.take();
    assert_eq!(scheduler.state.lock().computing, 1);
    slot.give_back();
    slot.give_back();
    slot.yield_if_due();
    assert_eq!(scheduler.state.lock().computing, 0);
    assert_eq!(FairScheduler::new(0, Arc::new(ManualClock::at(0))).at_once(), 1);
}

#[test]
fn a_tenant_without_a_slot_gets_one_at_once_up_to_twice_the_cpus() {
    let (scheduler, _) = world(2);
    let (said, order) = mpsc::channel();
    let storm = [taken(&scheduler, "storm"), taken(&scheduler, "storm")];
    // The storm's third thread waits. Another tenant's first thread does not, but its second does.
    let third = contender(&scheduler, "storm", &said);
    let calm = taken(&scheduler, "calm");
    let second = contender(&scheduler, "calm", &said);
    let other = taken(&scheduler, "other");
    assert_eq!(scheduler.state.lock().computing, 4);
    let late = contender(&scheduler, "late", &said);
    assert!(order.try_recv().is_err());
    calm.give_back();
    // The CPU slot beyond the CPUs went to a tenant that had none, and then to the next one.
    let first: std::collections::BTreeSet<_> = order.iter().take(2).collect();
    assert_eq!(first, ["calm", "late"].into());
    drop((storm, other));
    assert_eq!(order.recv(), Ok("storm"));
    for thread in [third, second, late] {
        thread.join().unwrap();
    }
    assert_eq!(scheduler.state.lock().computing, 0);
}

#[test]
fn a_tenant_with_several_slots_yields_when_slots_exceed_cpus() {
    let (scheduler, clock) = world(2);
    let (said, order) = mpsc::channel();
    let storm = [taken(&scheduler, "storm"), taken(&scheduler, "storm")];
    let calm = taken(&scheduler, "calm");
    clock.advance(QUANTUM);
    let [stays, steps_back] = storm;
    let thread = std::thread::spawn(move || {
        steps_back.yield_if_due();
        said.send("back").unwrap();
    });
    while scheduler.waiting() == 0 {
        std::thread::yield_now();
    }
    // One is left to it, which goes on: two compute on two CPUs.
    clock.advance(QUANTUM);
    stays.yield_if_due();
    assert_eq!(scheduler.waiting(), 1);
    assert_eq!(scheduler.state.lock().computing, 2);
    assert!(order.try_recv().is_err());
    calm.give_back();
    assert_eq!(order.recv(), Ok("back"));
    thread.join().unwrap();
    assert_eq!(scheduler.state.lock().computing, 1);
}

#[test]
fn threads_beyond_one_per_cpu_start_on_the_runtime_of_lower_priority() {
    let runtime = |name| {
        tokio::runtime::Builder::new_current_thread()
            .thread_name(name)
            .build()
            .unwrap()
    };
    let (usual, lower) = (runtime("usual"), runtime("lower"));
    let scheduler = FairScheduler::on(Some(lower.handle().clone()), 2, Arc::new(ManualClock::at(0)));
    let names_of = |count| {
        let barrier = Arc::new(std::sync::Barrier::new(count));
        let start = |_| {
            let barrier = Arc::clone(&barrier);
            scheduler.spawn(move || {
                barrier.wait();
                std::thread::current().name().unwrap().to_owned()
            })
        };
        usual.block_on(async { futures::future::try_join_all((0..count).map(start)).await.unwrap() })
    };
    assert_eq!(names_of(4), ["usual", "usual", "lower", "lower"]);
    assert_eq!(names_of(2), ["usual", "usual"]);
}
