//! Kafka topic settings that have no effect here. They are stored so that tools that compare
//! desired and actual configuration see no drift. Each one's documentation explains why it has no
//! effect.

use std::sync::Arc;

use outbox_log_broker::TopicOptions;
use outbox_log_broker::limits::KEPT_BYTES_MAX;

use super::{Invalid, Kind, amended};

/// Longest value that is kept, in bytes.
const VALUE_BYTES_MAX: usize = 128;

/// A setting that is stored but has no effect.
pub(crate) struct InertConfig {
    pub name: &'static str,
    /// The value that best describes this broker's behaviour.
    pub default: &'static str,
    pub kind: Kind,
    /// Why it has no effect.
    pub why: &'static str,
}

const AS_THEY_COME: &str = "No effect: batches are stored as producers send them.";
const ONE_REPLICA: &str =
    "No effect: there is one broker and one replica, which is always in sync.";
const FLUSH: &str = "No effect: the setting flush controls when records are synced.";
const BY_SIZE: &str =
    "No effect: segments are closed by size (segment.bytes) and deleted at a checkpoint.";
const COMPACTION: &str = "No effect: the broker decides when to compact.";
const ANY_TIME: &str = "No effect: producers may set any timestamp.";
const ONE_FORMAT: &str = "No effect: only record format version 2 is supported.";
const NOT_TIERED: &str = "No effect: all records stay on this broker's disk, subject to \
                          retention.ms and retention.bytes.";
const OPENED: &str = "No effect: batches are decompressed to at most 64 MiB.";
const NO_SHARE_GROUPS: &str = "No effect: share groups are not supported.";
const NO_LIMIT: &str = "9223372036854775807";

/// All settings that have no effect.
pub(crate) const INERT_CONFIGS: &[InertConfig] = &[
    kept("compression.type", "producer", Kind::String, AS_THEY_COME),
    kept("compression.gzip.level", "-1", Kind::Int, AS_THEY_COME),
    kept("compression.lz4.level", "9", Kind::Int, AS_THEY_COME),
    kept("compression.zstd.level", "3", Kind::Int, AS_THEY_COME),
    kept("min.insync.replicas", "1", Kind::Int, ONE_REPLICA),
    kept(
        "unclean.leader.election.enable",
        "false",
        Kind::Boolean,
        ONE_REPLICA,
    ),
    kept(
        "leader.replication.throttled.replicas",
        "",
        Kind::List,
        ONE_REPLICA,
    ),
    kept(
        "follower.replication.throttled.replicas",
        "",
        Kind::List,
        ONE_REPLICA,
    ),
    kept("flush.messages", "1", Kind::Long, FLUSH),
    kept("flush.ms", "0", Kind::Long, FLUSH),
    kept("segment.ms", NO_LIMIT, Kind::Long, BY_SIZE),
    kept("segment.jitter.ms", "0", Kind::Long, BY_SIZE),
    kept("segment.index.bytes", "10485760", Kind::Int, BY_SIZE),
    kept("index.interval.bytes", "65536", Kind::Int, BY_SIZE),
    kept("file.delete.delay.ms", "0", Kind::Long, BY_SIZE),
    kept("preallocate", "false", Kind::Boolean, BY_SIZE),
    kept("min.cleanable.dirty.ratio", "0.5", Kind::Double, COMPACTION),
    kept("max.compaction.lag.ms", NO_LIMIT, Kind::Long, COMPACTION),
    kept(
        "message.timestamp.difference.max.ms",
        NO_LIMIT,
        Kind::Long,
        ANY_TIME,
    ),
    kept(
        "message.timestamp.before.max.ms",
        NO_LIMIT,
        Kind::Long,
        ANY_TIME,
    ),
    kept(
        "message.timestamp.after.max.ms",
        NO_LIMIT,
        Kind::Long,
        ANY_TIME,
    ),
    kept(
        "message.downconversion.enable",
        "false",
        Kind::Boolean,
        ONE_FORMAT,
    ),
    kept(
        "message.format.version",
        "3.0-IV1",
        Kind::String,
        ONE_FORMAT,
    ),
    kept("remote.storage.enable", "false", Kind::Boolean, NOT_TIERED),
    kept(
        "remote.log.copy.disable",
        "false",
        Kind::Boolean,
        NOT_TIERED,
    ),
    kept(
        "remote.log.delete.on.disable",
        "false",
        Kind::Boolean,
        NOT_TIERED,
    ),
    kept("remote.copy.lag.ms", "0", Kind::Long, NOT_TIERED),
    kept("remote.copy.lag.bytes", "-1", Kind::Long, NOT_TIERED),
    kept("local.retention.ms", "-2", Kind::Long, NOT_TIERED),
    kept("local.retention.bytes", "-2", Kind::Long, NOT_TIERED),
    kept(
        "max.decompressed.message.bytes",
        "2147483639",
        Kind::Int,
        OPENED,
    ),
    kept(
        "errors.deadletterqueue.group.enable",
        "false",
        Kind::Boolean,
        NO_SHARE_GROUPS,
    ),
];

const fn kept(
    name: &'static str,
    default: &'static str,
    kind: Kind,
    why: &'static str,
) -> InertConfig {
    InertConfig {
        name,
        default,
        kind,
        why,
    }
}

impl InertConfig {
    /// The setting of this name.
    pub fn find(name: &str) -> Option<&'static Self> {
        INERT_CONFIGS.iter().find(|kept| kept.name == name)
    }

    /// Returns the stored value, if any.
    pub fn get<'a>(&self, options: &'a TopicOptions) -> Option<&'a Arc<str>> {
        options.kept.get(self.name)
    }

    /// Sets the value. `None` means the default, which is not stored.
    pub fn set(&self, options: &mut TopicOptions, value: Option<&str>) -> Result<(), Invalid> {
        match value.filter(|value| *value != self.default) {
            None => drop(options.kept.remove(self.name)),
            Some(value) => {
                self.check(value)?;
                let others = options
                    .kept
                    .iter()
                    .filter(|(name, _)| ***name != *self.name);
                let bytes: usize = others.map(|(name, value)| name.len() + value.len()).sum();
                if bytes + self.name.len() + value.len() > KEPT_BYTES_MAX {
                    let name = self.name;
                    return Err(format!(
                        "with {name}, the settings that have no effect would exceed \
                         {KEPT_BYTES_MAX} bytes"
                    ));
                }
                options.kept.insert(self.name.into(), value.into());
            }
        }
        Ok(())
    }

    /// Appends to a list setting, or subtracts from it.
    pub fn amend(&self, options: &mut TopicOptions, text: &str, add: bool) -> Result<(), Invalid> {
        let present = self.get(options).map_or(self.default, |value| value);
        let value = amended(self.name, self.kind, present, text, add)?;
        self.set(options, Some(&value))
    }

    fn check(&self, value: &str) -> Result<(), Invalid> {
        let plain = |c: char| c.is_ascii_alphanumeric() || "+-._:,*[] ".contains(c);
        let (fits, allowed) = match self.kind {
            Kind::Boolean => (matches!(value, "true" | "false"), "true or false"),
            Kind::Int | Kind::Long => (value.parse::<i64>().is_ok(), "a whole number"),
            Kind::Double => (value.parse::<f64>().is_ok(), "a number"),
            Kind::String | Kind::List => (value.chars().all(plain), "letters and digits"),
        };
        if !fits || value.len() > VALUE_BYTES_MAX {
            let name = self.name;
            let value: String = value.chars().take(VALUE_BYTES_MAX).collect();
            return Err(format!(
                "{name} is {value:?}, but must be {allowed} of at most {VALUE_BYTES_MAX} bytes"
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_set_is_kept_and_what_cannot_be_is_refused() {
        let mut options = TopicOptions::default();
        let segment = InertConfig::find("segment.ms").expect("known");
        segment.set(&mut options, Some("3600000")).expect("kept");
        assert_eq!(segment.get(&options).map(|v| &**v), Some("3600000"));
        let refused = segment.set(&mut options, Some("soon")).unwrap_err();
        assert!(refused.contains("a whole number"), "{refused}");
        segment.set(&mut options, None).expect("the default");
        for kept in INERT_CONFIGS {
            kept.set(&mut options, Some(kept.default)).expect("valid");
        }
        assert_eq!(options, TopicOptions::default(), "defaults take no room");
        let replicas = InertConfig::find("leader.replication.throttled.replicas").expect("known");
        replicas
            .amend(&mut options, "0:1,1:1", true)
            .expect("a list");
        replicas.amend(&mut options, "0:1", false).expect("a list");
        assert_eq!(replicas.get(&options).map(|v| &**v), Some("1:1"));
        let long = "1:1,".repeat(VALUE_BYTES_MAX);
        assert!(
            replicas.amend(&mut options, &long, true).is_err(),
            "too long"
        );
        assert!(segment.amend(&mut options, "1", true).is_err(), "no list");
    }
}
