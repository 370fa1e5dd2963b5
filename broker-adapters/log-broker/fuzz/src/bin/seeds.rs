//! Writes `fixture-2.bin` and each target's seed inputs. When their sources change, run
//! `cargo run --bin seeds` in the fuzz directory.

use std::fs;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;

use flate2::write::GzEncoder;
use outbox_broker::SecurityOptions;
use outbox_fuzz::fixture::{DIR, WAL_FILE_BYTES, batch, pack};
use outbox_fuzz::memory::Memory;
use outbox_fuzz::requests::{Body, NEIGHBOUR, OWNER};
use outbox_fuzz::served::{Served, empty_log, runtime};
use outbox_log_broker::batch::open;
use outbox_log_broker::{
    Append, Cleanup, Log, LogOptions, OffsetCommit, Publication, Sequence, Slice, TopicOptions,
};
use proto_kafka::messages::ApiKey;
use ruzstd::encoding::CompressionLevel::Fastest;

type Failure = Box<dyn std::error::Error>;

fn main() -> Result<(), Failure> {
    let runtime = runtime();
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    fs::write(here.join("fixture-2.bin"), runtime.block_on(fixture())?)?;
    let corpus = here.join("corpus");
    for target in ["rights", "connection", "batch", "storage"] {
        fs::create_dir_all(corpus.join(target))?;
    }
    runtime.block_on(requests(&corpus))?;
    fs::write(corpus.join("batch/plain"), batch(3, None))?;
    fs::write(corpus.join("batch/producer"), batch(2, Some((7, 0, 4))))?;
    compressed(&corpus.join("batch"))?;
    for (prefix, format) in [("storage/", 0), ("storage/format-2-", 2)] {
        let write =
            |name: &str, input: &[u8]| fs::write(corpus.join(format!("{prefix}{name}")), input);
        write("nothing", &[format])?;
        write("sealed", &[format | 1])?;
        for file in 0..8_u8 {
            write(&format!("cut-{file}"), &[format, file, 0, 200, 0])?;
            let edit = [format | 1, file, 4, 100, 0, b'1', b'2', b'3', b'4'];
            write(&format!("edit-{file}"), &edit)?;
        }
    }
    Ok(())
}

/// A log as it is after a kill.
async fn fixture() -> Result<Vec<u8>, Failure> {
    let memory = Memory::default();
    let options = LogOptions {
        wal_file_bytes: WAL_FILE_BYTES,
        ..LogOptions::new(DIR)
    };
    let log = Log::open_on(Arc::new(memory.clone()), options)?;
    let topic = |cleanup| TopicOptions {
        partitions: 2,
        segment_bytes: 1024,
        cleanup,
        ..TopicOptions::default()
    };
    log.create_topic("orders", topic(Cleanup::Delete)).await?;
    log.create_topic("prices", topic(Cleanup::Compact)).await?;
    let (id, mut sequence) = (log.init_producer(None, 0, None).await?, 0);
    for n in 0..12 {
        log.append(one("orders", n % 2, batch(2, None))).await?;
        let stamped = batch(1, Some((id.id, id.epoch, sequence)));
        log.append(one("prices", 0, stamped)).await?;
        sequence += 1;
        if n == 5 {
            log.commit("billing", &[OffsetCommit::new("orders".into(), 0, 3)])
                .await?;
            log.checkpoint()?;
        }
    }
    let transaction = log.init_producer(Some("payments"), 60_000, None).await?;
    log.transaction_add_partitions("payments", transaction, &[("orders".into(), 1)])
        .await?;
    let mut published = one("orders", 0, batch(1, None));
    published.publication = Some(Publication {
        publisher: "relay".into(),
        epoch: 3,
        sequences: vec![Sequence {
            seq: 9,
            redelivery: 0,
            id: 17,
        }],
        last_seq: Some(9),
    });
    log.append(published).await?;
    // The files are now as a kill would leave them.
    let files: Vec<_> = memory
        .files()
        .into_iter()
        .filter(|(_, bytes)| !bytes.is_empty())
        .collect();
    Ok(pack(&files))
}

fn one(topic: &str, partition: u32, buffer: Vec<u8>) -> Append {
    let slice = Slice {
        topic: topic.into(),
        partition,
        bytes: buffer.len(),
    };
    Append {
        buffer,
        slices: vec![slice],
        publication: None,
    }
}

/// A batch of each codec.
fn compressed(folder: &Path) -> Result<(), Failure> {
    let batch = batch(8, None);
    let (head, records) = batch.split_at(61);
    let mut gzip = GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(records)?;
    let mut lz4 = lz4_flex::frame::FrameEncoder::new(Vec::new());
    lz4.write_all(records)?;
    let snappy = snap::raw::Encoder::new().compress_vec(records)?;
    // The Java client's framing (xerial): a header, then length-prefixed blocks.
    let block = (snappy.len() as u32).to_be_bytes();
    let xerial = [b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01", &block[..], &snappy].concat();
    for (name, codec, packed) in [
        ("gzip", 1, gzip.finish()?),
        ("snappy", 2, snappy),
        ("xerial", 2, xerial),
        ("lz4", 3, lz4.finish()?),
        (
            "zstd",
            4,
            ruzstd::encoding::compress_to_vec(records, Fastest),
        ),
    ] {
        let mut made = [head, &packed].concat();
        let length = made.len() as u32 - 12;
        made[8..12].copy_from_slice(&length.to_be_bytes());
        made[22] = codec;
        let crc = crc32c::crc32c(&made[21..]);
        made[17..21].copy_from_slice(&crc.to_be_bytes());
        open(&made)?;
        fs::write(folder.join(name), made)?;
    }
    Ok(())
}

/// Writes each request in the oldest and newest supported version that can encode it.
async fn requests(corpus: &Path) -> Result<(), Failure> {
    let mut served = Served::start(&empty_log(), SecurityOptions::default()).await;
    let apis = served.apis().await;
    let is_served = |body: &Body| {
        let (key, version) = (i16::from(body.key), i16::from(body.version));
        let mut apis = apis.iter();
        apis.any(|api| api.0 == key && (api.1..=api.2).contains(&version))
    };
    for tenant in [OWNER, NEIGHBOUR] {
        let bodies: Vec<_> = tenant.requests().into_iter().filter(is_served).collect();
        let requests = bodies.chunk_by(|a, b| a.key == b.key && a.version < b.version);
        for (number, versions) in requests.enumerate() {
            let (oldest, newest) = (&versions[0], &versions[versions.len() - 1]);
            let key = ApiKey::try_from(i16::from(newest.key)).map_err(|_| "no such request")?;
            let file = |target: &str, body: &Body| {
                let name = format!("{}{number:02}-{key:?}-{}", tenant.0, body.version);
                corpus.join(target).join(name)
            };
            fs::write(file("rights", newest), newest.input())?;
            if tenant == OWNER {
                fs::write(file("rights", oldest), oldest.input())?;
                fs::write(
                    file("connection", newest),
                    newest.frame().ok_or("no frame")?,
                )?;
            }
        }
    }
    Ok(())
}
