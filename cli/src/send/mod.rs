//! `outbox send`: enqueues the records of a JSON or CSV file in batches.
//!
//! The file's position moves in the same transaction as each batch. After a kill or a repair, the
//! same command skips what is already enqueued. A reader thread parses up to two batches ahead.

mod batches;
mod event;
mod legacy;
mod position;
mod report;
mod routes;

use std::io;
use std::path::{Path, PathBuf};
use std::time::Instant;

use indicatif::ProgressBar;
use outbox_core::Admin;
use outbox_core::limits::{PAYLOAD_BYTES_CEILING, PAYLOAD_BYTES_MAX};
use tokio::sync::mpsc;

pub use self::report::store_name;
use crate::args;
use crate::config::Settings;
use crate::exit::{Exit, Problem};
use crate::input::{self, Charset, InputError, Text};
use crate::output::{Output, Unit};
use crate::store::{IfMissing, backend};
use batches::{Batch, Batches, Entry};
use event::Mapping;
use position::{Progress, Source};
use report::Report;
use routes::Routes;

/// Batches parsed ahead of the store.
const BATCHES_AHEAD: usize = 2;

type Read = Result<Batch, InputError>;

/// Runs the command.
pub async fn run(args: &args::Send, settings: &Settings, output: Output) -> Result<Exit, Problem> {
    let (args, store) = (&with_store_name(args, settings)?, &settings.store);
    let shown = args.file.display().to_string();
    let unreadable = |error| Problem::new(Exit::Input, format!("read {shown}: {error}"));
    let (path, len) = regular_file(&args.file).map_err(unreadable)?.unzip();
    let stream = input::open(&args.file).map_err(unreadable)?;
    let backend = backend(store)?;
    let admin = match args.dry_run {
        false => Some(backend.open(IfMissing::Create).await?.admin),
        true if backend.awaits_creation() => None,
        true => Some(backend.open(IfMissing::Fail).await?.admin),
    };
    let admin = admin.as_deref();
    let payload_max = match admin {
        // A role from before the limit cannot read it.
        Some(admin) => admin.payload_limit().await.unwrap_or(PAYLOAD_BYTES_MAX),
        None => PAYLOAD_BYTES_MAX,
    };
    let target = Mapping::new(args, payload_max).target();
    let mut import = Import {
        args,
        admin,
        source: Source {
            shown: &shown,
            path: path.as_deref(),
            charset: args.encoding.unwrap_or(Charset::Unicode),
            target: &target,
        },
        progress: None,
        routes: match admin {
            Some(admin) => Routes::read(admin).await?,
            None => Routes::default(),
        },
        report: Report {
            file: shown.clone(),
            store: store_name(store),
            dry_run: args.dry_run,
            ..Report::default()
        },
    };
    let started = Instant::now();
    let (sender, batches) = mpsc::channel(BATCHES_AHEAD);
    let stream = Box::new(Complete {
        stream,
        left: len.unwrap_or(0),
    });
    // Reading a pipe blocks, and must not delay a signal.
    let owned = args.clone();
    std::thread::spawn(move || read(stream, &owned, payload_max, &sender));
    let bar = output.progress(len.unwrap_or(0), "send", Unit::Bytes);
    let ended = import.all(batches, &bar, output).await;
    bar.finish_and_clear();
    ended?;
    let mut report = import.report;
    report.seconds = started.elapsed().as_secs_f64();
    report.uncovered = import.routes.uncovered;
    output.emit(&report, report::human)?;
    Ok(match report.interrupted {
        true => Exit::Interrupted,
        false => Exit::Ok,
    })
}

fn with_store_name(args: &args::Send, settings: &Settings) -> Result<args::Send, Problem> {
    if args.id_scope == Some(args::IdScope::Store) && settings.store_name.is_none() {
        let text = "derive IDs with --id-scope store: the store has no name. Hint: pass the name \
                    of a configured store as --store, or set store.name";
        return Err(Problem::new(Exit::Config, text));
    }
    Ok(args::Send {
        store_name: settings.store_name.clone(),
        ..args.clone()
    })
}

/// Returns the canonical path and the size of a regular file, or `None` for a pipe.
fn regular_file(path: &Path) -> io::Result<Option<(PathBuf, u64)>> {
    if path.as_os_str() == "-" {
        return Ok(None);
    }
    let metadata = path.metadata()?;
    let file = || Ok((path.canonicalize()?, metadata.len()));
    metadata.is_file().then(file).transpose()
}

/// Fails if a file ends before the size that it had when it was opened.
struct Complete {
    stream: Box<dyn io::Read + Send>,
    left: u64,
}

impl io::Read for Complete {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.stream.read(buffer)?;
        if length == 0 && self.left > 0 {
            let text = format!("the file shrank by {} bytes while it was read", self.left);
            return Err(io::Error::other(text));
        }
        self.left = self.left.saturating_sub(length as u64);
        Ok(length)
    }
}

/// Sends batches until the end of the input, an error, or the receiver is gone.
fn read(
    stream: Box<dyn io::Read + Send>,
    args: &args::Send,
    payload_max: usize,
    sender: &mpsc::Sender<Read>,
) {
    let text = Text::new(stream, args.encoding.unwrap_or(Charset::Unicode));
    let mut batches = text.and_then(|text| Batches::new(text.with_payload_max(payload_max), args));
    loop {
        let batch = batches
            .as_mut()
            .map_err(|error| error.clone())
            .and_then(Batches::batch);
        let is_last = !matches!(batch, Ok(Batch::Entries(_)));
        if sender.blocking_send(batch).is_err() || is_last {
            return;
        }
    }
}

/// Returns the fingerprints of the records of a file, up to the first unreadable one.
fn fingerprints(path: &Path, args: &args::Send) -> impl Iterator<Item = u64> + use<> {
    let open = || {
        let text = Text::new(
            input::open(path)?,
            args.encoding.unwrap_or(Charset::Unicode),
        )?;
        // An earlier run may have had any limit.
        Batches::new(text.with_payload_max(PAYLOAD_BYTES_CEILING), args)
    };
    let mut batches = open().ok();
    let entries = std::iter::from_fn(move || match batches.as_mut()?.batch() {
        Ok(Batch::Entries(entries)) => Some(entries),
        _ => None,
    });
    entries.flatten().map(|entry| entry.fingerprint)
}

/// One run of the command.
struct Import<'a> {
    args: &'a args::Send,
    /// `None` in a dry run on a store that does not exist yet.
    admin: Option<&'a dyn Admin>,
    source: Source<'a>,
    /// `None` until the first record is read.
    progress: Option<Progress<'a>>,
    routes: Routes,
    report: Report,
}

impl<'a> Import<'a> {
    async fn all(
        &mut self,
        mut batches: mpsc::Receiver<Read>,
        bar: &ProgressBar,
        output: Output,
    ) -> Result<(), Problem> {
        let shutdown = crate::signals::shutdown(output)?;
        let invalid = loop {
            // Both arms are cancel-safe, and a batch that was received is always imported.
            let next = tokio::select! {
                biased;
                () = shutdown.cancelled() => {
                    self.report.interrupted = true;
                    return Ok(());
                }
                next = batches.recv() => next,
            };
            match next.unwrap_or_else(|| Err(InputError::new("the reader thread failed"))) {
                Ok(Batch::Entries(entries)) => match self.batch(entries).await? {
                    None => bar.set_position(self.report.position),
                    Some(error) => break error,
                },
                Ok(Batch::End(offset)) => return self.finish(offset).await,
                Err(error) => break error,
            }
        };
        self.mark(true).await;
        Err(self.stopped(invalid))
    }

    /// Enqueues the new records of a batch. Returns the error of the first invalid one.
    async fn batch(&mut self, entries: Vec<Entry>) -> Result<Option<InputError>, Problem> {
        let writer = self.writer();
        let progress = match &mut self.progress {
            Some(progress) => progress,
            unknown => {
                let progress = unknown.insert(Progress::new(self.source, entries[0].fingerprint));
                if let Some(admin) = self.admin {
                    let reread = |path: &Path| fingerprints(path, self.args);
                    progress.load(admin, self.args.restart, reread).await?;
                }
                progress
            }
        };
        let report = &mut self.report;
        let (mut messages, mut invalid) = (Vec::new(), None);
        for entry in entries {
            match entry.message {
                _ if progress.skips() => {
                    report.skipped += 1;
                    report.resumed_at_byte = entry.end;
                }
                Ok(message) => messages.push(message),
                Err(error) => {
                    invalid = Some(error);
                    break;
                }
            }
            progress.advance(entry.fingerprint)?;
            report.position = entry.end;
        }
        match writer {
            // With --restart, an invalid first record must not erase the stored position.
            Some(_) if messages.is_empty() && report.skipped == 0 => {}
            Some(admin) => progress.commit(admin, &messages).await?,
            None if report.example.is_none() => report.example = messages.first().map(Into::into),
            None => {}
        }
        report.enqueued += messages.len() as u64;
        self.routes.sent(&messages);
        Ok(invalid)
    }

    async fn finish(&mut self, offset: u64) -> Result<(), Problem> {
        match &self.progress {
            Some(progress) if progress.skips() => return Err(progress.changed()),
            Some(_) => self.mark(false).await,
            None => tracing::warn!("{} has no records", self.source.shown),
        }
        self.report.position = offset;
        if self.report.skipped > 0 && self.report.enqueued == 0 {
            self.report.resumed_at_byte = offset;
        }
        Ok(())
    }

    /// Returns the store, unless this is a dry run.
    fn writer(&self) -> Option<&'a dyn Admin> {
        self.admin.filter(|_| !self.args.dry_run)
    }

    /// Records how the run ended. A failure only logs, because the messages are committed.
    async fn mark(&self, stopped: bool) {
        if let (Some(admin), Some(progress)) = (self.writer(), &self.progress)
            && let Err(problem) = progress.mark(admin, stopped).await
        {
            tracing::warn!("failed to record how the import ended: {}", problem.text);
        }
    }

    fn stopped(&self, mut error: InputError) -> Problem {
        let Report {
            enqueued,
            skipped,
            store,
            ..
        } = &self.report;
        error.problem += &match (self.args.dry_run, enqueued + skipped) {
            (true, _) => ". This was a dry run: nothing was enqueued".to_owned(),
            (false, 0) => ". Nothing was enqueued".to_owned(),
            (false, _) if self.source.path.is_none() => format!(
                ". The records before it are enqueued in {store} ({enqueued} messages by this \
                 run). A pipe is never resumed, so the next run must start with this record"
            ),
            (false, _) => format!(
                ". The records before it are enqueued in {store} ({enqueued} messages by this run)"
            ),
        };
        Problem::new(Exit::Input, format!("send {}: {error}", self.source.shown))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[test]
    fn the_end_of_the_input_is_said_in_words() {
        let cli = args::Cli::parse_from(["outbox", "send", "--file", "-", "--topic", "t"]);
        let args::Command::Send(args) = cli.command else {
            unreachable!()
        };
        let (sender, mut received) = mpsc::channel(BATCHES_AHEAD);
        read(
            Box::new(&b"{\"a\":1}\n"[..]),
            &args,
            PAYLOAD_BYTES_MAX,
            &sender,
        );
        assert!(matches!(received.try_recv(), Ok(Ok(Batch::Entries(all))) if all[0].end == 8));
        assert!(matches!(received.try_recv(), Ok(Ok(Batch::End(8)))));
    }
}
