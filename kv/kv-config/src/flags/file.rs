//! etcd's YAML configuration file. Its keys are the flags' names, with one block for client TLS and one for peer TLS.

use yaml_rust2::{Yaml, YamlLoader, yaml::Hash};

use super::Misuse;

/// Returns whether the key holds a duration in nanoseconds. Some of etcd's keys count milliseconds instead.
pub(super) fn is_duration(key: &str) -> bool {
    let in_millis = key.starts_with("proxy-") || matches!(key, "heartbeat-interval" | "election-timeout");
    !in_millis && ["-interval", "-time", "-timeout", "-duration"].iter().any(|end| key.ends_with(end))
}

/// A flag's name and its value.
type Setting = (String, String);

/// Reads a file's settings as pairs of flag name and value.
pub(super) fn settings(path: &str) -> Result<Vec<Setting>, Misuse> {
    let text = text_input::read(path).map_err(|error| {
        let reason = match error.kind() {
            std::io::ErrorKind::NotFound => "no such file or directory".to_owned(),
            _ => error.to_string(),
        };
        Misuse::refused(format!("open {path}: {reason}"))
    })?;
    parse(&text).map_err(|reason| Misuse::refused(format!("{path}: {reason}")))
}

fn parse(text: &str) -> Result<Vec<Setting>, String> {
    let documents = YamlLoader::load_from_str(text).map_err(|error| error.to_string())?;
    let entries = match documents.first() {
        None | Some(Yaml::Null) => return Ok(Vec::new()),
        Some(document) => document.as_hash().ok_or("not a mapping of flags to values")?,
    };
    let mut settings = Vec::new();
    for (key, value) in &merged(entries) {
        let key = key.as_str().ok_or("a key is not a name")?;
        match (key, value) {
            ("client-transport-security", Yaml::Hash(block)) => add_block(&mut settings, "", key, block)?,
            ("peer-transport-security", Yaml::Hash(block)) => add_block(&mut settings, "peer-", key, block)?,
            ("socket-options", Yaml::Hash(block)) => add_block(&mut settings, "socket-", key, block)?,
            _ => add(&mut settings, key.to_owned(), value)?,
        }
    }
    Ok(settings)
}

/// Expands the YAML merge key `<<` in a mapping.
fn merged(entries: &Hash) -> Hash {
    let mut all = entries.clone();
    let sources = match all.remove(&Yaml::from_str("<<")) {
        Some(Yaml::Array(sources)) => sources,
        source => Vec::from_iter(source),
    };
    for (key, value) in sources.iter().filter_map(Yaml::as_hash).flat_map(merged) {
        all.entry(key).or_insert(value);
    }
    all
}

/// Normalises the additional spellings of true and false in YAML 1.1, which etcd reads.
pub(super) fn truth(value: &str) -> &str {
    match value.to_lowercase().as_str() {
        "y" | "yes" | "on" => "true",
        "n" | "no" | "off" => "false",
        _ => value,
    }
}

fn add_block(settings: &mut Vec<Setting>, prefix: &str, block: &str, entries: &Hash) -> Result<(), String> {
    for (key, value) in &merged(entries) {
        let key = key.as_str().ok_or_else(|| format!("a key in {block} is not a name"))?;
        // Some keys differ from the flags they stand for.
        let flag = match (prefix, key) {
            ("", "allowed-cn" | "allowed-hostname") => format!("client-cert-{key}"),
            ("peer-", "allowed-cn" | "allowed-hostname") => format!("peer-cert-{key}"),
            ("", "crl-file") => "client-crl-file".to_owned(),
            _ => format!("{prefix}{key}"),
        };
        add(settings, flag, value)?;
    }
    Ok(())
}

fn add(settings: &mut Vec<Setting>, key: String, value: &Yaml) -> Result<(), String> {
    let one = |value: &Yaml| match value {
        // Helm writes large numbers in exponent notation.
        Yaml::Real(text) if text.contains("e+") => {
            Some(format!("{}{}", value.as_f64()?, if is_duration(&key) { "ns" } else { "" }))
        }
        Yaml::String(text) | Yaml::Real(text) => Some(text.clone()),
        Yaml::Integer(number) if is_duration(&key) => Some(format!("{number}ns")),
        Yaml::Integer(number) => Some(number.to_string()),
        Yaml::Boolean(flag) => Some(flag.to_string()),
        _ => None,
    };
    let text = match value {
        Yaml::Null => return Ok(()),
        Yaml::Array(items) => items.iter().map(one).collect::<Option<Vec<_>>>().map(|items| items.join(",")),
        value => one(value),
    };
    let text = text.ok_or_else(|| format!("`{key}` is neither a value nor a list of values"))?;
    settings.push((key, text));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_says_what_flags_say() {
        let text = "name: 'a'\nheartbeat-interval: 50\nenable-v2: false\nwal-dir:\nlog-outputs: [stderr]\n\
                    grpc-keepalive-interval: 7200000000000\n\
                    client-transport-security:\n  cert-file: /c\n  client-cert-auth: true\n\
                    peer-transport-security:\n  key-file: /k\n  allowed-cn: b\n";
        let settings = parse(text).expect("good");
        let settings: Vec<String> =
            settings.into_iter().map(|(key, value)| format!("{key}={value}")).collect();
        let expected = [
            "name=a",
            "heartbeat-interval=50",
            "enable-v2=false",
            "log-outputs=stderr",
            "grpc-keepalive-interval=7200000000000ns",
            "cert-file=/c",
            "client-cert-auth=true",
            "peer-key-file=/k",
            "peer-cert-allowed-cn=b",
        ];
        assert_eq!(settings, expected);
        assert!(parse("name: {a: b}").is_err());
        assert!(parse("- a").is_err());
        assert_eq!(parse("# nothing\n"), Ok(Vec::new()));
    }

    #[test]
    fn a_file_saved_with_a_byte_order_mark_counts_whole() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), b"\xef\xbb\xbfname: a\r\ndata-dir: d\r\n").expect("written");
        let settings = settings(file.path().to_str().expect("text")).expect("good");
        assert_eq!(settings, [("name".to_owned(), "a".to_owned()), ("data-dir".to_owned(), "d".to_owned())]);
    }
}
