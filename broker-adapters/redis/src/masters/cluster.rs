//! The masters and replicas of a cluster, and their hash slots.

use redis::{Value, cmd, from_redis_value};

use super::{connect, with_port};
use crate::options::Options;

/// One server's view of its cluster.
#[derive(Default)]
pub(super) struct Topology {
    pub shards: Vec<Shard>,
    /// The last slot of each range, with the number of its shard.
    slots: Vec<(u16, usize)>,
}

/// A master and its replicas.
pub(super) struct Shard {
    /// The master's node ID, which is the same in every server's view.
    pub id: String,
    pub master: String,
    pub replicas: Vec<String>,
}

impl Topology {
    /// Asks `seeds` in order. A server that is cut off from the majority has an old view, which is
    /// used only if there is no other.
    pub async fn look_up(options: &Options, seeds: &[String]) -> Result<Self, String> {
        let mut found = Err(String::new());
        for address in seeds {
            match Self::ask(options, address).await {
                Ok((topology, false)) => return Ok(topology),
                Ok((topology, true)) => found = found.or(Ok(topology)),
                Err(error) => found = found.map_err(|_| format!("{address}: {error}")),
            }
        }
        found.map_err(|problem| {
            format!("cannot get the cluster topology from any server: {problem}")
        })
    }

    /// Also returns whether the server reports its cluster as down.
    async fn ask(options: &Options, address: &str) -> Result<(Self, bool), String> {
        let server = connect(options, address).await?;
        let slots = server.ask(cmd("CLUSTER").arg("SLOTS")).await;
        let topology = Self::parse(&slots.map_err(|refused| refused.text())?, address)?;
        let info = server.ask(cmd("CLUSTER").arg("INFO")).await.ok();
        let info = info.and_then(|info| from_redis_value::<String>(info).ok());
        let is_down = info.is_some_and(|info| info.contains("cluster_state:fail"));
        Ok((topology, is_down))
    }

    /// Parses `CLUSTER SLOTS`: each range has its first and last slot, its master and its replicas.
    pub fn parse(response: &Value, asked: &str) -> Result<Self, String> {
        let Value::Array(ranges) = response else {
            return Err(format!("the server is not part of a cluster: {response:?}"));
        };
        let unexpected = || format!("unexpected response {response:?}");
        let (mut shards, mut slots) = (Vec::<Shard>::new(), Vec::new());
        for range in ranges {
            let Some([_, Value::Int(last), master, replicas @ ..]) = range.as_sequence() else {
                return Err(unexpected());
            };
            let (master, id) = node(master, asked).ok_or_else(unexpected)?;
            let known = shards.iter().position(|shard| shard.master == master);
            slots.push((*last as u16, known.unwrap_or(shards.len())));
            if known.is_none() {
                let replicas = replicas.iter().filter_map(|replica| node(replica, asked));
                let replicas = replicas.map(|(address, _)| address).collect();
                shards.push(Shard {
                    id,
                    master,
                    replicas,
                });
            }
        }
        slots.sort_unstable();
        match shards.is_empty() {
            true => Err("no server in the cluster has slots assigned".to_owned()),
            false => Ok(Self { shards, slots }),
        }
    }

    /// The number of the shard that has `stream`; 0 outside a cluster.
    pub fn number_of(&self, stream: &str) -> usize {
        let slot = slot(stream.as_bytes());
        let range = self.slots.partition_point(|(last, _)| *last < slot);
        self.slots.get(range).map_or(0, |(_, shard)| *shard)
    }
}

/// The address and ID of a node.
fn node(node: &Value, asked: &str) -> Option<(String, String)> {
    let [host, Value::Int(port), rest @ ..] = node.as_sequence()? else {
        return None;
    };
    let text = |value: &Value| from_redis_value::<String>(value.clone()).ok();
    // No host, or an empty one, stands for the one that was asked.
    let host = text(host).filter(|host| !host.is_empty());
    let own = asked.rsplit_once(':').map_or(asked, |(host, _)| host);
    let address = with_port(host.as_deref().unwrap_or(own), *port as u16);
    Some((address, rest.first().and_then(text).unwrap_or_default()))
}

/// The hash slot of a key, or of its `{hash tag}` if it has a non-empty one.
fn slot(key: &[u8]) -> u16 {
    const SLOTS: u16 = 16_384;
    let position = |bytes: &[u8], byte| bytes.iter().position(|b| *b == byte);
    let tag = position(key, b'{').and_then(|open| {
        let rest = &key[open + 1..];
        position(rest, b'}')
            .filter(|end| *end > 0)
            .map(|end| &rest[..end])
    });
    crc16(tag.unwrap_or(key)) % SLOTS
}

/// CRC-16/XMODEM.
fn crc16(bytes: &[u8]) -> u16 {
    bytes.iter().fold(0, |crc, byte| {
        (0..8).fold(crc ^ u16::from(*byte) << 8, |crc: u16, _| {
            let carry = crc & 0x8000 != 0;
            (crc << 1) ^ if carry { 0x1021 } else { 0 }
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_those_of_redis() {
        // As `CLUSTER KEYSLOT` says.
        for (key, expected) in [("123456789", 12_739), ("foo", 12_182), ("{foo}.a", 12_182)] {
            assert_eq!(slot(key.as_bytes()), expected, "{key}");
        }
        assert_ne!(slot(b"a{}b"), slot(b""));
    }

    #[test]
    fn a_stream_belongs_to_the_master_of_its_slot() {
        let text = |text: &str| Value::BulkString(text.into());
        let master = |host, port| Value::Array(vec![host, Value::Int(port), text("id")]);
        let stretch =
            |first, last, master| Value::Array(vec![Value::Int(first), Value::Int(last), master]);
        let told = Value::Array(vec![
            stretch(8_000, 16_383, master(Value::Nil, 7_001)),
            stretch(0, 7_999, master(text("b"), 7_002)),
        ]);
        let Topology { shards, slots } = Topology::parse(&told, "a:7001").expect("a cluster");
        let masters: Vec<_> = shards.iter().map(|shard| &shard.master).collect();
        assert_eq!(masters, ["a:7001", "b:7002"]);
        assert_eq!(slots, [(7_999, 1), (16_383, 0)]);
    }
}
