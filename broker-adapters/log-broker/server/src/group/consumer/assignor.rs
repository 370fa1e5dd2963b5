//! Server-side partition assignors.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use super::topics::{Partition, Partitions, Topics};

/// Maximum balancing rounds. One suffices if all members have the same subscription. Any imbalance
/// left after this many is small.
const ROUNDS_MAX: usize = 8;

/// An assignment strategy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Assignor {
    /// Balances partition counts while moving as few partitions as possible.
    #[default]
    Uniform,
    /// Gives each member a contiguous range of each topic, so that one member reads the same
    /// partition number of different topics.
    Range,
}

/// The assignor's view of a member.
#[derive(Clone, Debug)]
pub struct Reader<'a> {
    /// Its subscribed topics.
    pub topics: &'a Arc<BTreeSet<Arc<str>>>,
    /// Its previous target assignment.
    pub had: &'a Partitions,
}

impl Assignor {
    /// All assignors, in order of preference.
    pub const ALL: [Self; 2] = [Self::Uniform, Self::Range];

    /// Kafka's name for the assignor.
    pub fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// Returns the target assignment of each of `readers`. Every partition of a subscribed topic
    /// goes to exactly one.
    pub fn assign(self, topics: &Topics, readers: &[Reader<'_>]) -> Vec<Partitions> {
        match self {
            Self::Uniform => uniform(topics, readers),
            Self::Range => range(topics, readers),
        }
    }
}

fn range(topics: &Topics, readers: &[Reader<'_>]) -> Vec<Partitions> {
    let mut shares = vec![Partitions::new(); readers.len()];
    for class in classes(topics, readers) {
        let members = class.members.len() as u32;
        for (id, partitions) in class.topics {
            let (each, more) = (partitions / members, partitions % members);
            let mut next = 0;
            for (at, &member) in class.members.iter().enumerate() {
                let end = next + each + u32::from((at as u32) < more);
                shares[member].extend((next..end).map(|partition| (id, partition)));
                next = end;
            }
        }
    }
    shares
}

fn uniform(topics: &Topics, readers: &[Reader<'_>]) -> Vec<Partitions> {
    let mut classes = classes(topics, readers);
    // Assign the topics with the fewest subscribers first.
    classes.sort_by_key(|class| class.members.len());
    let mut had: HashMap<Partition, usize> = HashMap::new();
    for (member, reader) in readers.iter().enumerate() {
        for partition in reader.had {
            had.entry(*partition).or_insert(member);
        }
    }
    let mut loads = vec![0; readers.len()];
    let mut balancers: Vec<Balancer> = Vec::new();
    for class in &classes {
        let mut balancer = Balancer::default();
        for partition in class.partitions() {
            let keeper = had.get(&partition).copied();
            match keeper.filter(|member| class.members.binary_search(member).is_ok()) {
                Some(member) => {
                    balancer.held.entry(member).or_default().push(partition);
                    loads[member] += 1;
                }
                None => balancer.free.push(partition),
            }
        }
        balancers.push(balancer);
    }
    for _ in 0..ROUNDS_MAX {
        let moved = classes.iter().zip(&mut balancers);
        let moved: usize = moved.map(|(class, s)| s.settle(class, &mut loads)).sum();
        if moved == 0 {
            break;
        }
    }
    let mut shares = vec![Partitions::new(); readers.len()];
    for (member, held) in balancers.into_iter().flat_map(|balancer| balancer.held) {
        shares[member].extend(held);
    }
    shares
}

/// Topics with the same set of subscribers.
struct Class {
    /// Member indexes, ascending.
    members: Vec<usize>,
    topics: Vec<(uuid::Uuid, u32)>,
}

impl Class {
    fn partitions(&self) -> impl Iterator<Item = Partition> {
        let topics = self.topics.iter();
        topics.flat_map(|&(id, partitions)| (0..partitions).map(move |partition| (id, partition)))
    }
}

/// The assignment of one class while it is being balanced.
#[derive(Default)]
struct Balancer {
    free: Vec<Partition>,
    held: HashMap<usize, Vec<Partition>>,
}

impl Balancer {
    /// Gives unassigned partitions to the least loaded members, then balances. Returns the number
    /// of partitions moved.
    fn settle(&mut self, class: &Class, loads: &mut [usize]) -> usize {
        let mut moved = 0;
        let mut least: BTreeSet<_> = class.members.iter().map(|&m| (loads[m], m)).collect();
        let mut most: BTreeSet<_> = self.held.keys().map(|&m| (loads[m], m)).collect();
        loop {
            let Some(&(lower, taker)) = least.first() else {
                return moved;
            };
            let partition = match self.free.pop() {
                Some(partition) => partition,
                None => {
                    let giver = most.last().filter(|(higher, _)| *higher >= lower + 2);
                    let Some(&(higher, giver)) = giver else {
                        return moved;
                    };
                    let held = self.held.entry(giver).or_default();
                    let Some(partition) = held.pop() else {
                        most.remove(&(higher, giver));
                        continue;
                    };
                    for ranks in [&mut least, &mut most] {
                        ranks.remove(&(higher, giver));
                        ranks.insert((higher - 1, giver));
                    }
                    loads[giver] = higher - 1;
                    partition
                }
            };
            for ranks in [&mut least, &mut most] {
                ranks.remove(&(lower, taker));
                ranks.insert((lower + 1, taker));
            }
            loads[taker] = lower + 1;
            self.held.entry(taker).or_default().push(partition);
            moved += 1;
        }
    }
}

/// Groups topics by their subscribers. Members with equal subscriptions share one `Arc`, so
/// pointers are compared.
fn classes(topics: &Topics, readers: &[Reader<'_>]) -> Vec<Class> {
    let mut subscriptions: BTreeMap<*const BTreeSet<Arc<str>>, Vec<usize>> = BTreeMap::new();
    for (member, reader) in readers.iter().enumerate() {
        let same = subscriptions.entry(Arc::as_ptr(reader.topics));
        same.or_default().push(member);
    }
    // For each topic, the first member of each subscription that contains it. This list identifies
    // the topic's class.
    let mut read_by: BTreeMap<&Arc<str>, Vec<usize>> = BTreeMap::new();
    for members in subscriptions.values() {
        for topic in readers[members[0]].topics.iter() {
            read_by.entry(topic).or_default().push(members[0]);
        }
    }
    let mut classes: BTreeMap<Vec<usize>, Vec<(uuid::Uuid, u32)>> = BTreeMap::new();
    for (name, mut firsts) in read_by {
        if let Some(topic) = topics.get(name) {
            firsts.sort_unstable();
            let same = classes.entry(firsts).or_default();
            same.push((topic.id, topic.partitions));
        }
    }
    let class = |(firsts, topics): (Vec<usize>, _)| {
        let same = |first: &usize| &subscriptions[&Arc::as_ptr(readers[*first].topics)];
        let mut members: Vec<usize> = firsts.iter().flat_map(same).copied().collect();
        members.sort_unstable();
        Class { members, topics }
    };
    classes.into_iter().map(class).collect()
}
