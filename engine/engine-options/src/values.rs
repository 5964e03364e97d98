//! Validates option values such as labels, address pools and limits. Pure. The error messages are dockerd's.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde_json::Value;

use crate::config::{AddressPool, Ulimit};

/// The names of the supported process limits.
const ULIMITS: [&str; 15] = [
    "core",
    "cpu",
    "data",
    "fsize",
    "locks",
    "memlock",
    "msgqueue",
    "nice",
    "nofile",
    "nproc",
    "rss",
    "rtprio",
    "rttime",
    "sigpending",
    "stack",
];

pub(crate) fn check_label(label: &str) -> Result<(), String> {
    match label.split_once('=') {
        Some((key, _)) if !key.is_empty() => Ok(()),
        _ => Err(format!("bad attribute format: {label}")),
    }
}

/// Validates labels. A label may be repeated, but not with different values.
pub(crate) fn check_labels(labels: &[String]) -> Result<(), String> {
    let mut seen: BTreeMap<&str, &str> = BTreeMap::new();
    for label in labels {
        check_label(label)?;
        let (key, value) = label.split_once('=').unwrap_or((label, ""));
        if let Some(other) = seen.insert(key, value).filter(|other| *other != value) {
            return Err(format!("conflict labels for {key}={value} and {key}={other}"));
        }
    }
    Ok(())
}

pub(crate) fn check_ip(text: &str) -> Result<(), String> {
    text.trim().parse::<IpAddr>().map(|_| ()).map_err(|_| format!("{text} is not an ip address"))
}

/// Validates a DNS search domain. A single dot means no domain.
pub(crate) fn check_domain(text: &str) -> Result<(), String> {
    let text = text.trim();
    let word = |label: &str| {
        !label.is_empty()
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_'))
    };
    let labels = text.strip_suffix('.').unwrap_or(text);
    let fits =
        labels.len() <= 255 && labels.split('.').all(word) && labels.bytes().any(|b| b.is_ascii_alphabetic());
    if text == "." || fits { Ok(()) } else { Err(format!("{text} is not a valid domain")) }
}

/// Validates a mirror, which is `URL` for Docker Hub or `REGISTRY=URL`.
pub(crate) fn check_mirror(text: &str) -> Result<(), String> {
    let Some((registry, url)) = text.split_once('=').filter(|(registry, _)| !registry.contains('/')) else {
        if text.contains("=http://") || text.contains("=https://") {
            return Err(
                "invalid mirror: in REGISTRY=URL, the registry has neither a scheme nor a path".into()
            );
        }
        return check_mirror_url(text);
    };
    // Only such a name can be the registry in an image's reference.
    let is_host = registry.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-.:[]".contains(&byte));
    if !is_host || !(registry.contains(['.', ':']) || registry == "localhost") {
        return Err(format!("invalid mirror: {registry:?} is not a registry such as quay.io"));
    }
    check_mirror_url(url)
}

fn check_mirror_url(text: &str) -> Result<(), String> {
    let (scheme, rest) = text.split_once("://").unwrap_or(("", text));
    if scheme != "http" && scheme != "https" {
        return Err(format!("invalid mirror: unsupported scheme {scheme:?} in {text:?}"));
    }
    if let Some((user, host)) = rest.split_once('@') {
        let user = user.split(':').next().unwrap_or_default();
        return Err(format!(
            "invalid mirror: username/password not allowed in URI \"{scheme}://{user}:xxxxx@{host}\""
        ));
    }
    if rest.contains(['?', '#']) {
        return Err(format!("invalid mirror: query or fragment at end of the URI {text:?}"));
    }
    Ok(())
}

/// Validates a registry given as `host[:port]` or as a network. [`registry_name`] strips any scheme.
pub(crate) fn check_registry(text: &str) -> Result<(), String> {
    let name = registry_name(text);
    if name.starts_with('-') || name.ends_with('-') {
        return Err(format!("invalid index name ({name}). Cannot begin or end with a hyphen"));
    }
    Ok(())
}

/// Reduces a registry to its host, because users often write a URL.
pub(crate) fn registry_name(text: &str) -> String {
    text.trim_start_matches("http://").trim_start_matches("https://").to_owned()
}

pub(crate) fn read_shm(value: Option<&Value>) -> Result<u64, String> {
    match value {
        None => Ok(64 << 20),
        Some(Value::Number(n)) => n.as_u64().ok_or_else(|| format!("invalid size: '{n}'")),
        Some(other) => parse_size(other.as_str().unwrap_or_default()),
    }
}

pub(crate) fn parse_size(text: &str) -> Result<u64, String> {
    engine_api::size::parse(text).ok_or_else(|| format!("invalid size: '{text}'"))
}

pub(crate) fn read_pools(value: Option<&Value>) -> Result<Vec<AddressPool>, String> {
    let items = value.and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default();
    items.iter().map(read_pool).collect()
}

/// Parses an address pool: `base=10.10.0.0/16,size=24` from the flag, or `{"base": …, "size": …}` from the file.
fn read_pool(value: &Value) -> Result<AddressPool, String> {
    match value {
        Value::Object(o) => {
            let base = o.get("base").and_then(Value::as_str).unwrap_or_default();
            let size = o.get("size").and_then(Value::as_u64).unwrap_or_default();
            pool(base, &size.to_string())
        }
        other => parse_pool(other.as_str().unwrap_or_default()),
    }
}

/// Returns the prefix length of a network or address in CIDR notation, such as `10.10.0.0/16`.
fn prefix_length(text: &str) -> Option<u8> {
    let (address, prefix) = text.split_once('/')?;
    let width = if address.parse::<IpAddr>().ok()?.is_ipv4() { 32 } else { 128 };
    prefix.parse().ok().filter(|prefix| *prefix <= width)
}

/// Validates the subnet of a bridge.
pub(crate) fn check_subnet(text: &str) -> Result<(), String> {
    let wrong = || format!("failed to parse bridge address {text:?}: invalid CIDR address");
    prefix_length(text).map(drop).ok_or_else(wrong)
}

pub(crate) fn parse_pool(text: &str) -> Result<AddressPool, String> {
    let mut base = "";
    let mut size = "";
    for field in text.split(',') {
        let (key, value) = field.split_once('=').ok_or_else(|| {
            format!("invalid field '{field}' must be a key=value pair: write base=10.10.0.0/16,size=24")
        })?;
        match key.to_ascii_lowercase().as_str() {
            "base" => base = value,
            "size" => size = value,
            other => return Err(format!("unexpected key '{other}' in '{field}'")),
        }
    }
    pool(base, size)
}

fn pool(base: &str, size: &str) -> Result<AddressPool, String> {
    if !base.contains('/') {
        return Err(format!("invalid base prefix {base:?}: write base=10.10.0.0/16,size=24"));
    }
    let Some(prefix) = prefix_length(base) else {
        return Err(format!("invalid base prefix {base:?}: it is not a network, as 10.10.0.0/16 is"));
    };
    let bits: u8 = size.parse().map_err(|_| format!("invalid size value {size:?}: it is not a number"))?;
    // A smaller subnet would not have addresses for both a bridge and a container.
    let max_prefix = if base.contains(':') { 126 } else { 30 };
    if bits < prefix || bits > max_prefix {
        return Err(format!(
            "invalid pool size {bits} in {base}: it is {prefix} at least and {max_prefix} at most"
        ));
    }
    Ok(AddressPool { base: base.to_owned(), size: bits })
}

/// Parses ulimits: `nofile=1024:2048` from the flag, or `{"nofile": {"Name","Soft","Hard"}}` from the file.
pub(crate) fn read_ulimits(value: Option<&Value>) -> Result<Vec<Ulimit>, String> {
    let number = |o: &Value, key: &str| o.get(key).and_then(Value::as_i64).unwrap_or(0);
    match value {
        Some(Value::Object(by_name)) => by_name
            .iter()
            .map(|(name, l)| {
                checked(Ulimit { name: name.clone(), soft: number(l, "Soft"), hard: number(l, "Hard") })
            })
            .collect(),
        Some(Value::Array(items)) => items.iter().filter_map(Value::as_str).map(parse_ulimit).collect(),
        _ => Ok(Vec::new()),
    }
}

pub(crate) fn parse_ulimit(text: &str) -> Result<Ulimit, String> {
    let wrong = || format!("invalid ulimit argument: {text}");
    let (name, limits) = text.split_once('=').ok_or_else(wrong)?;
    let (soft, hard) = limits.split_once(':').unwrap_or((limits, limits));
    let number = |n: &str| n.parse().map_err(|_| format!("strconv.ParseInt: parsing {n:?}: invalid syntax"));
    checked(Ulimit { name: name.to_owned(), soft: number(soft)?, hard: number(hard)? })
}

fn checked(limit: Ulimit) -> Result<Ulimit, String> {
    let Ulimit { name, soft, hard } = &limit;
    if !ULIMITS.contains(&name.as_str()) {
        return Err(format!("invalid ulimit type: {name}"));
    }
    // -1 is no limit.
    if *hard != -1 && (*soft == -1 || soft > hard) {
        return Err(format!("ulimit soft limit must be less than or equal to hard limit: {soft} > {hard}"));
    }
    Ok(limit)
}

pub(crate) fn read_map(value: Option<&Value>) -> BTreeMap<String, String> {
    let entries = value.and_then(Value::as_object).into_iter().flatten();
    entries.map(|(k, v)| (k.clone(), v.as_str().map_or_else(|| v.to_string(), str::to_owned))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_refused_in_dockers_words() {
        let cases: [(Result<(), String>, &str); 14] = [
            (check_domain("-bad-"), "-bad- is not a valid domain"),
            (check_domain("ex..com"), "ex..com is not a valid domain"),
            (check_domain("1.2"), "1.2 is not a valid domain"),
            (check_mirror("x"), r#"invalid mirror: unsupported scheme "" in "x""#),
            (
                check_mirror("https://x/?a"),
                r#"invalid mirror: query or fragment at end of the URI "https://x/?a""#,
            ),
            (
                check_mirror("https://u:p@x"),
                r#"invalid mirror: username/password not allowed in URI "https://u:xxxxx@x""#,
            ),
            (check_registry("-x"), "invalid index name (-x). Cannot begin or end with a hyphen"),
            (check_labels(&["a=1".into(), "a=2".into()]), "conflict labels for a=2 and a=1"),
            (parse_ulimit("foo=1").map(drop), "invalid ulimit type: foo"),
            (
                parse_ulimit("nofile=5:1").map(drop),
                "ulimit soft limit must be less than or equal to hard limit: 5 > 1",
            ),
            (parse_ulimit("nofile").map(drop), "invalid ulimit argument: nofile"),
            (
                parse_pool("base=10.0.0.0/8,size=4").map(drop),
                "invalid pool size 4 in 10.0.0.0/8: it is 8 at least and 30 at most",
            ),
            (parse_pool("foo=1").map(drop), "unexpected key 'foo' in 'foo=1'"),
            (
                check_subnet("10.0.0.1/33"),
                "failed to parse bridge address \"10.0.0.1/33\": invalid CIDR address",
            ),
        ];
        for (got, want) in cases {
            assert_eq!(got.unwrap_err(), want);
        }
    }

    #[test]
    fn good_values_are_taken() {
        for domain in ["example.com", ".", "local", "a_b.c-d.", "9gag.com"] {
            check_domain(domain).unwrap();
        }
        check_mirror("https://mirror.example:5000/path/").unwrap();
        check_mirror("quay.io=https://mirror.example/v2/quay").unwrap();
        check_mirror("https://quay.io=https://mirror.example").unwrap_err();
        for wrong in ["*=https://m", "quay=https://m", "=https://m", "quay.io=m", "quay.io=https://u:p@m"] {
            check_mirror(wrong).unwrap_err();
        }
        assert_eq!(registry_name("http://reg:5000"), "reg:5000");
        assert_eq!(parse_pool("base=10.10.0.0/16,size=24").unwrap().size, 24);
        assert_eq!(parse_ulimit("nofile=1024:-1").unwrap().hard, -1);
    }
}
