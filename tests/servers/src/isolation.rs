//! Keeps tests on loopback, whatever the environment of the user who runs them.
//!
//! A proxy variable would route a test's requests through another host, and a cloud SDK without
//! credentials queries the instance metadata service. Package downloads may need the proxy, so its
//! variables are kept under another name and restored for those commands alone.

use std::ffi::OsString;
use std::process::Command;

const PROXY_VARIABLES: [&str; 8] = [
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "ALL_PROXY",
    "NO_PROXY",
    "http_proxy",
    "https_proxy",
    "all_proxy",
    "no_proxy",
];

/// Prefix of the names under which the proxy variables are kept.
const SAVED: &str = "OUTBOX_TEST_SAVED_";

/// Clears the proxy variables of `command` and disables the metadata services of AWS and Google.
pub fn isolate(command: &mut Command) -> &mut Command {
    isolate_from(command, |name| std::env::var_os(name))
}

/// Restores the proxy variables that [`isolate`] cleared, for a command that downloads packages.
pub fn allow_downloads(command: &mut Command) -> &mut Command {
    allow_downloads_from(command, |name| std::env::var_os(name))
}

fn isolate_from(command: &mut Command, env: impl Fn(&str) -> Option<OsString>) -> &mut Command {
    for name in PROXY_VARIABLES {
        command.env_remove(name);
        command.envs(env(name).map(|value| (format!("{SAVED}{name}"), value)));
    }
    // Google has no switch for it, so its clients get a closed port.
    command
        .env("AWS_EC2_METADATA_DISABLED", "true")
        .env("GCE_METADATA_HOST", "127.0.0.1:1")
}

fn allow_downloads_from(
    command: &mut Command,
    env: impl Fn(&str) -> Option<OsString>,
) -> &mut Command {
    let saved = |name| Some((name, env(&format!("{SAVED}{name}"))?));
    command.envs(PROXY_VARIABLES.into_iter().filter_map(saved))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PROXY: &str = "http://127.0.0.1:1";

    /// `None` if the command inherits the variable, `Some(None)` if it is cleared.
    fn variable(command: &Command, name: &str) -> Option<Option<OsString>> {
        let (_, value) = command.get_envs().find(|(known, _)| *known == name)?;
        Some(value.map(OsString::from))
    }

    #[test]
    fn proxy_is_cleared_for_tests_and_restored_for_downloads() {
        let mut test = Command::new("test");
        isolate_from(&mut test, |name| {
            (name == "https_proxy").then(|| PROXY.into())
        });
        assert_eq!(variable(&test, "https_proxy"), Some(None));
        let disabled = variable(&test, "AWS_EC2_METADATA_DISABLED");
        assert_eq!(disabled, Some(Some("true".into())));

        let mut download = Command::new("pip");
        allow_downloads_from(&mut download, |name| variable(&test, name).flatten());
        assert_eq!(variable(&download, "https_proxy"), Some(Some(PROXY.into())));
        assert_eq!(variable(&download, "HTTP_PROXY"), None);
    }
}
