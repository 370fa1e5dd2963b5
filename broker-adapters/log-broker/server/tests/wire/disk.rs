//! What clients see when the disk is full, failing, read-only or slow.

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use outbox_broker::Broker;
use outbox_log_broker::{Disk, File, Log, LogOptions, Mode, Storage, TopicOptions};
use proto_kafka::messages::leave_group_request::MemberIdentity;
use proto_kafka::messages::{LeaveGroupRequest, MetadataRequest, OffsetCommitRequest};

use crate::groups::offsets::{commit_request, committed};
use crate::groups::rig::{LEAVE, Member, group, hasty, text};
use crate::offsets::list;
use crate::rig::{Client, Rig, TIMEOUT, TOPIC, batch, options, values};

const KAFKA_STORAGE_ERROR: i16 = 56;

/// What goes wrong with the disk, if anything does.
type Fault = Arc<Mutex<Option<io::ErrorKind>>>;

/// Long enough for a response that is not blocked.
const A_LITTLE: Duration = Duration::from_millis(300);

/// Blocks syncs or reads.
#[derive(Default)]
struct Pause {
    /// Whether the pause is on, and the number of blocked calls.
    state: Mutex<(bool, usize)>,
    changed: Condvar,
}

impl Pause {
    fn set(&self, paused: bool) {
        self.state.lock().expect("no panic").0 = paused;
        self.changed.notify_all();
    }

    /// Waits while it is set.
    fn pass(&self) {
        let mut state = self.state.lock().expect("no panic");
        state.1 += 1;
        self.changed.notify_all();
        let mut state = self.changed.wait_while(state, |it| it.0).expect("no panic");
        state.1 -= 1;
    }

    /// Waits until a call is blocked.
    fn until_blocked(&self) {
        let state = self.state.lock().expect("no panic");
        let felt = self.changed.wait_while(state, |it| it.1 == 0);
        drop(felt.expect("no panic"));
    }
}

/// The real disk with fault injection. While a fault is set, every write fails.
#[derive(Clone, Default)]
struct FaultyDisk {
    fault: Fault,
    pause: Arc<Pause>,
    reads: Arc<Pause>,
}

struct FaultyFile {
    fault: Fault,
    pause: Arc<Pause>,
    reads: Arc<Pause>,
    file: Arc<dyn File>,
}

fn check(fault: &Fault) -> io::Result<()> {
    match *fault.lock().expect("no panic") {
        Some(kind) => Err(kind.into()),
        None => Ok(()),
    }
}

impl FaultyDisk {
    fn set(&self, fault: Option<io::ErrorKind>) {
        *self.fault.lock().expect("no panic") = fault;
    }
}

impl Storage for FaultyDisk {
    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        check(&self.fault)?;
        Disk.create_dir(dir)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        Disk.list(dir)
    }

    fn open(&self, path: &Path, mode: Mode) -> io::Result<Arc<dyn File>> {
        if mode != Mode::Read {
            check(&self.fault)?;
        }
        Ok(Arc::new(FaultyFile {
            fault: self.fault.clone(),
            pause: self.pause.clone(),
            reads: self.reads.clone(),
            file: Disk.open(path, mode)?,
        }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        check(&self.fault)?;
        Disk.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        check(&self.fault)?;
        Disk.remove(path)
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        check(&self.fault)?;
        Disk.remove_dir(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        check(&self.fault)?;
        Disk.sync_dir(dir)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>> {
        check(&self.fault)?;
        Disk.lock(path)
    }
}

impl File for FaultyFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.reads.pass();
        self.file.read_at(buf, position)
    }

    fn write_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        check(&self.fault)?;
        self.file.write_at(parts, position)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        check(&self.fault)?;
        self.file.set_len(len)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn sync(&self) -> io::Result<()> {
        self.pause.pass();
        check(&self.fault)?;
        self.file.sync()
    }
}

/// Stores the record `before`, then injects the fault. Returns the disk, the broker and a client.
async fn with_fault(dir: &tempfile::TempDir, fault: io::ErrorKind) -> (FaultyDisk, Broker, Client) {
    let disk = FaultyDisk::default();
    let log_options = LogOptions::new(dir.path().join("log"));
    let log = Log::open_on(Arc::new(disk.clone()), log_options).expect("opens");
    let one = TopicOptions {
        partitions: 1,
        ..TopicOptions::default()
    };
    log.create_topic(TOPIC, one).await.expect("a topic");
    let broker = Broker::start_on(log, options(dir)).await.expect("a broker");
    let mut client = Client::connect(broker.local_addr()).await;
    let before = client.produce(0, batch(&["before"])).await;
    assert_eq!((before.error_code, before.base_offset), (0, 0));
    disk.set(Some(fault));
    for _ in 0..2 {
        let refused = client.produce(0, batch(&["lost"])).await;
        assert_eq!(refused.error_code, KAFKA_STORAGE_ERROR, "{fault}");
        assert_eq!(refused.base_offset, -1);
        assert!(refused.error_message.is_some(), "{fault}");
        let read = client.fetch(0, 0).await;
        assert_eq!(read.error_code, 0, "{fault}");
        assert_eq!(values(&read), [(0, "before".to_owned())], "{fault}");
    }
    (disk, broker, client)
}

#[tokio::test]
async fn a_full_disk_rejects_writes_serves_reads_and_recovers() {
    let dir = tempfile::tempdir().expect("a folder");
    let (disk, _broker, mut client) = with_fault(&dir, io::ErrorKind::StorageFull).await;
    disk.set(None);
    let after = client.produce(0, batch(&["after"])).await;
    assert_eq!((after.error_code, after.base_offset), (0, 1));
}

#[tokio::test]
async fn a_disk_that_fails_or_is_read_only_refuses_records_until_the_next_start() {
    for fault in [io::ErrorKind::ReadOnlyFilesystem, io::ErrorKind::Other] {
        let dir = tempfile::tempdir().expect("a folder");
        let (disk, broker, mut client) = with_fault(&dir, fault).await;
        disk.set(None);
        // The disk's contents are now unknown until recovery runs.
        let refused = client.produce(0, batch(&["lost"])).await;
        assert_eq!(refused.error_code, KAFKA_STORAGE_ERROR, "{fault}");
        assert!(broker.log().writable().is_err(), "{fault}");
        broker.stop().await;
        let broker = Broker::start(options(&dir)).await.expect("starts again");
        let mut client = Client::connect(broker.local_addr()).await;
        let after = client.produce(0, batch(&["after"])).await;
        assert_eq!(after.error_code, 0, "{fault}");
        let read = values(&client.fetch(0, 0).await);
        assert_eq!(read.first(), Some(&(0, "before".to_owned())), "{fault}");
        let last = read.last().map(|(_, value)| value.as_str());
        assert_eq!(last, Some("after"), "{fault}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_begins_behind_what_is_still_being_committed_when_it_gets_its_share() {
    let dir = tempfile::tempdir().expect("a folder");
    let disk = FaultyDisk::default();
    let log_options = LogOptions::new(dir.path().join("log"));
    let log = Log::open_on(Arc::new(disk.clone()), log_options).expect("opens");
    let mut options = options(&dir);
    hasty(&mut options);
    let broker = Broker::start_on(log, options).await.expect("a broker");
    let rig = Rig { broker, dir };
    rig.create_topic(TOPIC, 2).await;

    let mut first = Member::alone(&rig).await;
    disk.pause.set(true);
    let mut request = commit_request(&[(0, 9, "")]);
    request.member_id = text(&first.id);
    request.generation_id_or_member_epoch = first.generation;
    let commit = first.client.send(8, &request).await;
    disk.pause.until_blocked();
    let leaves = MemberIdentity::default().with_member_id(text(&first.id));
    let leave = LeaveGroupRequest::default()
        .with_group_id(group())
        .with_members(vec![leaves]);
    let left = rig.connect().await.call(LEAVE, &leave).await;
    assert_eq!(left.members[0].error_code, 0);

    let mut second = tokio::spawn(async move {
        let mut second = Member::alone(&rig).await;
        (committed(&mut second.client, 0).await, rig)
    });
    // The new member must not get its assignment, and so the offsets, before the commit is durable.
    let early = tokio::time::timeout(A_LITTLE, &mut second).await;
    disk.pause.set(false);
    assert!(early.is_err(), "a share while a commit was on its way");
    let (found, _rig) = second.await.expect("no panic");
    assert_eq!(found, 9);
    let stored = first.client.receive::<OffsetCommitRequest>(8, commit).await;
    assert_eq!(stored.topics[0].partitions[0].error_code, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_timestamp_lookup_does_not_block_other_clients() {
    let dir = tempfile::tempdir().expect("a folder");
    let disk = FaultyDisk::default();
    let log_options = LogOptions::new(dir.path().join("log"));
    let log = Log::open_on(Arc::new(disk.clone()), log_options).expect("opens");
    let broker = Broker::start_on(log, options(&dir))
        .await
        .expect("a broker");
    let rig = Rig { broker, dir };
    rig.create_topic(TOPIC, 1).await;
    let mut searching = rig.connect().await;
    searching.produce(0, batch(&["x"])).await;
    disk.reads.set(true);
    let search = tokio::spawn(async move { list(&mut searching, 7, 0).await });
    disk.reads.until_blocked();
    let mut other = Client::connect_from([127, 0, 0, 2], rig.broker.local_addr()).await;
    let goes_on = async {
        other.call(12, &MetadataRequest::default()).await;
        list(&mut other, 7, -1).await.offset
    };
    let end = tokio::time::timeout(TIMEOUT / 2, goes_on).await;
    disk.reads.set(false);
    assert_eq!(end, Ok(1));
    assert_eq!(search.await.expect("no panic").offset, 0);
}
