//! Any request of Kafka's protocol, as the broker reads it.
//!
//! One byte is the request's key, one its version; the rest is its body. It begins with the inputs of `rights`.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(
    init: outbox_fuzz::allow_allocations_up_to(16 << 20),
    |data: &[u8]| outbox_broker::fuzzing::request(data)
);
