//! Fuzzes Ignition configs. A config that parses is also merged and planned.
#![no_main]

libfuzzer_sys::fuzz_target!(|source: &[u8]| {
    let _ = hostos_config::data_url::decode(&String::from_utf8_lossy(source));
    if let Ok((config, _)) = hostos_config::parse(source, "config.ign") {
        let _ = hostos_config::unsupported(&config);
        let _ = hostos_config::plan(&hostos_config::merge(&config, &config));
    }
});
