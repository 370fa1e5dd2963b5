//! Opens, reads, appends to and verifies a log with corrupt files.
//!
//! Bit 0 of the first byte says whether checksums are recomputed, and bit 1 selects format 2
//! instead of format 1. Then come edits: which file, how many bytes, where (two bytes), the bytes.
#![no_main]

use std::path::Path;
use std::sync::{Arc, LazyLock};

use libfuzzer_sys::fuzz_target;
use outbox_fuzz::fixture::{
    DIR, WAL_FILE_BYTES, seal_segment, seal_state, seal_wal, unpack, wal_seed,
};
use outbox_fuzz::memory::Memory;
use outbox_log_broker::{Append, Isolation, Log, LogOptions, OpenError, Storage, verify_on};

type Files = Vec<(std::path::PathBuf, Vec<u8>)>;

/// The fixture of each format, starting with format 1.
static FIXTURES: LazyLock<[Fixture; 2]> = LazyLock::new(|| {
    [
        Fixture::new(1, include_bytes!("../fixture-1.bin")),
        Fixture::new(2, include_bytes!("../fixture-2.bin")),
    ]
});

struct Fixture {
    format: u32,
    files: Files,
    seed: u32,
}

impl Fixture {
    /// Panics unless the unedited log opens. Otherwise every input would end at the first check,
    /// and the target would pass without testing anything.
    fn new(format: u32, packed: &[u8]) -> Self {
        let files = unpack(packed);
        let state = files.iter().find(|(path, _)| path.ends_with("state"));
        let state = &state.expect("a checkpoint").1;
        let title = format!("outbox-log-state {format} ");
        assert!(
            state.starts_with(title.as_bytes()),
            "not of format {format}"
        );
        let seed = wal_seed(state);
        let memory = Memory::with(files.clone());
        let verified = verify_on(&memory, Path::new(DIR)).expect("the fixture verifies");
        assert!(
            verified.damage.is_empty() && verified.frames > 0,
            "{verified:?}"
        );
        let log = open(Arc::new(memory)).expect("the fixture opens");
        assert_eq!(log.offsets("orders", 0).expect("its topic"), (0, 13));
        Self {
            format,
            files,
            seed,
        }
    }
}

fuzz_target!(
    init: {
        outbox_fuzz::allow_allocations_up_to(64 << 20);
        LazyLock::force(&FIXTURES);
    },
    |data: &[u8]| {
        let Some((flags, edits)) = data.split_first() else {
            return;
        };
        let fixture = &FIXTURES[usize::from(flags >> 1 & 1)];
        let mut files = fixture.files.clone();
        edit(&mut files, edits);
        if flags & 1 == 1 {
            for (path, bytes) in &mut files {
                match path.extension() {
                    Some(extension) if extension == "wal" => seal_wal(bytes, fixture.seed),
                    Some(extension) if extension == "log" => seal_segment(bytes),
                    None if path.ends_with("state") => seal_state(bytes, fixture.format),
                    _ => {}
                }
            }
        }
        let memory = Memory::with(files);
        // A corrupt log may be rejected or become read-only, but must not crash the program.
        let _ = verify_on(&memory, Path::new(DIR));
        look(Arc::new(memory.clone()));
        // Open it again, in the state that the first recovery left.
        look(Arc::new(memory));
    }
);

fn edit(files: &mut Files, mut edits: &[u8]) {
    while let [file, count, low, high, rest @ ..] = edits {
        let count = usize::from(*count).min(rest.len());
        let (new, rest) = rest.split_at(count);
        edits = rest;
        let index = usize::from(*file) % files.len();
        let bytes = &mut files[index].1;
        let at = usize::from(u16::from_le_bytes([*low, *high]));
        if new.is_empty() {
            bytes.truncate(at);
        } else {
            if bytes.len() < at + new.len() {
                bytes.resize(at + new.len(), 0);
            }
            bytes[at..at + new.len()].copy_from_slice(new);
        }
    }
}

fn open(storage: Arc<dyn Storage>) -> Result<Arc<Log>, OpenError> {
    let options = LogOptions {
        wal_file_bytes: WAL_FILE_BYTES,
        ..LogOptions::new(DIR)
    };
    Log::open_on(storage, options)
}

fn look(storage: Arc<dyn Storage>) {
    let Ok(log) = open(storage) else {
        return;
    };
    for (topic, options) in log.topics() {
        for partition in 0..options.partitions.min(4) {
            let Ok((first, end)) = log.offsets(&topic, partition) else {
                continue;
            };
            let mut at = first;
            for _ in 0..64 {
                let all = Isolation::Committed;
                let fetched = log.fetch_isolated(&topic, partition, at, 1 << 16, all);
                let Ok(fetched) = fetched else { break };
                if fetched.batches.is_empty() || at >= end {
                    break;
                }
                at += 3;
            }
            let _ = log.offset_at_time(&topic, partition, 0);
        }
    }
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    let empty = Append::default();
    let _ = runtime.expect("a runtime").block_on(log.append(empty));
    log.close();
}
