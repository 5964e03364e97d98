//! `getent`: looks up users, groups and addresses by name or number.

use std::ffi::OsString;
use std::fs;
use std::net::IpAddr;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use crate::accounts::{self, GROUP, PASSWD};

const USAGE: &str = "Usage: getent passwd|group|hosts|ahosts|ahostsv4|ahostsv6 [KEY]...";
/// getent's exit code for a key without an entry.
const NOT_FOUND: u8 = 2;
const LOOKUP_LIMIT: Duration = Duration::from_secs(15);

pub(crate) fn run(args: Vec<OsString>) -> ExitCode {
    let words: Vec<String> = args.iter().skip(1).map(|arg| arg.to_string_lossy().into_owned()).collect();
    if let Some(option) = words.iter().find(|word| word.starts_with('-')) {
        return crate::failed("getent", &format!("option `{option}` is not supported\n{USAGE}"));
    }
    let Some((database, keys)) = words.split_first() else { return crate::failed("getent", USAGE) };
    let find: &dyn Fn(&str) -> Option<String> = match database.as_str() {
        "passwd" => &|key| accounts::line(PASSWD, key),
        "group" => &|key| accounts::line(GROUP, key),
        "hosts" => &host,
        "ahosts" => &|key| addresses(key, |_| true),
        "ahostsv4" => &|key| addresses(key, IpAddr::is_ipv4),
        "ahostsv6" => &|key| addresses(key, IpAddr::is_ipv6),
        other => return crate::failed("getent", &format!("Unknown database: {other}\n{USAGE}")),
    };
    if keys.is_empty() {
        let file = match database.as_str() {
            "passwd" => PASSWD,
            "group" => GROUP,
            "hosts" => "/etc/hosts",
            _ => return crate::failed("getent", "name what to look for"),
        };
        print!("{}", fs::read_to_string(file).unwrap_or_default());
        return ExitCode::SUCCESS;
    }
    let mut code = 0;
    for key in keys {
        match find(key) {
            Some(found) => println!("{found}"),
            None => code = NOT_FOUND,
        }
    }
    ExitCode::from(code)
}

fn host(key: &str) -> Option<String> {
    // Reverse lookups use only /etc/hosts.
    if let Ok(address) = key.parse::<IpAddr>() {
        let text = fs::read_to_string("/etc/hosts").unwrap_or_default();
        let names = text.lines().find_map(|line| {
            let (first, names) = line.split('#').next()?.trim().split_once(char::is_whitespace)?;
            (first.parse() == Ok(address)).then(|| names.split_whitespace().collect::<Vec<_>>().join(" "))
        });
        return names.map(|names| format!("{key:<15} {names}"));
    }
    let found = hostos_names::lookup(key, Instant::now() + LOOKUP_LIMIT).ok()?;
    // Show only one address family, preferring IPv6.
    let newer = found.iter().any(IpAddr::is_ipv6);
    let lines = found.iter().filter(|address| address.is_ipv6() == newer);
    Some(lines.map(|address| format!("{:<15} {key}", address.to_string())).collect::<Vec<_>>().join("\n"))
}

fn addresses(key: &str, wanted: impl Fn(&IpAddr) -> bool) -> Option<String> {
    let found = hostos_names::lookup(key, Instant::now() + LOOKUP_LIMIT).ok()?;
    let mut lines = Vec::new();
    for (at, address) in found.iter().filter(|address| wanted(address)).enumerate() {
        let address = address.to_string();
        lines.push(format!("{address:<15} STREAM {}", if at == 0 { key } else { "" }).trim_end().to_owned());
        lines.extend(["DGRAM", "RAW"].map(|kind| format!("{address:<15} {kind}")));
    }
    (!lines.is_empty()).then(|| lines.join("\n"))
}
