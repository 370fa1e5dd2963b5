//! Rules that every store applies. For store implementers; applications do not need this module.
//!
//! A store reads the facts from its database, passes them to a function here, and writes the
//! result or returns the error. Nothing here does I/O. Where a store must also enforce a rule in
//! SQL, the store conformance suite checks that both agree.
//!
//! | Operation | Rule |
//! |---|---|
//! | Match a message to a destination | [`Route`] |
//! | Read a page | [`PageFill`], [`MessageRow`] |
//! | Open a session | [`blocked_keys`] |
//! | Settle | [`error_text`], [`is_attempt`] |
//! | Notice deleted blockers and markers | [`HeldKeys`] |
//! | Show a message | [`message_status`] |
//! | Doctor | [`dead_finding`], [`unrouted_finding`], [`destinations_finding`], [`protection_finding`], [`unknown_finding`] |
//! | Keep a relay's report | [`StoredReport`] |
//! | Estimate disk use | [`slice_starts`], [`sampled_slice`], [`RetentionHold`] |
//! | Delete old rows | [`RetentionWalk`] |
//! | Any call that names a destination | [`check_exists`] |
//! | Declare | [`check_destination`], [`Declaration`] |
//! | Rename, remove | [`check_rename`], [`check_not_led`] |
//! | Resend, discard, unblock | [`selected`], [`RequestPlan`] |
//! | List delivery records | [`exception_limit`], [`exception_page`] |
//! | Record a destination's broker log | [`check_log`] |
//! | Fire a recurring timer | [`recur`], [`timers_finding`] |
//! | Import | [`import_position`], [`import_conflict`] |

mod declare;
mod delivery;
mod destination;
mod disk;
mod exceptions;
mod findings;
mod held;
mod import;
mod message;
mod page;
mod report;
mod request;
mod retention;
mod route;
mod timer;

pub use crate::admin::disk::{HoldCause, RetentionHold};
pub use crate::health::finding::finding;
pub use declare::{Declaration, check_destination};
pub use delivery::{blocked_keys, cursor_went_back, error_text, is_attempt, message_status};
pub use destination::{check_exists, check_log, check_not_led, check_rename};
pub use disk::{disk_use, sampled_slice, slice_starts};
pub use exceptions::{exception_limit, exception_page};
pub use findings::{
    dead_finding, destinations_finding, protection_finding, unknown_finding, unrouted_finding,
};
pub use held::HeldKeys;
pub use import::{import_conflict, import_position};
pub use message::{DEFAULT_CONTENT_TYPE, Interner, MessageRow};
pub use page::PageFill;
pub use report::StoredReport;
pub use request::{RequestPlan, selected};
pub use retention::RetentionWalk;
pub use route::Route;
pub use timer::{Recurrence, recur, timer_scope, timers_finding};

/// Begins the hint for a database that does not exist. A service's migration may still create it,
/// so a relay that waits for its store also waits after this rejection.
#[doc(hidden)]
pub const NO_DATABASE_HINT: &str = "create the database, or correct its name";
