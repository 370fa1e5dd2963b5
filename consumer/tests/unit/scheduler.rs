//! The order in which the scheduler hands out jobs. Their offsets tell them apart.

use outbox_core::DeferredMessage;
use tokio::time::sleep;

use super::*;
use crate::jobs::envelope::Envelope;
use crate::jobs::job::Origin;
use crate::testing::record;

fn lane(name: char, offsets: &[i64], change: fn(&mut Job)) -> Vec<Job> {
    let job = |&offset| {
        let row = DeferredMessage {
            reference: name.to_string().repeat(96),
            attempts: 0,
            alone: false,
            partition: 0,
            offset,
            key: None,
            payload: vec![0; 10],
            envelope: Envelope::write(&record("orders", "", ""), None),
        };
        let mut job = Job::deferred(row, &["*".parse().expect("a pattern")], None);
        change(&mut job);
        job
    };
    offsets.iter().map(job).collect()
}

fn plain(_: &mut Job) {}

fn holding<const N: usize>(lanes: [Vec<Job>; N]) -> Scheduler {
    let scheduler = Scheduler::new(4, 9);
    lanes.into_iter().for_each(|jobs| scheduler.add(jobs));
    scheduler
}

#[track_caller]
fn take(scheduler: &Scheduler, most: usize, expected: &[i64]) -> (Turn, Vec<Job>) {
    let (turn, jobs) = scheduler.take(most, |_, _| true).expect("ready");
    let offsets: Vec<_> = jobs.iter().map(|job| job.record.offset).collect();
    assert_eq!(offsets, expected);
    (turn, jobs)
}

fn finish(scheduler: &Scheduler, (turn, _): (Turn, Vec<Job>)) {
    scheduler.end_turn(turn, Vec::new(), true);
}

fn none_can_start(scheduler: &Scheduler) -> bool {
    scheduler.take(9, |_, _| true).is_none()
}

#[test]
fn lane_is_neither_with_two_workers_nor_in_memory_twice() {
    let scheduler = holding([lane('a', &[1, 2], plain), lane('b', &[3], plain)]);
    let first = take(&scheduler, 1, &[1]);
    scheduler.add(lane('a', &[1, 2], plain));
    finish(&scheduler, take(&scheduler, 9, &[3]));
    assert!(none_can_start(&scheduler) && scheduler.room().is_urgent);
    assert_eq!(scheduler.held(), "a".repeat(32));
    finish(&scheduler, first);
    finish(&scheduler, take(&scheduler, 9, &[2]));
    assert!(scheduler.is_empty() && scheduler.state().size.bytes == 0);
}

#[test]
fn batch_spans_lanes_and_passes_over_the_half_of_a_split_batch() {
    let split = lane('b', &[3, 4, 5], |job| job.limit = 2);
    let scheduler = holding([lane('a', &[1, 2], plain), split, lane('c', &[6], plain)]);
    for expected in [&[1, 2, 6][..], &[3, 4], &[5]] {
        finish(&scheduler, take(&scheduler, 9, expected));
    }
}

#[test]
fn suspects_run_within_their_limit_and_delay_no_other_lane() {
    let suspects = |name, offsets| lane(name, offsets, |job| job.suspect_limit = 2);
    let scheduler = holding([suspects('a', &[1, 2, 3]), suspects('b', &[4])]);
    let running = take(&scheduler, 9, &[1, 2]);
    assert!(none_can_start(&scheduler));
    scheduler.add(lane('c', &[5, 6, 7], plain));
    take(&scheduler, 9, &[5, 6, 7]);
    finish(&scheduler, running);
    take(&scheduler, 9, &[4, 3]);
}

#[test]
fn job_that_runs_alone_waits_for_the_others_and_excludes_them() {
    let scheduler = holding([lane('a', &[1, 2], plain), lane('b', &[3], plain)]);
    let running = take(&scheduler, 1, &[1]);
    scheduler.add(lane('c', &[4], |job| {
        job.origin = Origin::Deferred {
            attempts: 0,
            alone: true,
        }
    }));
    assert!(none_can_start(&scheduler));
    finish(&scheduler, running);
    let alone = take(&scheduler, 9, &[4]);
    assert!(none_can_start(&scheduler) && scheduler.room().rows == 0);
    finish(&scheduler, alone);
    take(&scheduler, 9, &[3, 2]);
}

#[tokio::test(start_paused = true)]
async fn late_jobs_are_given_back_unless_memory_has_their_progress() {
    let split = lane('c', &[4], |job| job.limit = 1);
    let scheduler = holding([lane('a', &[1, 2], plain), lane('b', &[3], plain), split]);
    let running = take(&scheduler, 1, &[1]);
    scheduler.give_back(false);
    assert_eq!(scheduler.held().len(), 3 * 32);
    sleep(START_WITHIN).await;
    scheduler.give_back(false);
    assert_eq!(scheduler.held().len(), 2 * 32);
    finish(&scheduler, running);
    assert_eq!(scheduler.held(), "c".repeat(32));
    scheduler.give_back(true);
    assert!(scheduler.is_empty() && none_can_start(&scheduler));
}

#[tokio::test(start_paused = true)]
async fn job_that_waits_in_memory_holds_its_lane_and_no_worker() {
    let scheduler = holding([lane('a', &[1, 2], plain)]);
    let (turn, mut jobs) = take(&scheduler, 1, &[1]);
    let due = Instant::now() + Duration::from_secs(5);
    jobs[0].not_before = Some(due);
    scheduler.end_turn(turn, jobs, false);
    scheduler.add(lane('b', &[3], plain));
    take(&scheduler, 9, &[3]);
    while Instant::now() < due {
        assert!(none_can_start(&scheduler));
        scheduler.wait().await;
    }
    take(&scheduler, 9, &[1, 2]);
}
