//! Fuzzes the broker's request decoders.
//!
//! An input is one byte of API key, one byte of version, and the body. The seeds are those of
//! `rights`.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(
    init: outbox_fuzz::allow_allocations_up_to(16 << 20),
    |data: &[u8]| outbox_broker::fuzzing::request(data)
);
