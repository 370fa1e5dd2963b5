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
use crate::rig::{Client, PATIENCE, Rig, TOPIC, batch, options, values};

const KAFKA_STORAGE_ERROR: i16 = 56;

/// What goes wrong with the disk, if anything does.
type Trouble = Arc<Mutex<Option<io::ErrorKind>>>;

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
    fn until_felt(&self) {
        let state = self.state.lock().expect("no panic");
        let felt = self.changed.wait_while(state, |it| it.1 == 0);
        drop(felt.expect("no panic"));
    }
}

/// The real disk with fault injection. While a fault is set, every write fails.
#[derive(Clone, Default)]
struct Troubled {
    trouble: Trouble,
    pause: Arc<Pause>,
    reads: Arc<Pause>,
}

struct TroubledFile {
    trouble: Trouble,
    pause: Arc<Pause>,
    reads: Arc<Pause>,
    file: Arc<dyn File>,
}

fn check(trouble: &Trouble) -> io::Result<()> {
    match *trouble.lock().expect("no panic") {
        Some(kind) => Err(kind.into()),
        None => Ok(()),
    }
}

impl Troubled {
    fn set(&self, trouble: Option<io::ErrorKind>) {
        *self.trouble.lock().expect("no panic") = trouble;
    }
}

impl Storage for Troubled {
    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        check(&self.trouble)?;
        Disk.create_dir(dir)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        Disk.list(dir)
    }

    fn open(&self, path: &Path, mode: Mode) -> io::Result<Arc<dyn File>> {
        if mode != Mode::Read {
            check(&self.trouble)?;
        }
        Ok(Arc::new(TroubledFile {
            trouble: self.trouble.clone(),
            pause: self.pause.clone(),
            reads: self.reads.clone(),
            file: Disk.open(path, mode)?,
        }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        check(&self.trouble)?;
        Disk.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        check(&self.trouble)?;
        Disk.remove(path)
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        check(&self.trouble)?;
        Disk.remove_dir(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        check(&self.trouble)?;
        Disk.sync_dir(dir)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>> {
        check(&self.trouble)?;
        Disk.lock(path)
    }
}

impl File for TroubledFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.reads.pass();
        self.file.read_at(buf, position)
    }

    fn write_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        check(&self.trouble)?;
        self.file.write_at(parts, position)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        check(&self.trouble)?;
        self.file.set_len(len)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn sync(&self) -> io::Result<()> {
        self.pause.pass();
        check(&self.trouble)?;
        self.file.sync()
    }
}

/// Stores the record `before`, then injects the fault. Returns the disk, the broker and a client.
async fn in_trouble(dir: &tempfile::TempDir, trouble: io::ErrorKind) -> (Troubled, Broker, Client) {
    let disk = Troubled::default();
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
    disk.set(Some(trouble));
    for _ in 0..2 {
        let refused = client.produce(0, batch(&["lost"])).await;
        assert_eq!(refused.error_code, KAFKA_STORAGE_ERROR, "{trouble}");
        assert_eq!(refused.base_offset, -1);
        assert!(refused.error_message.is_some(), "{trouble}");
        let read = client.fetch(0, 0).await;
        assert_eq!(read.error_code, 0, "{trouble}");
        assert_eq!(values(&read), [(0, "before".to_owned())], "{trouble}");
    }
    (disk, broker, client)
}

#[tokio::test]
async fn a_full_disk_refuses_records_serves_readers_and_goes_on_when_there_is_room() {
    let dir = tempfile::tempdir().expect("a folder");
    let (disk, _broker, mut client) = in_trouble(&dir, io::ErrorKind::StorageFull).await;
    disk.set(None);
    let after = client.produce(0, batch(&["after"])).await;
    assert_eq!((after.error_code, after.base_offset), (0, 1));
}

#[tokio::test]
async fn a_disk_that_fails_or_is_read_only_refuses_records_until_the_next_start() {
    for trouble in [io::ErrorKind::ReadOnlyFilesystem, io::ErrorKind::Other] {
        let dir = tempfile::tempdir().expect("a folder");
        let (disk, broker, mut client) = in_trouble(&dir, trouble).await;
        disk.set(None);
        // The disk's contents are now unknown until recovery runs.
        let refused = client.produce(0, batch(&["lost"])).await;
        assert_eq!(refused.error_code, KAFKA_STORAGE_ERROR, "{trouble}");
        assert!(broker.log().writable().is_err(), "{trouble}");
        broker.stop().await;
        let broker = Broker::start(options(&dir)).await.expect("starts again");
        let mut client = Client::connect(broker.local_addr()).await;
        let after = client.produce(0, batch(&["after"])).await;
        assert_eq!(after.error_code, 0, "{trouble}");
        let read = values(&client.fetch(0, 0).await);
        assert_eq!(read.first(), Some(&(0, "before".to_owned())), "{trouble}");
        let last = read.last().map(|(_, value)| value.as_str());
        assert_eq!(last, Some("after"), "{trouble}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_begins_behind_what_is_still_being_committed_when_it_gets_its_share() {
    let dir = tempfile::tempdir().expect("a folder");
    let disk = Troubled::default();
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
    disk.pause.until_felt();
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
async fn nobody_waits_for_somebody_elses_search_by_time() {
    let dir = tempfile::tempdir().expect("a folder");
    let disk = Troubled::default();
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
    disk.reads.until_felt();
    let mut other = Client::connect_from([127, 0, 0, 2], rig.broker.local_addr()).await;
    let goes_on = async {
        other.call(12, &MetadataRequest::default()).await;
        list(&mut other, 7, -1).await.offset
    };
    let end = tokio::time::timeout(PATIENCE / 2, goes_on).await;
    disk.reads.set(false);
    assert_eq!(end, Ok(1));
    assert_eq!(search.await.expect("no panic").offset, 0);
}
