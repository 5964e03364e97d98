//! Fuzzes sequences of store operations. Each must be rejected or applied, and none may stop the member.
#![no_main]

use std::sync::Arc;

use kv_api::internal::Op;
use kv_core::{LogEntry, Memory, State, check_op};
use prost::Message as _;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let mut state = State::open(Arc::new(Memory::default())).expect("an empty state");
    let mut rest = input;
    let mut time_ms = 0;
    while let Ok(op) = Op::decode_length_delimited(&mut rest) {
        time_ms += 1000;
        if check_op(&op).is_ok() {
            let logged = LogEntry::of(&op, time_ms).encode_to_vec();
            for op in LogEntry::decode(&logged[..]).expect("an entry decodes").ops() {
                state
                    .apply(op.expect("what was accepted decodes"), time_ms)
                    .expect("only storage stops a member");
            }
        }
    }
});
