//! The transactions that a round abandons: open, prepared or in another database.

use std::sync::{Mutex, PoisonError};

use super::Writer;

/// The most at once. The server allows 20 prepared transactions.
const HELD_MAX: usize = 15;

/// One abandoned transaction.
#[derive(Debug)]
enum Abandoned {
    Open(Writer),
    Prepared(String),
}

/// All abandoned transactions.
#[derive(Debug, Default)]
pub struct Held(Mutex<Vec<Abandoned>>);

impl Held {
    /// Returns whether the limit is reached.
    pub fn is_full(&self) -> bool {
        self.lock().len() >= HELD_MAX
    }

    /// Leaves a transaction open, and its connection with it.
    pub fn leave_open(&self, writer: Writer) {
        self.lock().push(Abandoned::Open(writer));
    }

    /// Leaves a prepared transaction of this name.
    pub fn leave_prepared(&self, name: String) {
        self.lock().push(Abandoned::Prepared(name));
    }

    /// Ends them all, every third one by a rollback. One whose server died meanwhile is gone, unless
    /// it was prepared.
    ///
    /// # Errors
    /// When a prepared one cannot be ended.
    pub async fn release(&self, by: &mut Writer) -> sqlx::Result<()> {
        let all = std::mem::take(&mut *self.lock());
        for (n, left) in all.into_iter().enumerate() {
            let end = if n % 3 == 2 { "rollback" } else { "commit" };
            match left {
                Abandoned::Open(mut writer) => drop(writer.run(end).await),
                Abandoned::Prepared(name) => by.run(format!("{end} prepared '{name}'")).await?,
            }
        }
        Ok(())
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Vec<Abandoned>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
