//! The relay's ports to a store.

mod port;
mod prepared;
mod session;

pub use port::*;
pub use prepared::{Preparation, Prepare, PreparedStore, PutOff, Question, Undecided, Verdict};
pub use session::*;
