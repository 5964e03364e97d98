//! Fuzzes the decoder of Go's gob, in which docker-machine's driver plugins reply.
#![no_main]

// Its crate links every library of the drivers, which would all be instrumented.
#[expect(dead_code, unused_imports, reason = "the driver uses more of it")]
#[path = "../../../machine/drivers/machine-driver-external/src/plugin/gob/mod.rs"]
mod gob;

libfuzzer_sys::fuzz_target!(|stream: &[u8]| {
    let mut decoder = gob::Decoder::new(stream);
    while decoder.read().is_ok() {}
});
