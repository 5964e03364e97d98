//! Fuzzes Dockerfile parsing, variable expansion and ignore files.
#![no_main]

use engine_build::dockerfile::expand::Expander;
use engine_build::{Dockerfile, Ignore};

libfuzzer_sys::fuzz_target!(|text: &str| {
    let _ = Dockerfile::parse(text);
    let environment = ["A=a b/c.é".to_owned(), "EMPTY=".to_owned()];
    for line in text.lines() {
        let _ = Expander { escape: '\\', environment: &environment }.words(line);
    }
    if let Some((path, patterns)) = text.split_once('\n')
        && let Ok(ignore) = Ignore::parse(patterns)
    {
        ignore.excludes(path);
    }
});
