//! Fuzzes the YAML config formats: Butane, cloud-config, and cloud-init's meta-data and network-config.
#![no_main]

use hostos_translate::{NoFiles, parse, parse_meta_data, parse_network_config};

libfuzzer_sys::fuzz_target!(|source: &[u8]| {
    let all = [parse(source, "c", &NoFiles), parse_meta_data(source, "c"), parse_network_config(source, "c")];
    for parsed in all.into_iter().flatten() {
        let _ = (parsed.ineffective(), parsed.check_support(), hostos_config::plan(&parsed.config));
    }
});
