//! Fuzzes the decoder of Go's gob, in which docker-machine's driver plugins reply.
#![no_main]

// Include the module by path. Depending on its crate would link and instrument every library that the drivers use.
#[expect(dead_code, unused_imports, reason = "the driver uses more of it")]
#[path = "../../../machine/drivers/machine-driver-external/src/plugin/gob/mod.rs"]
mod gob;

libfuzzer_sys::fuzz_target!(|stream: &[u8]| {
    let mut decoder = gob::Decoder::new(stream);
    while decoder.read().is_ok() {}
});
