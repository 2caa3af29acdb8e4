//! Tests CPU slots under a manual clock. Threads are awaited by their effects, never by time.

use model::ManualClock;
use model::TenantId;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering;
use std::sync::{Barrier, mpsc};
use std::time::Duration;
use vivace_search::fair_scheduler::{Background, CpuSlot, FairScheduler, QUANTUM};

fn tenant(name: &str) -> TenantId {
    TenantId::new(name).unwrap()
}

fn scheduler_and_clock(at_once: usize) -> (Arc<FairScheduler>, Arc<ManualClock>) {
    let clock = Arc::new(ManualClock::at(0));
    (FairScheduler::new(at_once, Arc::clone(&clock) as _), clock)
}

fn held_slot(scheduler: &Arc<FairScheduler>, name: &str) -> Arc<CpuSlot> {
    let slot = scheduler.of(&tenant(name));
    slot.take();
    slot
}

/// Starts a thread that waits for a CPU slot of tenant `name`, reports the grant, and releases the slot.
fn contender(
    scheduler: &Arc<FairScheduler>,
    name: &'static str,
    grants: &mpsc::Sender<&'static str>,
) -> std::thread::JoinHandle<()> {
    let before = scheduler.waiting();
    let (slot, grants) = (scheduler.of(&tenant(name)), grants.clone());
    let thread = std::thread::spawn(move || {
        slot.take();
        grants.send(name).unwrap();
    });
    while scheduler.waiting() == before {
        std::thread::yield_now();
    }
    thread
}

#[test]
fn the_tenant_with_the_least_cpu_time_goes_next() {
    let (scheduler, clock) = scheduler_and_clock(1);
    let (grants, order) = mpsc::channel();
    let (busy, _beyond) = (held_slot(&scheduler, "a"), held_slot(&scheduler, "x"));
    let mut threads: Vec<_> = (0..3).map(|_| contender(&scheduler, "a", &grants)).collect();
    clock.advance(Duration::from_millis(30));
    threads.push(contender(&scheduler, "b", &grants));
    busy.release();
    let order: Vec<_> = order.iter().take(4).collect();
    assert_eq!(order, ["b", "a", "a", "a"]);
    threads.into_iter().for_each(|thread| thread.join().unwrap());
}

#[test]
fn a_thread_yields_to_a_tenant_with_less_cpu_time_and_resumes() {
    let (scheduler, clock) = scheduler_and_clock(1);
    let (grants, order) = mpsc::channel();
    let (busy, _beyond) = (held_slot(&scheduler, "a"), held_slot(&scheduler, "x"));
    let same = contender(&scheduler, "a", &grants);
    let other = contender(&scheduler, "b", &grants);
    clock.advance(QUANTUM - Duration::from_nanos(1));
    busy.yield_if_due();
    assert!(
        order.try_recv().is_err(),
        "a thread does not yield before its quantum is used up"
    );
    clock.advance(Duration::from_nanos(1));
    busy.yield_if_due();
    // The other tenant went first; within its own tenant, the yielding thread precedes those that have not begun.
    assert_eq!(order.try_recv(), Ok("b"));
    assert!(order.try_recv().is_err());
    busy.release();
    assert_eq!(order.recv(), Ok("a"));
    same.join().unwrap();
    other.join().unwrap();
}

#[test]
fn waiting_for_the_store_frees_the_cpu_slot() {
    let (scheduler, _) = scheduler_and_clock(1);
    let mine = scheduler.of(&tenant("a"));
    mine.take();
    let theirs = scheduler.of(&tenant("b"));
    mine.while_released(|| {
        theirs.take();
        theirs.release();
    });
    assert_eq!(scheduler.state.lock().computing, 1);
    drop(mine);
    assert_eq!(scheduler.state.lock().computing, 0);
    assert!(scheduler.state.lock().tenants.is_empty(), "idle tenants are removed");
}

#[test]
fn an_idle_tenant_earns_no_credit() {
    let (scheduler, clock) = scheduler_and_clock(1);
    let (grants, order) = mpsc::channel();
    // Tenant a computes alone for long, then leaves.
    let early = scheduler.of(&tenant("a"));
    early.take();
    clock.advance(Duration::from_secs(5));
    early.release();
    // Both tenants start fresh: the earlier one is not preferred, and neither owes the five seconds.
    let (busy, _beyond) = (held_slot(&scheduler, "b"), held_slot(&scheduler, "x"));
    let a = contender(&scheduler, "a", &grants);
    clock.advance(Duration::from_millis(1));
    let b = contender(&scheduler, "b", &grants);
    busy.release();
    assert_eq!(order.iter().take(2).collect::<Vec<_>>(), ["a", "b"]);
    a.join().unwrap();
    b.join().unwrap();
}

#[test]
fn a_cpu_slot_is_taken_and_released_once() {
    let (scheduler, _) = scheduler_and_clock(2);
    let slot = scheduler.of(&tenant("a"));
    slot.take();
    slot.take();
    assert_eq!(scheduler.state.lock().computing, 1);
    slot.release();
    slot.release();
    slot.yield_if_due();
    assert_eq!(scheduler.state.lock().computing, 0);
    assert_eq!(FairScheduler::new(0, Arc::new(ManualClock::at(0))).at_once(), 1);
}

#[test]
fn a_tenant_without_a_slot_gets_one_at_once_up_to_twice_the_cpus() {
    let (scheduler, _) = scheduler_and_clock(2);
    let (grants, order) = mpsc::channel();
    let storm = [held_slot(&scheduler, "storm"), held_slot(&scheduler, "storm")];
    // The storm's third thread waits. Another tenant's first thread does not, but its second does.
    let third = contender(&scheduler, "storm", &grants);
    let calm = held_slot(&scheduler, "calm");
    let second = contender(&scheduler, "calm", &grants);
    let other = held_slot(&scheduler, "other");
    assert_eq!(scheduler.state.lock().computing, 4);
    let late = contender(&scheduler, "late", &grants);
    assert!(order.try_recv().is_err());
    calm.release();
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
    let (scheduler, clock) = scheduler_and_clock(2);
    let (grants, order) = mpsc::channel();
    let storm = [held_slot(&scheduler, "storm"), held_slot(&scheduler, "storm")];
    let calm = held_slot(&scheduler, "calm");
    clock.advance(QUANTUM);
    let [stays, steps_back] = storm;
    let thread = std::thread::spawn(move || {
        steps_back.yield_if_due();
        grants.send("back").unwrap();
    });
    while scheduler.waiting() == 0 {
        std::thread::yield_now();
    }
    // The storm keeps its last slot, so two threads run on two CPUs.
    clock.advance(QUANTUM);
    stays.yield_if_due();
    assert_eq!(scheduler.waiting(), 1);
    assert_eq!(scheduler.state.lock().computing, 2);
    assert!(order.try_recv().is_err());
    calm.release();
    assert_eq!(order.recv(), Ok("back"));
    thread.join().unwrap();
    assert_eq!(scheduler.state.lock().computing, 1);
}

#[test]
fn threads_beside_writes_or_beyond_one_per_cpu_start_in_the_background() {
    let runtime = |name| {
        tokio::runtime::Builder::new_current_thread()
            .thread_name(name)
            .build()
            .unwrap()
    };
    let (usual, lower) = (runtime("usual"), runtime("lower"));
    let is_receiving = Arc::new(AtomicBool::new(true));
    let background = Background {
        threads: lower.handle().clone(),
        is_receiving: Box::new({
            let is_receiving = Arc::clone(&is_receiving);
            move || is_receiving.load(Ordering::Relaxed)
        }),
    };
    let scheduler = FairScheduler::on(Some(background), 2, Arc::new(ManualClock::at(0)));
    let names_of = |count| {
        let barrier = Arc::new(Barrier::new(count));
        let start = |_| {
            let barrier = Arc::clone(&barrier);
            scheduler.spawn(move || {
                barrier.wait();
                std::thread::current().name().unwrap().to_owned()
            })
        };
        usual.block_on(async { futures::future::try_join_all((0..count).map(start)).await.unwrap() })
    };
    assert_eq!(names_of(2), ["lower", "lower"]);
    is_receiving.store(false, Ordering::Relaxed);
    assert_eq!(names_of(4), ["usual", "usual", "lower", "lower"]);
    assert_eq!(names_of(2), ["usual", "usual"]);

    // The threads of normal priority end while two of lower priority still run.
    let _entered = usual.enter();
    let (first, second) = (Arc::new(Barrier::new(3)), Arc::new(Barrier::new(3)));
    let threads = [&first, &first, &second, &second].map(|barrier| {
        let barrier = Arc::clone(barrier);
        scheduler.spawn(move || barrier.wait())
    });
    first.wait();
    usual.block_on(futures::future::join_all(threads.into_iter().take(2)));
    let names = names_of(1);
    second.wait();
    assert_eq!(names, ["lower"]);
}
