//! One run: a database of its own, an `outbox relay` process behind a meter, and its sink.

use std::collections::{HashMap, HashSet};
use std::fmt::Write;
use std::fs::File;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use futures_util::future::try_join_all;
use outbox_core::{Admin, Message};
use outbox_postgres::{Outbox, PostgresOptions, PostgresStore};
use outbox_tests::postgres::{Meter, Server, TestDb};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};
use tokio::time::{sleep, sleep_until};

use super::sink::{Kind, NUMBER_DIGITS, Sink};
use crate::probe::{cpu_seconds, memory_mib};
use crate::rig::outbox;

/// Every key begins with this, by which the meter knows the rows of messages.
const KEY: &str = "metered-key-";

/// A message's key is its number modulo this. Each key thus belongs to one writer.
const KEYS: i64 = 4_000;

const WRITERS: i64 = 4;
const PAYLOAD_BYTES: usize = 300;

/// One message in this many is rolled back, and leaves a gap. No topic gets all of them.
const ROLLED_BACK: i64 = 101;

const TIMEOUT: Duration = Duration::from_secs(300);

/// Which topics the destinations have.
#[derive(Clone, Copy, Debug)]
pub enum Topics {
    Same,
    OneEach,
}

/// What live traffic cost.
pub struct Live {
    pub statements_per_s: f64,
    /// The relay's, of one core.
    pub cpu_percent: f64,
}

pub struct Stand {
    relay: Option<Child>,
    pub meter: Meter,
    sink: Sink,
    database: TestDb,
    directory: tempfile::TempDir,
    destinations: usize,
    topics: usize,
    /// The number of the next message.
    next: i64,
}

impl Stand {
    pub async fn new(
        server: &Server,
        kind: Kind,
        destinations: usize,
        topics: Topics,
    ) -> anyhow::Result<Self> {
        let database = TestDb::on(server).await?;
        let options = PostgresOptions {
            url: database.url().to_owned(),
            ..PostgresOptions::default()
        };
        PostgresStore::connect(options).await?.migrate().await?;
        let directory = tempfile::tempdir()?;
        Ok(Self {
            relay: None,
            meter: Meter::before(database.url(), KEY)?,
            sink: Sink::new(kind, directory.path())?,
            database,
            directory,
            destinations,
            topics: match topics {
                Topics::Same => 1,
                Topics::OneEach => destinations,
            },
            next: 1,
        })
    }

    /// Writes a backlog, with the holes that rollbacks leave.
    pub async fn fill(&mut self, count: u64) -> anyhow::Result<()> {
        let insert = "insert into outbox.message (id, topic, key, payload) \
             select gen_random_uuid(), 't' || n % $2, $3 || n % $4, \
                    convert_to(rpad(lpad(n::text, $5, '0'), $6, 'x'), 'UTF8') \
               from generate_series(1, $1) n";
        let pool = self.database.pool();
        let insert = sqlx::query(insert).bind(i64::try_from(count)?);
        let insert = insert.bind(self.topics as i64).bind(KEY).bind(KEYS);
        let insert = insert.bind(NUMBER_DIGITS as i32).bind(PAYLOAD_BYTES as i32);
        insert.execute(pool).await?;
        let holes = sqlx::query("delete from outbox.message where seq % $1 = 0");
        holes.bind(ROLLED_BACK).execute(pool).await?;
        self.next += i64::try_from(count)?;
        Ok(())
    }

    /// Starts the relay with default settings.
    pub fn start(&mut self) -> anyhow::Result<()> {
        let mut text = format!("[store]\nurl = \"{}\"\n", self.meter.url());
        for n in 0..self.destinations {
            let (topic, broker) = (n % self.topics, self.sink.configuration(n));
            writeln!(text, "[[destination]]\nname = \"d{n}\"")?;
            writeln!(text, "topics = [\"t{topic}\"]\n{broker}")?;
        }
        let directory = self.directory.path();
        std::fs::write(directory.join("outbox.toml"), text)?;
        let mut command = Command::new(outbox()?);
        command.arg("relay").current_dir(directory);
        command.stdin(Stdio::null()).stdout(Stdio::null());
        command.stderr(File::create(directory.join("relay.log"))?);
        self.relay = Some(command.kill_on_drop(true).spawn()?);
        Ok(())
    }

    /// Commits `rate` transactions a second, of one message each, from concurrent writers.
    pub async fn traffic(&mut self, rate: u32, time: Duration) -> anyhow::Result<Live> {
        let (pid, began) = (self.pid()?, Instant::now());
        let (statements, cpu) = (self.meter.statements(), cpu_seconds(&[pid]));
        let (first, stand) = (self.next, &*self);
        let end = first + (time.as_secs_f64() * f64::from(rate)) as i64;
        let write = async |writer: i64| {
            for number in (first..end).filter(|number| number % WRITERS == writer) {
                let at = began + Duration::from_secs((number - first).unsigned_abs()) / rate;
                sleep_until(at.into()).await;
                stand.write(number).await?;
            }
            anyhow::Ok(())
        };
        try_join_all((0..WRITERS).map(&write)).await?;
        sleep_until((began + time).into()).await;
        self.next = end;
        let seconds = began.elapsed().as_secs_f64();
        Ok(Live {
            statements_per_s: (self.meter.statements() - statements) as f64 / seconds,
            cpu_percent: (cpu_seconds(&[pid]) - cpu) / seconds * 100.0,
        })
    }

    async fn write(&self, number: i64) -> anyhow::Result<()> {
        let payload = format!("{:x<PAYLOAD_BYTES$}", format!("{number:0NUMBER_DIGITS$}"));
        let message = Message::bytes(format!("t{}", number % self.topics as i64), payload);
        let message = message.key(format!("{KEY}{}", number % KEYS));
        let mut tx = self.database.pool().begin().await?;
        Outbox::default().enqueue(&mut tx, message).await?;
        match number % ROLLED_BACK {
            0 => Ok(tx.rollback().await?),
            _ => Ok(tx.commit().await?),
        }
    }

    /// Waits until the webhook receiver has as many requests as it is due.
    pub async fn received(&self) -> anyhow::Result<()> {
        let due = self.messages().await? as usize * self.destinations / self.topics;
        self.until(async || Ok(self.sink.requests() >= due)).await
    }

    /// Waits until every destination has settled every message.
    pub async fn settled(&self) -> anyhow::Result<()> {
        let done = "select count(*) from outbox.progress \
             where cursor >= (select max(seq) from outbox.message) and isempty(gaps)";
        let all = self.destinations as i64;
        self.until(async || Ok(self.number(done).await? == all))
            .await
    }

    async fn until(&self, holds: impl AsyncFn() -> anyhow::Result<bool>) -> anyhow::Result<()> {
        let began = Instant::now();
        while !holds().await? {
            if began.elapsed() > TIMEOUT || memory_mib(self.pid()?, "VmRSS").is_none() {
                let log = self.log()?;
                let last: Vec<&str> = log.lines().rev().take(10).collect();
                bail!("the relay did not finish within {TIMEOUT:?}. It last logged {last:#?}");
            }
            sleep(Duration::from_millis(100)).await;
        }
        Ok(())
    }

    pub fn memory_max_mib(&self) -> anyhow::Result<f64> {
        memory_mib(self.pid()?, "VmHWM").context("the relay has ended")
    }

    pub async fn rows_per_message(&self) -> anyhow::Result<f64> {
        Ok(self.meter.rows() as f64 / self.messages().await? as f64)
    }

    /// Stops the relay, and checks that each destination got its messages, in order per key.
    /// Returns the number of duplicates. Only a destination that has lost its lease may get any.
    pub async fn finish(mut self) -> anyhow::Result<usize> {
        let pid = Pid::from_raw(self.pid()?.cast_signed()).context("a pid")?;
        kill_process(pid, Signal::TERM)?;
        let status = self.relay.take().context("a relay")?.wait().await?;
        ensure!(status.success(), "the relay ended with {status}");
        let mut due = vec![Vec::new(); self.topics];
        for number in (1..self.next).filter(|number| number % ROLLED_BACK != 0) {
            due[number as usize % self.topics].push(number);
        }
        let retaken = sqlx::query_scalar("select destination from outbox.lease where epoch > 1");
        let retaken: Vec<String> = retaken.fetch_all(self.database.pool()).await?;
        let mut duplicates = 0;
        for n in 0..self.destinations {
            let (mut got, due) = (self.sink.numbers(n)?, &due[n % self.topics]);
            let (requests, mut seen) = (got.len(), HashSet::new());
            got.retain(|number| seen.insert(*number));
            duplicates += requests - got.len();
            let is_explained = requests == got.len() || retaken.contains(&format!("d{n}"));
            if !is_explained {
                let (log, name) = (self.log()?, format!("d{n}"));
                let names_it = |line: &&str| {
                    let mut words = line.split(|c: char| !c.is_alphanumeric());
                    words.any(|word| word == name)
                };
                let lines: Vec<&str> = log.lines().filter(names_it).collect();
                bail!("{name} got duplicates under one lease. The relay logged {lines:#?}");
            }
            let mut last = HashMap::new();
            let in_order = |&number: &i64| last.insert(number % KEYS, number) < Some(number);
            ensure!(got.iter().all(in_order), "d{n} got a key out of order");
            got.sort_unstable();
            ensure!(got == *due, "d{n} got {} of {}", got.len(), due.len());
        }
        Ok(duplicates)
    }

    fn log(&self) -> std::io::Result<String> {
        std::fs::read_to_string(self.directory.path().join("relay.log"))
    }

    fn pid(&self) -> anyhow::Result<u32> {
        let pid = self.relay.as_ref().and_then(Child::id);
        pid.context("the relay is not running")
    }

    async fn messages(&self) -> anyhow::Result<i64> {
        self.number("select count(*) from outbox.message").await
    }

    async fn number(&self, sql: &'static str) -> anyhow::Result<i64> {
        let number = sqlx::query_scalar(sql).fetch_one(self.database.pool());
        Ok(number.await?)
    }
}
