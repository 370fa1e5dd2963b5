//! Who reads which partitions.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use super::topics::{Partition, Partitions, Topics};

/// Rounds of evening out. One is enough where all read the same topics; what is uneven after so many is a little uneven.
const ROUNDS_MAX: usize = 8;

/// How partitions are shared out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Assignor {
    /// As many for each as can be, and as few changes.
    #[default]
    Uniform,
    /// Of each topic a stretch for each, so that partitions of the same number in different topics are read by the same
    /// member.
    Range,
}

/// A member, for those who share out.
#[derive(Clone, Debug)]
pub struct Reader<'a> {
    /// The topics that it reads.
    pub topics: &'a Arc<BTreeSet<Arc<str>>>,
    /// What it was to have until now.
    pub had: &'a Partitions,
}

impl Assignor {
    /// All of them, best first.
    pub const ALL: [Self; 2] = [Self::Uniform, Self::Range];

    /// What Kafka calls it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// What each of `readers` is to have: every partition of a topic that anybody reads has one reader.
    pub fn share_out(self, topics: &Topics, readers: &[Reader<'_>]) -> Vec<Partitions> {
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
    // Those that few can read are given out first.
    classes.sort_by_key(|class| class.members.len());
    let mut had: HashMap<Partition, usize> = HashMap::new();
    for (member, reader) in readers.iter().enumerate() {
        for partition in reader.had {
            had.entry(*partition).or_insert(member);
        }
    }
    let mut loads = vec![0; readers.len()];
    let mut scales: Vec<Scale> = Vec::new();
    for class in &classes {
        let mut scale = Scale::default();
        for partition in class.partitions() {
            let keeper = had.get(&partition).copied();
            match keeper.filter(|member| class.members.binary_search(member).is_ok()) {
                Some(member) => {
                    scale.held.entry(member).or_default().push(partition);
                    loads[member] += 1;
                }
                None => scale.free.push(partition),
            }
        }
        scales.push(scale);
    }
    for _ in 0..ROUNDS_MAX {
        let moved = classes.iter().zip(&mut scales);
        let moved: usize = moved.map(|(class, s)| s.settle(class, &mut loads)).sum();
        if moved == 0 {
            break;
        }
    }
    let mut shares = vec![Partitions::new(); readers.len()];
    for (member, held) in scales.into_iter().flat_map(|scale| scale.held) {
        shares[member].extend(held);
    }
    shares
}

/// Topics that are read by the same members.
struct Class {
    /// By rising number.
    members: Vec<usize>,
    topics: Vec<(uuid::Uuid, u32)>,
}

impl Class {
    fn partitions(&self) -> impl Iterator<Item = Partition> {
        let topics = self.topics.iter();
        topics.flat_map(|&(id, partitions)| (0..partitions).map(move |partition| (id, partition)))
    }
}

/// Who has what of a class.
#[derive(Default)]
struct Scale {
    free: Vec<Partition>,
    held: HashMap<usize, Vec<Partition>>,
}

impl Scale {
    /// Gives what is free to those who have least in all, then evens out. Answers how many partitions went to somebody else.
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

/// What is read by the same members belongs together. Members that read the same share what says so.
fn classes(topics: &Topics, readers: &[Reader<'_>]) -> Vec<Class> {
    let mut subscriptions: BTreeMap<*const BTreeSet<Arc<str>>, Vec<usize>> = BTreeMap::new();
    for (member, reader) in readers.iter().enumerate() {
        let same = subscriptions.entry(Arc::as_ptr(reader.topics));
        same.or_default().push(member);
    }
    // Of each topic the first members of its subscriptions, by which its class is known.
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
