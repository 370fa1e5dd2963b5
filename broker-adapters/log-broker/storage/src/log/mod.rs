//! The handle of one open log.

pub(crate) mod append;
pub(crate) mod find;
pub(crate) mod groups;
mod notes;
pub(crate) mod options;
pub(crate) mod publishers;
mod reads;
pub(crate) mod topics;
mod transactions;
mod turns;
pub(crate) mod watch;

use std::sync::{Arc, Mutex, PoisonError, RwLockReadGuard};
use std::thread::JoinHandle;

use tokio::sync::{Semaphore, mpsc, oneshot};

use crate::base::disk::Disk;
use crate::base::error::{AppendError, CompactError, Context, Damage, OpenError};
use crate::base::layout::Layout;
use crate::base::storage::Storage;
use crate::compact::Compactor;
use crate::limits;
use crate::log::options::LogOptions;
use crate::log::turns::Turns;
use crate::recovery::view::{open_view, open_view_on_full_disk, read_only};
use crate::recovery::{check_format, recover};
use crate::tables::Tables;
use crate::tables::shared::Shared;
use crate::wal::{Entry, Wal, WalFiles};
use crate::writer::deadlines::Deadlines;
use crate::writer::maintenance::{Maintenance, MaintenanceOptions};
use crate::writer::{Request, Writer};

/// The queue counts bytes in units of this, because a semaphore counts to 2³² at most.
const PERMIT_BYTES: usize = 1024;

/// One open log. Share it with [`Arc`]; dropping the last one closes it.
///
/// Everything that reads works on a damaged log and after a disk error too.
pub struct Log {
    shared: Arc<Shared>,
    maintenance: Arc<Maintenance>,
    deadlines: Arc<Deadlines>,
    compactor: Arc<Compactor>,
    files: Arc<WalFiles>,
    requests: Mutex<Option<mpsc::Sender<Request>>>,
    /// Limits the queued bytes.
    room: Arc<Semaphore>,
    /// Admits one large append at a time.
    large: Arc<Semaphore>,
    /// Limits each user's part of the queue.
    turns: Turns,
    /// Serializes the steps of each transactional id, and the publications of each publisher.
    steps: Turns,
    publishers: Turns,
    threads: Mutex<Vec<JoinHandle<()>>>,
    append_bytes_max: usize,
    /// Held while a topic's options are changed.
    pub(crate) altering: tokio::sync::Mutex<()>,
    lock: Mutex<Option<Box<dyn Send + Sync>>>,
}

impl std::fmt::Debug for Log {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let dir = &self.shared.layout.dir;
        f.debug_struct("Log")
            .field("dir", dir)
            .finish_non_exhaustive()
    }
}

impl Log {
    /// Opens the log in a directory of the machine's file system, and creates it if there is none.
    ///
    /// Blocks: about 50 ms for a new log, and after a crash about a second for each GiB of WAL.
    ///
    /// # Errors
    /// [`OpenError`]. A log with damaged records opens, read-only: see [`Log::damage`]. So does one
    /// whose disk is full: see [`Log::writable`].
    pub fn open(options: LogOptions) -> Result<Arc<Self>, OpenError> {
        Self::open_on(Arc::new(Disk), options)
    }

    /// As [`Log::open`], on any storage.
    ///
    /// # Errors
    /// As [`Log::open`].
    pub fn open_on(storage: Arc<dyn Storage>, options: LogOptions) -> Result<Arc<Self>, OpenError> {
        options.check()?;
        let keeping = MaintenanceOptions::of(&options);
        let timeout_max_ms = timeout_max_ms(&options);
        let layout = Layout { dir: options.dir };
        let dir = &layout.dir;
        storage.create_dir(dir).during("create", dir)?;
        check_format(&*storage, &layout)?;
        let lock = storage.lock(&layout.lock()).map_err(|e| {
            if e.kind() == std::io::ErrorKind::WouldBlock {
                return OpenError::Locked { dir: dir.clone() };
            }
            crate::base::error::DiskError::new("lock", &layout.lock(), e).into()
        })?;
        let recovered = match recover(&storage, &layout, options.wal_file_bytes) {
            Err(OpenError::Disk(full)) if full.is_full() => {
                let shared = open_view_on_full_disk(storage, layout, full)?;
                return Self::start(Arc::new(shared), keeping, timeout_max_ms, Some(lock));
            }
            recovered => recovered?,
        };
        match &recovered.damage {
            Some(damage) => {
                tracing::error!(
                    %damage,
                    dir = %dir.display(),
                    "the log is corrupt and rejects writes. Hint: run `outbox log repair`, or \
                     restore a backup"
                );
            }
            None => tracing::info!(
                dir = %dir.display(),
                frames_replayed = recovered.frames,
                generation = recovered.identity.generation,
                "the log is open"
            ),
        }
        let storage = match recovered.damage {
            None => storage,
            Some(_) => read_only(storage),
        };
        let shared = Shared::new(
            storage,
            layout,
            recovered.identity,
            recovered.tables,
            recovered.damage,
        );
        Self::start(Arc::new(shared), keeping, timeout_max_ms, Some(lock))
    }

    /// Opens a read-only snapshot of the log in `dir`, even if another process has it open. Later
    /// appends are not visible. Nothing is written, and appends are rejected.
    ///
    /// After a power loss, open the log normally first. The last acknowledged records may be only
    /// in the WAL, and reading them from a view fails.
    ///
    /// # Errors
    /// As [`Log::open`].
    pub fn view(dir: impl Into<std::path::PathBuf>) -> Result<Arc<Self>, OpenError> {
        Self::view_on(Arc::new(Disk), dir)
    }

    /// As [`Log::view`], on any storage.
    ///
    /// # Errors
    /// As [`Log::view`].
    pub fn view_on(
        storage: Arc<dyn Storage>,
        dir: impl Into<std::path::PathBuf>,
    ) -> Result<Arc<Self>, OpenError> {
        let layout = Layout { dir: dir.into() };
        let options = LogOptions::new(&layout.dir);
        let (keeping, timeout_max_ms) =
            (MaintenanceOptions::of(&options), timeout_max_ms(&options));
        let shared = open_view(storage, layout)?;
        Self::start(Arc::new(shared), keeping, timeout_max_ms, None)
    }

    fn start(
        shared: Arc<Shared>,
        keeping: MaintenanceOptions,
        timeout_max_ms: u32,
        lock: Option<Box<dyn Send + Sync>>,
    ) -> Result<Arc<Self>, OpenError> {
        // A log without the lock is a read-only view.
        let writable = lock.is_some() && shared.check_writable().is_ok();
        let (sender, receiver) = mpsc::channel(limits::QUEUE_REQUESTS_MAX);
        let identity = shared.identity;
        let files = Arc::new(WalFiles::new(
            shared.storage.clone(),
            shared.layout.clone(),
            identity.wal_file_bytes,
        ));
        let position = shared.tables().position;
        let maintenance = Arc::new(Maintenance::new(
            shared.clone(),
            files.clone(),
            keeping,
            sender.downgrade(),
            position,
        ));
        let deadlines = Arc::new(Deadlines::new(shared.clone(), sender.downgrade()));
        let compactor = Arc::new(Compactor::new(
            shared.clone(),
            sender.downgrade(),
            keeping.interval,
        ));
        let wal = Wal::new(files.clone(), identity.seed, identity.generation, position);
        let log = Self {
            append_bytes_max: wal.body_max().min(limits::APPEND_BYTES_MAX),
            shared: shared.clone(),
            maintenance: maintenance.clone(),
            deadlines: deadlines.clone(),
            compactor: compactor.clone(),
            files: files.clone(),
            requests: Mutex::new(None),
            room: Arc::new(Semaphore::new(limits::QUEUE_BYTES_MAX / PERMIT_BYTES)),
            large: Arc::new(Semaphore::new(1)),
            turns: Turns::new(limits::QUEUE_FILES_OF_USER_MAX),
            steps: Turns::new(1),
            publishers: Turns::new(1),
            threads: Mutex::default(),
            altering: tokio::sync::Mutex::default(),
            lock: Mutex::new(lock),
        };
        if writable {
            // Every old WAL file is below the new checkpoint.
            files.release_below(position)?;
            files.want(position / identity.wal_file_bytes);
            let storage = &shared.storage;
            let (files_max, waiting_files_max) =
                (storage.open_files_max(), storage.waiting_files_max());
            let writer = Writer {
                shared,
                wal,
                maintenance: maintenance.clone(),
                deadlines: deadlines.clone(),
                wall_ms: crate::wall_ms,
                timeout_max_ms,
                opened_ms: crate::wall_ms(),
                producers_since: 0,
                requests: receiver,
                dirty_files: 0,
                files_max,
                waiting_files_max,
            };
            log.spawn("log-writer", move || writer.run())?;
            log.spawn("log-keeper", move || at_low_priority(|| maintenance.run()))?;
            log.spawn("log-deadlines", move || deadlines.run())?;
            log.spawn("log-wal", move || files.run())?;
            log.spawn("log-compactor", move || at_low_priority(|| compactor.run()))?;
            *lock_of(&log.requests) = Some(sender);
        }
        Ok(Arc::new(log))
    }

    fn spawn(&self, name: &str, body: impl FnOnce() + Send + 'static) -> Result<(), OpenError> {
        let thread = std::thread::Builder::new().name(name.to_owned());
        let handle = thread.spawn(body);
        let dir = &self.shared.layout.dir;
        lock_of(&self.threads).push(handle.during("start a thread for", dir)?);
        Ok(())
    }

    pub(crate) fn tables(&self) -> RwLockReadGuard<'_, Tables> {
        self.shared.tables()
    }

    pub(crate) fn check_writable(&self) -> Result<(), AppendError> {
        self.shared.check_writable()
    }

    pub(crate) async fn send(&self, request: Request) -> Result<(), AppendError> {
        let requests = lock_of(&self.requests).clone();
        let requests = requests.ok_or(AppendError::Closed)?;
        let sent = requests.send(request).await;
        sent.map_err(|_| AppendError::Closed)
    }

    pub(crate) fn maintenance(&self) -> &Maintenance {
        &self.maintenance
    }

    /// Makes changes durable, all or none.
    pub(crate) async fn change(&self, entries: Vec<Entry>) -> Result<(), AppendError> {
        self.shared.check_writable()?;
        let (reply, answer) = oneshot::channel();
        self.send(Request::entries(entries, reply)).await?;
        answer.await.unwrap_or(Err(AppendError::Closed))
    }

    /// The log's unique id, generated when it is created.
    pub fn id(&self) -> uuid::Uuid {
        self.shared.identity.log_id
    }

    /// Files that it holds open at most, for appends and for the next checkpoint, as long as the
    /// disk keeps up. A server must reserve this many descriptors.
    pub fn open_files_max(&self) -> usize {
        let storage = &self.shared.storage;
        storage.open_files_max() + storage.waiting_files_max() + limits::OPEN_OTHERS
    }

    /// Checks that the log is neither corrupt nor stopped after a disk error.
    ///
    /// # Errors
    /// The reason why appends are rejected.
    pub fn writable(&self) -> Result<(), AppendError> {
        self.shared.check_writable()
    }

    /// Like [`Log::writable`], but also fails if the disk was full within the last minute and no
    /// append has succeeded since.
    ///
    /// # Errors
    /// The reason why appends are rejected.
    pub fn accepting(&self) -> Result<(), AppendError> {
        self.shared.check_accepting()
    }

    /// What was found damaged when the log was opened. Then it is read-only.
    pub fn damage(&self) -> Option<&Damage> {
        self.shared.damage.as_ref()
    }

    /// Most bytes of one append.
    pub fn append_bytes_max(&self) -> usize {
        // A frame also holds its entries.
        self.append_bytes_max
    }

    /// Makes a checkpoint now. Blocks, so not to be called from async code.
    ///
    /// # Errors
    /// As [`Log::append`].
    pub fn checkpoint(&self) -> Result<(), AppendError> {
        self.maintenance.checkpoint()
    }

    /// Applies retention as of `now_ms`; returns how many segments were removed. Blocks, so not to
    /// be called from async code.
    ///
    /// # Errors
    /// As [`Log::append`].
    pub fn retain(&self, now_ms: i64) -> Result<usize, AppendError> {
        self.maintenance.retain(now_ms)
    }

    /// Compacts every partition that is due at `now_ms`, as the background thread does, and returns
    /// the bytes freed. Blocks, so do not call it from async code.
    ///
    /// # Errors
    /// [`CompactError`]: of the first partition that could not be compacted. The others were.
    pub fn compact(&self, now_ms: i64) -> Result<u64, CompactError> {
        self.compactor.compact(now_ms)
    }

    /// Finishes the queued requests, writes a checkpoint and unlocks the directory. Blocks. Reads
    /// still work, and later appends are rejected.
    pub fn close(&self) {
        self.compactor.close();
        self.maintenance.hurry();
        drop(lock_of(&self.requests).take());
        let threads = std::mem::take(&mut *lock_of(&self.threads));
        // Join the writer first: it drains its queue, and may need the other threads for that.
        for (n, thread) in threads.into_iter().enumerate() {
            if thread.join().is_err() {
                tracing::error!("a broker log thread panicked");
            }
            if n == 0 {
                if let Err(error) = self.maintenance.checkpoint() {
                    tracing::warn!(
                        %error,
                        "the checkpoint at shutdown failed; the next start replays the WAL"
                    );
                }
                self.maintenance.close();
                self.deadlines.close();
                self.files.close();
            }
        }
        drop(lock_of(&self.lock).take());
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        self.close();
    }
}

fn timeout_max_ms(options: &LogOptions) -> u32 {
    let ms = options.transaction_timeout_max.as_millis();
    ms.try_into().unwrap_or(u32::MAX)
}

fn lock_of<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs `work` on this thread at a lower CPU priority. Threads that it starts inherit the priority.
fn at_low_priority(work: impl FnOnce()) {
    // On other systems `nice` affects the whole process. Without it, appends only wait longer on a
    // busy machine.
    #[cfg(target_os = "linux")]
    let _ = rustix::process::nice(crate::limits::HOUSE_KEEPING_NICE);
    work();
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn house_keeping_gives_way_and_nothing_else_does() {
        let nice = || rustix::process::getpriority_process(None).expect("it has one");
        let usual = nice();
        let nicer = (usual + crate::limits::HOUSE_KEEPING_NICE).min(19);
        let maintenance = std::thread::spawn(move || at_low_priority(|| assert_eq!(nice(), nicer)));
        maintenance.join().expect("it gives way");
        assert_eq!(nice(), usual);
    }
}
