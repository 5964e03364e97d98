//! Fuzzes the shell's parser, and prints each script that parses. Nothing is run.
#![no_main]

use shell_core::parse::Reader;
use shell_core::print;

libfuzzer_sys::fuzz_target!(|text: &[u8]| {
    let mut input = text;
    let mut reader = Reader::new(1);
    while let Ok(Some(list)) = reader.read(&mut input) {
        for command in list.iter().flat_map(|chain| &chain.pipelines).flat_map(|pipeline| &pipeline.commands)
        {
            print::function(b"f", command);
        }
    }
});
