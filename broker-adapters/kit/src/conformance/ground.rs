//! One server for all tests of a binary.

use std::any::Any;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::LazyLock;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::runtime::Runtime;
use tokio::sync::{OnceCell, RwLock};
use tokio::time::timeout;

use super::{PASSWORD, Stand, Weather, cases, logs};

/// The runtime that server, clients and tests share: a client must not outlive the one it was made
/// in.
static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build();
    runtime.expect("a runtime can be started")
});

/// Over three times the longest test on two busy cores. A hung test would block the others from the
/// server.
const ENOUGH: Duration = Duration::from_mins(5);

/// The shared [`Stand`], which the first test starts.
pub struct Ground<S> {
    stand: OnceCell<S>,
    /// A test that stops the server takes this exclusively.
    gate: RwLock<()>,
}

impl<S: Stand> Ground<S> {
    /// Nothing is started yet.
    pub const fn new() -> Self {
        Self {
            stand: OnceCell::const_new(),
            gate: RwLock::const_new(()),
        }
    }

    /// Runs one case, and searches the log output for secrets.
    pub fn run(&'static self, name: &str, case: impl AsyncFnOnce(&S)) {
        match cases::ALONE.contains(&name) {
            true => self.run_alone(case),
            false => self.run_among_others(case),
        }
    }

    /// Runs a test that shares the server.
    pub fn run_among_others(&'static self, test: impl AsyncFnOnce(&S)) {
        logs::capture();
        RUNTIME.block_on(async {
            let stand = self.stand.get_or_init(S::start).await;
            let _among_others = self.gate.read().await;
            in_time(test(stand)).await;
        });
        logs::expect_without(PASSWORD);
    }

    /// Runs a test with exclusive use of the server, and restores the server afterwards.
    pub fn run_alone(&'static self, test: impl AsyncFnOnce(&S)) {
        logs::capture();
        RUNTIME.block_on(async {
            let stand = self.stand.get_or_init(S::start).await;
            let _alone = self.gate.write().await;
            let result = AssertUnwindSafe(in_time(test(stand))).catch_unwind().await;
            stand.proxy().set(Weather::Clear);
            stand.server().resume();
            stand.server().restart();
            result.unwrap_or_else(|panic| {
                repeat(&*panic);
                resume_unwind(panic)
            });
        });
        logs::expect_without(PASSWORD);
    }
}

/// Prints a task's panic message again, because it was captured by the test that started the
/// runtime.
fn repeat(panic: &(dyn Any + Send)) {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
    eprintln!("panicked: {}", text.unwrap_or("without a text"));
}

async fn in_time(test: impl Future<Output = ()>) {
    let ended = timeout(ENOUGH, test).await;
    assert!(ended.is_ok(), "it has not ended after {ENOUGH:?}");
}

impl<S: Stand> Default for Ground<S> {
    fn default() -> Self {
        Self::new()
    }
}

/// Every case is run, or left out with a reason, and there are no others.
pub fn expect_every_case(run: &[&str], left_out: &[(&str, &str)]) {
    for case in cases::ALL {
        let excepted = left_out.iter().any(|(name, _)| name == case);
        assert!(
            run.contains(case) != excepted,
            "{case} must either be run or be left out"
        );
    }
    for (name, reason) in left_out {
        assert!(cases::ALL.contains(name), "{name} is no case");
        assert!(reason.len() > 10, "{name} is left out without a reason");
    }
}
