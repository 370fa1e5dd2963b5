//! A server's process, as the suite treats it.

use std::sync::{Mutex, MutexGuard, PoisonError};

use super::Server;

/// One server of `outbox-test-servers`.
pub struct Process(Mutex<outbox_test_servers::Server>);

impl Process {
    /// Wraps a running server.
    pub fn new(server: outbox_test_servers::Server) -> Self {
        Self(Mutex::new(server))
    }

    /// Locks the server.
    pub fn get(&self) -> MutexGuard<'_, outbox_test_servers::Server> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Server for Process {
    fn kill(&self) {
        self.get().kill().expect("it can be killed");
    }

    fn restart(&self) {
        let mut server = self.get();
        if server.pid().is_none() {
            server.restart().expect("it starts again");
        }
    }

    fn pause(&self) {
        self.get().pause().expect("it can be frozen");
    }

    fn resume(&self) {
        let server = self.get();
        // A killed server cannot be resumed.
        if server.pid().is_some() {
            server.resume().expect("it goes on");
        }
    }
}
