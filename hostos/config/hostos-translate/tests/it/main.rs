//! Tests the size limits, and the translations and diagnostics of the cases in `tests/cases`.
//!
//! Each case consists of `=== NAME`, a config, `--->`, and the expected result. The result lists the diagnostics, and
//! then each entry of the translation with its contents decoded. `UPDATE_GOLDEN=1` rewrites the results. Review the
//! diff afterwards.

use std::io::{self, Read as _, Write as _};

use hostos_config::{Diagnostic, Rejected, data_url};
use hostos_translate::{
    Entry, Files, Format, NoFiles, Parsed, parse, parse_meta_data, parse_network_config, parse_network_data,
};
use serde_json::Value;

const HEADER: &str = "variant: fcos\nversion: 1.5.0\n";

const LOCAL: &[(&str, &str)] = &[
    ("keys.pub", "\u{feff}ssh-ed25519 AAAA a\r\n\r\nssh-rsa BBBB b\r\n"),
    ("id_rsa", "-----BEGIN OPENSSH PRIVATE KEY-----\n"),
    ("a.service", "[Service]\r\nExecStart=/bin/true\r\n"),
    ("tree/conf", "setting\r\n"),
    ("tree/bin/run.sh", "#!/bin/sh\n"),
    (
        "child.bu",
        "variant: fcos\nversion: 1.1.0\nstorage: {files: [{path: /c, contents: {local: tree/conf}}]}",
    ),
    ("broken.ign", "{\"ignition\": {\"version\": \"3.3.0\"},\n\"storage\": 1}"),
    ("loop.bu", "variant: fcos\nversion: 1.1.0\nignition: {config: {merge: [local: loop.bu]}}"),
];

struct Local;

impl Files for Local {
    fn read(&self, path: &str, _: usize) -> io::Result<Vec<u8>> {
        LOCAL
            .iter()
            .find(|file| file.0 == path)
            .map(|file| file.1.into())
            .ok_or(io::ErrorKind::NotFound.into())
    }

    fn list(&self, path: &str) -> io::Result<Vec<(String, Entry)>> {
        let entries = match path {
            "tree" => {
                vec![("conf", Entry::File), ("bin", Entry::Directory), ("link", Entry::Link("conf".into()))]
            }
            "tree/bin" => vec![("run.sh", Entry::Executable)],
            _ => return Err(io::ErrorKind::NotFound.into()),
        };
        Ok(entries.into_iter().map(|(name, entry)| (name.into(), entry)).collect())
    }
}

#[test]
fn butane() {
    check("butane", |source, name| parse(source, name, &Local));
}

#[test]
fn cloud_config() {
    check("cloud-config", |source, name| parse(source, name, &NoFiles));
}

/// Python's `email` wrote the first four archives, and cloud-init 25.1 merges them to the same settings.
#[test]
fn archive() {
    check("archive", |source, name| parse(source, name, &NoFiles));
}

#[test]
fn an_archive_may_be_compressed_and_have_binary_parts() {
    let gzip = |bytes: &[u8]| {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    };
    let plain = b"#cloud-config\nhostname: web\n";
    let head =
        b"Content-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\nContent-Type: application/gzip\r\n\r\n";
    let archive = [&head[..], &gzip(plain), b"\r\n--b--\r\n"].concat();
    for source in [gzip(&archive), gzip(plain), archive] {
        assert_eq!(Format::of(&source), Format::CloudConfig);
        assert_eq!(
            parse(&source, "c", &NoFiles).unwrap().config,
            parse(plain, "c", &NoFiles).unwrap().config
        );
    }
    let nested: String =
        (0..20).map(|n| format!("Content-Type: multipart/mixed; boundary={n}\n\n--{n}\n")).collect();
    assert!(parse(nested.as_bytes(), "c", &NoFiles).unwrap_err().to_string().contains("8 levels"));
}

#[test]
fn network_config() {
    check("network-config", parse_network_config);
}

#[test]
fn network_data() {
    check("network-data", parse_network_data);
}

#[test]
fn meta_data() {
    check("meta-data", parse_meta_data);
}

#[test]
fn yaml_that_would_exhaust_memory_or_the_stack_is_rejected() {
    let mut aliases = format!("{HEADER}a0: &a0 [x, x, x, x, x, x, x, x]\n");
    let mut chain = format!("{HEADER}a0: &a0 x\n");
    for level in 1..40 {
        aliases += &format!("a{level}: &a{level} [{}]\n", format!("*a{}, ", level - 1).repeat(8));
        chain += &format!("a{level}: &a{level} [*a{}]\n", level - 1);
    }
    for (text, message) in [
        (aliases, "expands to more than 64 MiB"),
        (chain, "nested more than 32"),
        (format!("{HEADER}a: &a [*a]"), "contains itself"),
        (format!("{HEADER}a:\n{}x", "- ".repeat(100_000)), "nested more than 32"),
        (format!("{HEADER}a: {}", "[".repeat(100_000)), "c:3:"),
    ] {
        let error = parse(text.as_bytes(), "c", &NoFiles).unwrap_err().to_string();
        assert!(error.contains(message), "{error}");
    }
}

#[test]
fn every_encoding_of_a_config_means_the_same() {
    let text = format!(
        "{HEADER}storage:\n  files:\n  - path: /ö\n    contents:\n      inline: |\n        a\n        b\n"
    );
    let expected = parse(text.as_bytes(), "c", &NoFiles).unwrap().config;
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(text.as_bytes()).unwrap();
    for form in
        [windows.encode_utf16().flat_map(u16::to_le_bytes).collect(), windows.into(), gzip.finish().unwrap()]
    {
        assert_eq!(parse(&form, "c", &NoFiles).unwrap().config, expected);
    }
}

#[test]
fn lines_may_end_in_a_carriage_return_alone() {
    let butane = format!(
        "# A comment\n{HEADER}storage:\n  files:\n  - path: /a\n    contents:\n      inline: |\n        b\n"
    );
    for text in [butane.as_str(), "#cloud-config\nhostname: web\n"] {
        let read = |text: &str| parse(text.as_bytes(), "c", &NoFiles).unwrap().config;
        assert_eq!(read(&text.replace('\n', "\r")), read(text));
    }
}

#[test]
fn large_contents_are_compressed_except_the_engines() {
    let long = "x".repeat(5000);
    for (path, compression) in [("/opt/a", "gzip"), ("/etc/docker/daemon.json", "")] {
        let text = format!("{HEADER}storage: {{files: [{{path: {path}, contents: {{inline: {long}}}}}]}}");
        let contents = parse(text.as_bytes(), "c", &NoFiles).unwrap().config.storage.files.remove(0).contents;
        assert_eq!(contents.compression.as_deref(), Some(compression));
        let stored = data_url::decode(&contents.source.unwrap()).unwrap();
        let mut plain = String::new();
        match compression {
            "gzip" => flate2::read::GzDecoder::new(&stored[..]).read_to_string(&mut plain).unwrap(),
            _ => stored.as_slice().read_to_string(&mut plain).unwrap(),
        };
        assert_eq!(plain, long);
    }
}

#[test]
fn no_prefix_of_a_case_panics() {
    for file in ["archive", "butane", "cloud-config"] {
        for (_, config, _) in cases(&std::fs::read_to_string(path(file)).unwrap()) {
            (0..config.len()).step_by(7).for_each(|end| drop(parse(&config.as_bytes()[..end], "c", &Local)));
        }
    }
}

fn path(file: &str) -> String {
    format!("{}/tests/cases/{file}.txt", env!("CARGO_MANIFEST_DIR"))
}

/// Returns the name, config and expected result of each case.
fn cases(text: &str) -> impl Iterator<Item = (&str, &str, &str)> {
    text.split("=== ").skip(1).map(|case| {
        let (name, rest) = case.split_once('\n').unwrap();
        let (config, result) = rest.split_once("--->\n").unwrap();
        (name, config, result)
    })
}

fn check(file: &str, parse: impl Fn(&[u8], &str) -> Result<Parsed, Rejected>) {
    let text = std::fs::read_to_string(path(file)).unwrap();
    let mut updated = String::new();
    let mut wrong = Vec::new();
    for (name, config, expected) in cases(&text) {
        let found = describe(parse(config.as_bytes(), "c"));
        updated += &format!("=== {name}\n{config}--->\n{found}");
        if found != expected {
            wrong.push(format!("{name}:\n{found}"));
        }
    }
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        return std::fs::write(path(file), updated).unwrap();
    }
    assert!(wrong.is_empty() && !updated.is_empty(), "{}", wrong.concat());
}

fn describe(result: Result<Parsed, Rejected>) -> String {
    let line = |it: &Diagnostic| {
        let hint = if it.hint.is_empty() { String::new() } else { format!("hint: {}\n", it.hint) };
        format!("{}: {it}\n{hint}", if it.is_error() { "error" } else { "warning" })
    };
    let parsed = match result.and_then(|parsed| parsed.check_support().map(|()| parsed)) {
        Ok(parsed) => parsed,
        Err(rejected) => return rejected.diagnostics.iter().map(line).collect(),
    };
    let mut text: String = parsed.warnings.iter().chain(&parsed.ineffective()).map(line).collect();
    let mut json: Value = serde_json::from_str(&parsed.config.to_json()).unwrap();
    make_readable(&mut json);
    for (section, lists) in json.as_object().unwrap().iter().collect::<std::collections::BTreeMap<_, _>>() {
        let lists: std::collections::BTreeMap<_, _> = lists.as_object().unwrap().iter().collect();
        for (key, value) in lists.into_iter().filter(|(key, _)| *key != "version") {
            for item in value.as_array().cloned().unwrap_or_else(|| vec![value.clone()]) {
                text += &format!("{section}.{key} {item}\n");
            }
        }
    }
    text
}

/// Decodes data URLs, shows modes in octal, and sorts keys.
fn make_readable(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(make_readable),
        Value::Object(members) => {
            members.retain(|key, value| key != "compression" || *value != "");
            members.sort_keys();
            members.values_mut().for_each(make_readable);
            if let Some(mode) = members.get_mut("mode") {
                *mode = format!("0{:o}", mode.as_i64().unwrap()).into();
            }
        }
        Value::String(text) if text.starts_with("data:") => {
            *text = String::from_utf8_lossy(&data_url::decode(text).unwrap()).into_owned();
        }
        _ => {}
    }
}
