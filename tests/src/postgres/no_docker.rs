//! Replaces `docker.rs` without the feature `docker`, whose client takes minutes to compile.

use anyhow::{Result, bail};

use super::process::Stop;
use super::server::Life;

/// No container exists in this build.
#[derive(Debug)]
pub(super) enum Container {}

impl Container {
    pub(super) async fn daemon_answers() -> bool {
        false
    }

    pub(super) async fn start(_: &[String], _: Life) -> Result<Self> {
        bail!("outbox-tests was built without the feature `docker`")
    }

    pub(super) async fn standby(&self) -> Result<Self> {
        match *self {}
    }

    pub(super) fn port(&self) -> u16 {
        match *self {}
    }

    pub(super) async fn halt(&self, _: Stop) -> Result<()> {
        match *self {}
    }

    pub(super) async fn start_again(&self) -> Result<()> {
        match *self {}
    }
}
