use chrono::Utc;
use tokio::time::advance;

use super::*;
use crate::stores::sweep::Figures;

/// The first letter of a store's name is its server.
fn list(names: &[&str]) -> Arc<StoreList> {
    let store = |name: &&str| ListedStore {
        name: (*name).to_owned(),
        server: name[..1].to_owned(),
        address: String::new(),
    };
    Arc::new(StoreList {
        stores: names.iter().map(store).collect(),
        problems: Vec::new(),
    })
}

fn board(names: &[&str]) -> Board {
    let mut board = Board::default();
    board.follow(list(names));
    board
}

/// Reads all that is due after `seconds`, and returns the names. `+` marks the slow checks. A store
/// whose state is unknown is unreachable.
async fn sweep(board: &mut Board, seconds: u64, state: impl Fn(&str) -> State) -> String {
    advance(Duration::from_secs(seconds)).await;
    board.watch();
    let mut read = Vec::new();
    while let Some(turn) = board.next_turn() {
        let (name, is_slow) = (&turn.store.name, turn.findings.is_none());
        let state = state(name);
        let reading = Reading {
            at: Utc::now(),
            state,
            headline: String::new(),
            figures: (state != State::Unknown).then_some(Figures {
                waiting: Default::default(),
                backlog: Default::default(),
                retrying: Default::default(),
                dead: Default::default(),
                relays: Vec::new(),
            }),
            is_unreachable: state == State::Unknown,
        };
        board.record(&turn, reading, is_slow.then(Vec::new));
        board.end(&turn);
        read.push(format!("{name}{}", if is_slow { "+" } else { "" }));
    }
    read.join(" ")
}

fn only(names: &[&str], state: State) -> impl Fn(&str) -> State {
    move |name| match names.contains(&name) {
        true => state,
        false => State::Ok,
    }
}

#[tokio::test(start_paused = true)]
async fn reads_two_stores_of_a_server_and_only_while_watched() {
    let mut board = board(&["a1", "a2", "a3", "b1"]);
    assert!(board.next_turn().is_none());
    board.watch();
    let turns: Vec<_> = std::iter::from_fn(|| board.next_turn()).collect();
    let names: Vec<_> = turns.iter().map(|turn| &turn.store.name).collect();
    assert_eq!(names, ["a1", "a2", "b1"]);
    board.follow(list(&["a0", "a3"]));
    assert!(board.next_turn().is_none(), "removed stores still count");
    board.end(&turns[0]);
    advance(WATCHED_FOR).await;
    assert!(board.next_turn().is_none());
    board.watch();
    assert!(board.next_turn().is_some());
}

#[tokio::test(start_paused = true)]
async fn quick_readings_come_first_and_problems_are_reread_sooner() {
    let (mut board, state) = (board(&["a1", "a2"]), only(&["a2"], State::Warning));
    assert_eq!(sweep(&mut board, 0, &state).await, "a1 a2 a1+ a2+");
    assert_eq!(sweep(&mut board, 9, &state).await, "");
    assert_eq!(sweep(&mut board, 1, &state).await, "a2");
    assert_eq!(sweep(&mut board, 50, &state).await, "a2+ a1");
    board.follow(list(&["a0", "a1", "a2"]));
    board.want("a1");
    assert_eq!(sweep(&mut board, 3, &state).await, "a1+ a0 a0+");
    assert!(board.rows().all(|(row, _)| row.is_checked()));
    advance(AGE_MAX[0]).await;
    assert!(board.rows().all(|(row, _)| !row.is_checked()));
}

#[tokio::test(start_paused = true)]
async fn an_unavailable_server_is_probed_one_store_at_a_time() {
    let mut board = board(&["a1", "a2", "a3", "a4", "a5"]);
    let (up, down) = (|_: &str| State::Ok, |_: &str| State::Unknown);
    sweep(&mut board, 0, up).await;
    assert_eq!(sweep(&mut board, 60, down).await, "a1 a2 a3");
    assert!(board.servers[0].outage.is_some());
    assert_eq!(sweep(&mut board, 2, down).await, "a4");
    sweep(&mut board, 2, up).await;
    assert!(board.servers[0].outage.is_none());
    sweep(&mut board, 10, up).await;
    assert!(board.rows().all(|(row, _)| row.is_checked()));
}

#[tokio::test(start_paused = true)]
async fn stores_that_fail_by_themselves_are_no_lasting_outage() {
    let mut board = board(&["a1", "a2", "a3", "a4"]);
    let state = only(&["a1", "a2", "a3"], State::Unknown);
    sweep(&mut board, 0, &state).await;
    for _ in 0..20 {
        sweep(&mut board, 10, &state).await;
        assert!(board.servers[0].outage.is_none());
    }
}
