//! The switch that turns named prepared statements off behind a pooler.

use std::sync::atomic::{AtomicBool, Ordering};

/// Whether named prepared statements are ruled out. Once they are, they stay so.
#[derive(Debug, Default)]
pub(crate) struct Stateless(AtomicBool);

impl Clone for Stateless {
    fn clone(&self) -> Self {
        Self(AtomicBool::new(self.get()))
    }
}

impl Stateless {
    pub(crate) fn get(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }

    pub(crate) fn set(&self) {
        self.0.store(true, Ordering::Release);
    }
}
