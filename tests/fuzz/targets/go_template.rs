//! Fuzzes the Go templates used by services, configs and `--format`.
#![no_main]

use go_template::{Missing, Template};

libfuzzer_sys::fuzz_target!(|text: &str| {
    let value = serde_json::json!({ "A": "é b", "L": [1, -2.5, null], "M": { "k": "v" }, "N": 7 });
    if let Ok(template) = Template::parse(text) {
        let _ = template.fill(&value, Missing::Error);
    }
});
