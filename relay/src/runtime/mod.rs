//! Time, tasks and wake-ups.

pub(crate) mod clock;
pub(crate) mod services;
pub(crate) mod signal;
pub(crate) mod timeout;
pub(crate) mod wake_up;
