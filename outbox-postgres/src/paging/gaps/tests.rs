//! Opening, splitting, merging and closing gaps.

use super::*;

const NOW: Duration = Duration::from_secs(100);

fn found(ranges: &[(Seq, Seq)]) -> Gaps {
    let mut gaps = Gaps::default();
    gaps.discover(ranges, NOW);
    gaps
}

fn open(gaps: &Gaps) -> Vec<(Seq, Seq)> {
    gaps.bounds().collect()
}

#[test]
fn a_gap_without_a_fence_is_never_closed_by_xmin() {
    let mut gaps = found(&[(5, 5)]);
    gaps.close(u64::MAX);
    assert_eq!(open(&gaps), [(5, 5)]);
}

#[test]
fn a_gap_closes_when_xmin_reaches_its_fence_and_not_before() {
    let mut gaps = found(&[(5, 6)]);
    gaps.stored(700);
    assert!(!gaps.have_changed());
    gaps.close(699);
    assert_eq!(open(&gaps), [(5, 6)]);
    gaps.close(700);
    assert_eq!(open(&gaps), []);
    assert!(gaps.have_changed(), "the store still holds it");
}

#[test]
fn a_seen_seq_splits_its_gap() {
    let mut gaps = found(&[(5, 9)]);
    assert!(gaps.saw(7) && !gaps.saw(7));
    assert_eq!(open(&gaps), [(5, 6), (8, 9)]);
}

#[test]
fn young_gaps_are_looked_up_with_every_page_as_many_as_it_bears() {
    let mut gaps = found(&[(5, 6), (8, 8)]);
    assert_eq!(gaps.look_up(1, NOW).seqs, [5, 6, 8]);
    assert_eq!(gaps.look_up(6, NOW).seqs, [8], "in another window");
    assert!(gaps.look_up(1, NOW + YOUNG).seqs.is_empty());
    let bound = Seq::try_from(LOOK_UP_SEQS_MAX).unwrap();
    let mut gaps = found(&[(1, 2), (10, 9 + bound)]);
    let look_up = gaps.look_up(1, NOW);
    assert_eq!(
        (look_up.seqs.len(), look_up.from),
        (LOOK_UP_SEQS_MAX, Some(10))
    );
    assert_eq!(gaps.owed(0, &look_up), [(1, 2)]);
    let mut gaps = found(&[(10, 10 + bound)]);
    assert_eq!(gaps.look_up(1, NOW), LookUp::default());
}

#[test]
fn only_gaps_that_the_ended_transaction_may_have_made_are_owed() {
    let mut gaps = found(&[(5, 5)]);
    gaps.stored(700);
    gaps.discover(&[(8, 8)], NOW);
    gaps.stored(710);
    gaps.discover(&[(11, 11)], NOW);
    let owed = |ended| gaps.owed(ended, &LookUp::default());
    assert_eq!(owed(699), [(5, 5), (8, 8), (11, 11)]);
    assert_eq!(owed(700), [(8, 8), (11, 11)]);
    assert_eq!(owed(710), [(11, 11)]);
}

#[test]
fn gap_is_released_when_no_lock_holder_can_own_it() {
    let mut gaps = found(&[(5, 5)]);
    gaps.stored(700);
    gaps.discover(&[(8, 8)], NOW);
    gaps.locks_read(Some(650));
    gaps.close(0);
    assert_eq!(open(&gaps), [(5, 5), (8, 8)]);
    gaps.locks_read(Some(700));
    gaps.close(0);
    assert_eq!(open(&gaps), [(8, 8)], "it has no fence yet");
    gaps.locks_read(None);
    gaps.close(0);
    assert_eq!(open(&gaps), []);
}

#[test]
fn however_many_seqs_are_rolled_back_few_gaps_are_kept_and_they_cover_all() {
    let mut gaps = Gaps::default();
    let missing = |n: Seq| (n * 10, n * 10 + n % 9);
    for n in 0..100_000 {
        gaps.discover(&[missing(n)], NOW);
        assert!(gaps.open.len() <= GAPS_MAX);
    }
    let kept = open(&gaps);
    let mut at = 0;
    for (lo, hi) in (0..100_000).map(missing) {
        while kept[at].1 < lo {
            at += 1;
        }
        assert!(
            kept[at].0 <= lo && hi <= kept[at].1,
            "{lo} to {hi} is left out"
        );
    }
    assert!(gaps.owed(0, &LookUp::default()).len() <= SPANS_MAX);
}

#[test]
fn those_that_lie_closest_together_are_joined() {
    let ranges = vec![(1, 1), (3, 3), (100, 100), (104, 110), (500, 500)];
    assert_eq!(join(ranges.clone(), 3), [(1, 3), (100, 110), (500, 500)]);
    assert_eq!(join(ranges.clone(), 1), [(1, 500)]);
    assert_eq!(join(ranges.clone(), 5), ranges);
}

#[test]
fn an_old_gap_is_looked_at_ten_times_a_second_and_a_young_one_at_once() {
    let mut gaps = found(&[(5, 5)]);
    assert!(gaps.is_check_due(NOW));
    gaps.look_up(1, NOW);
    assert!(gaps.is_check_due(NOW + Duration::from_micros(1)));
    let hour = NOW + Duration::from_secs(3_600);
    gaps.look_up(1, hour);
    assert!(!gaps.is_check_due(hour + Duration::from_millis(99)));
    assert!(gaps.is_check_due(hour + Duration::from_millis(100)));
}

#[test]
fn locks_are_read_for_old_gaps_only_and_not_all_the_time() {
    let mut gaps = found(&[(5, 5)]);
    assert!(!gaps.wants_locks(NOW + Duration::from_millis(100)));
    let later = NOW + Duration::from_secs(1);
    assert!(gaps.wants_locks(later));
    assert!(!gaps.wants_locks(later + Duration::from_millis(1)));
}

#[test]
fn gaps_stay_exact_up_to_their_limit_and_joined_ones_are_not_looked_up() {
    let ranges: Vec<_> = (0..GAPS_MAX as Seq).map(|n| (n * 10, n * 10 + 2)).collect();
    let (lo, hi) = ranges[GAPS_MAX - 1];
    let mut gaps = found(&ranges);
    assert_eq!(open(&gaps), ranges);
    assert_eq!(gaps.look_up(lo, NOW).seqs, [lo, lo + 1, hi]);
    // The row between these two was handed out, and a lookup would return it again.
    gaps.discover(&[(hi + 2, hi + 2)], NOW);
    assert_eq!(open(&gaps).len(), GAPS_MAX / 2);
    assert_eq!(gaps.look_up(0, NOW), LookUp::default());
}

#[test]
fn distance_between_ranges_does_not_depend_on_their_seqs() {
    for at in [1, 1_000_000] {
        let ranges = vec![(at, at), (at + 9, at + 90), (at + 110, at + 110)];
        assert_eq!(join(ranges, 2), [(at, at + 90), (at + 110, at + 110)]);
    }
}

#[test]
fn only_a_gap_that_a_transaction_holds_grows_old() {
    let minute = Duration::from_secs(60);
    let mut gaps = Gaps::default();
    gaps.discover(&[(5, 5)], Duration::ZERO);
    gaps.stored(100);
    assert_eq!(gaps.count_and_held_age(minute), (1, LOCK_RULE_AGE));
    assert!(gaps.wants_locks(minute));
    gaps.locks_read(Some(99));
    assert_eq!(gaps.count_and_held_age(minute * 2), (1, minute));
}
