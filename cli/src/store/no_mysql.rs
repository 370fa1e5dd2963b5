//! Replaces `mysql.rs` in a build without the feature `mysql`.

use super::Backend;
use crate::config::StoreSettings;
use crate::config::store_url::mysql::MISSING;

pub(super) fn backend(_: String, _: &StoreSettings) -> Result<Box<dyn Backend>, String> {
    Err(MISSING.to_owned())
}

pub fn roles_script(_: &str, _: bool) -> Result<String, String> {
    Err(MISSING.to_owned())
}
