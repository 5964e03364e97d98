//! Parses the options of the `journald` and `syslog` log drivers, and formats output lines as their messages.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use time::OffsetDateTime;

use crate::record::Record;
use crate::spec::stdio::{attributes, tag};
use crate::timestamp::{self, Nanos};

/// The socket of journald's native protocol.
pub const JOURNAL_SOCKET: &str = "/run/systemd/journal/socket";
const FACILITIES: &str = "kern user mail daemon auth syslog lpr news uucp cron authpriv ftp - - - - \
    local0 local1 local2 local3 local4 local5 local6 local7";

/// The destination and format of one container's log lines.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Destination {
    address: Address,
    format: Format,
}

/// A log server's socket.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Address {
    /// A Unix socket, which may be a datagram or a stream socket.
    Unix(PathBuf),
    Udp(String, u16),
    Tcp(String, u16),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum Format {
    Journal { fields: BTreeMap<String, String> },
    Syslog { header: Header, facility: usize, tag: String, host: String },
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
enum Header {
    Local,
    Rfc3164,
    Rfc5424,
    Rfc5424Micro,
}

/// Whether this driver sends lines to a server, besides keeping a copy for `docker logs`.
pub(crate) fn forwards(driver: &str) -> bool {
    matches!(driver, "journald" | "syslog")
}

/// Validates an option of the `journald` or `syslog` driver.
pub(crate) fn check_option(driver: &str, key: &str, value: &str) -> Result<(), String> {
    match (driver, key) {
        (_, "labels" | "labels-regex" | "env" | "env-regex" | "tag" | "cache-compress") => Ok(()),
        (_, "cache-disabled") if value == "false" => Ok(()),
        (_, "cache-disabled") => {
            Err("cache-disabled is not supported: lines are sent from the cache; set cache-max-size".into())
        }
        (_, "cache-max-size") if engine_api::size::parse(value).is_some_and(|size| size > 0) => Ok(()),
        (_, "cache-max-file") if value.parse::<u32>().is_ok_and(|files| files > 0) => Ok(()),
        (_, "cache-max-size" | "cache-max-file") => Err(format!("invalid value for {key}: '{value}'")),
        ("syslog", "syslog-address") => address(value).map(drop),
        ("syslog", "syslog-facility") => facility(value).map(drop),
        ("syslog", "syslog-format") => header(value).map(drop),
        ("syslog", _) if key.starts_with("syslog-tls-") => Err(no_tls(key)),
        _ => Err(format!("unknown log opt '{key}' for {driver} log driver")),
    }
}

fn no_tls(what: &str) -> String {
    format!("{what} is not supported: send to a local syslog relay that speaks TLS")
}

fn address(text: &str) -> Result<Address, String> {
    let invalid = || format!("syslog-address should be in form proto://address, got {text}");
    let server = |rest: &str| {
        let authority: http::uri::Authority = rest.trim_end_matches('/').parse().ok()?;
        let port = match authority.as_str().strip_prefix(authority.host())? {
            "" => 514,
            _ => authority.port_u16()?,
        };
        Some((authority.host().trim_matches(['[', ']']).to_owned(), port))
            .filter(|(host, _)| !host.is_empty())
    };
    match text.split_once("://") {
        None if text.is_empty() => Ok(Address::Unix("/dev/log".into())),
        Some(("unix" | "unixgram", path)) if path.starts_with('/') => Ok(Address::Unix(path.into())),
        Some(("udp", rest)) => server(rest).map(|(host, port)| Address::Udp(host, port)).ok_or_else(invalid),
        Some(("tcp", rest)) => server(rest).map(|(host, port)| Address::Tcp(host, port)).ok_or_else(invalid),
        Some(("tcp+tls", _)) => Err(no_tls("syslog-address tcp+tls")),
        _ => Err(invalid()),
    }
}

fn facility(text: &str) -> Result<usize, String> {
    let name = if text.is_empty() { "daemon" } else { text };
    let named = FACILITIES.split(' ').position(|known| known == name && known != "-");
    let number = named.or_else(|| text.parse().ok().filter(|number| *number < 24));
    number.ok_or_else(|| format!("invalid syslog facility '{text}': use a name such as daemon or local0"))
}

fn header(text: &str) -> Result<Header, String> {
    match text {
        "" => Ok(Header::Local),
        "rfc3164" => Ok(Header::Rfc3164),
        "rfc5424" => Ok(Header::Rfc5424),
        "rfc5424micro" => Ok(Header::Rfc5424Micro),
        _ => Err(format!("invalid syslog format '{text}': use rfc3164, rfc5424 or rfc5424micro")),
    }
}

impl Destination {
    /// Returns a container's log destination, or `None` if its driver only writes files. `host` is the machine's host
    /// name.
    pub fn of(record: &Record, host: &str) -> Result<Option<Self>, String> {
        let config = &record.host.log_config;
        if !forwards(&config.kind) {
            return Ok(None);
        }
        let option = |key: &str| config.config.get(key).map_or("", String::as_str);
        let template = Some(option("tag")).filter(|text| !text.is_empty()).unwrap_or("{{.ID}}");
        let tag = tag(record, template).map_err(|error| format!("tag: {error}"))?;
        if config.kind == "syslog" {
            let header = header(option("syslog-format"))?;
            let facility = facility(option("syslog-facility"))?;
            let format = Format::Syslog { header, facility, tag, host: host.to_owned() };
            return Ok(Some(Self { address: address(option("syslog-address"))?, format }));
        }
        let mut fields: BTreeMap<_, _> =
            attributes(record)?.into_iter().map(|(key, value)| (field_name(&key), value)).collect();
        fields.retain(|name, _| !matches!(name.as_str(), "" | "MESSAGE" | "PRIORITY"));
        let own = [
            ("CONTAINER_ID", crate::names::short(&record.id)),
            ("CONTAINER_ID_FULL", &record.id),
            ("CONTAINER_NAME", &record.name),
            ("CONTAINER_TAG", &tag),
            ("IMAGE_NAME", &record.config.image),
            ("SYSLOG_IDENTIFIER", &tag),
        ];
        fields.extend(own.map(|(name, value)| (name.to_owned(), value.to_owned())));
        Ok(Some(Self { address: Address::Unix(JOURNAL_SOCKET.into()), format: Format::Journal { fields } }))
    }

    pub fn address(&self) -> &Address {
        &self.address
    }

    /// Formats a line that process `pid` wrote at `time`. For syslog, an empty line gives `None`.
    pub fn message(&self, line: &[u8], stderr: bool, time: Nanos, pid: i32) -> Option<Vec<u8>> {
        let text = line.strip_suffix(b"\n").unwrap_or(line);
        let severity = if stderr { 3 } else { 6 };
        match &self.format {
            Format::Journal { fields } => {
                let mut out = format!("PRIORITY={severity}\n").into_bytes();
                put_field(&mut out, "MESSAGE", text);
                put_field(&mut out, "SYSLOG_TIMESTAMP", timestamp::rfc3339(time).as_bytes());
                if text.len() == line.len() {
                    put_field(&mut out, "CONTAINER_PARTIAL_MESSAGE", b"true");
                }
                for (name, value) in fields {
                    put_field(&mut out, name, value.as_bytes());
                }
                Some(out)
            }
            Format::Syslog { .. } if text.is_empty() => None,
            Format::Syslog { header, facility, tag, host } => {
                let iso = timestamp::rfc3339_padded(time);
                let head = match header {
                    Header::Local => format!("{} {tag}[{pid}]:", bsd_time(time)),
                    Header::Rfc3164 => format!("{} {host} {tag}[{pid}]:", bsd_time(time)),
                    Header::Rfc5424 => format!("1 {iso:.19}Z {host} {tag} {pid} {tag} -"),
                    Header::Rfc5424Micro => format!("1 {iso:.26}Z {host} {tag} {pid} {tag} -"),
                };
                Some([format!("<{}>{head} ", facility * 8 + severity).as_bytes(), text, b"\n"].concat())
            }
        }
    }
}

/// Converts a key such as `com.example.tier` to the field name `COM_EXAMPLE_TIER`. Leading underscores are removed,
/// because journald reserves names that start with an underscore.
fn field_name(key: &str) -> String {
    let name = key.to_ascii_uppercase().replace(|c: char| !c.is_ascii_alphanumeric(), "_");
    name.trim_start_matches('_').to_owned()
}

fn put_field(out: &mut Vec<u8>, name: &str, value: &[u8]) {
    out.extend_from_slice(name.as_bytes());
    if value.contains(&b'\n') {
        out.push(b'\n');
        out.extend_from_slice(&(value.len() as u64).to_le_bytes());
    } else {
        out.push(b'=');
    }
    out.extend_from_slice(value);
    out.push(b'\n');
}

/// Formats a time in UTC like `Nov 11 23:10:15`, padding a one-digit day with a space.
fn bsd_time(time: Nanos) -> String {
    let t = OffsetDateTime::from_unix_timestamp_nanos(time.into()).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    format!("{:.3} {:2} {:02}:{:02}:{:02}", t.month().to_string(), t.day(), t.hour(), t.minute(), t.second())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(driver: &str, options: &[(&str, &str)], line: &str, stderr: bool) -> String {
        let mut record = Record { id: "0123456789abcdef".into(), name: "web".into(), ..Record::default() };
        record.config.image = "nginx".into();
        record.config.env = Some(vec!["_a.b=1\n2".into(), "OTHER=x".into()]);
        record.host.log_config.kind = driver.into();
        record.host.log_config.config.extend(options.iter().map(|(k, v)| (k.to_string(), v.to_string())));
        let destination = Destination::of(&record, "m1").unwrap().unwrap();
        let message = destination.message(line.as_bytes(), stderr, 1_793_574_615_120_000_000, 7);
        String::from_utf8(message.unwrap_or_default()).unwrap()
    }

    #[test]
    fn syslog_formats() {
        assert_eq!(message("syslog", &[], "hi\n", false), "<30>Nov  1 23:10:15 0123456789ab[7]: hi\n");
        assert_eq!(message("syslog", &[], "\n", false), "");
        for (format, expected) in [
            ("rfc3164", "<131>Nov  1 23:10:15 m1 web[7]: hi\n"),
            ("rfc5424", "<131>1 2026-11-01T23:10:15Z m1 web 7 web - hi\n"),
            ("rfc5424micro", "<131>1 2026-11-01T23:10:15.120000Z m1 web 7 web - hi\n"),
        ] {
            let options = [("syslog-format", format), ("syslog-facility", "local0"), ("tag", "{{.Name}}")];
            assert_eq!(message("syslog", &options, "hi", true), expected);
        }
    }

    #[test]
    fn journal_fields() {
        assert_eq!(
            message("journald", &[("env", "_a.b"), ("tag", "t")], "hi\n", true),
            "PRIORITY=3\nMESSAGE=hi\nSYSLOG_TIMESTAMP=2026-11-01T23:10:15.12Z\nA_B\n\x03\0\0\0\0\0\0\x001\n2\n\
             CONTAINER_ID=0123456789ab\nCONTAINER_ID_FULL=0123456789abcdef\nCONTAINER_NAME=web\n\
             CONTAINER_TAG=t\nIMAGE_NAME=nginx\nSYSLOG_IDENTIFIER=t\n"
        );
    }

    #[test]
    fn options_are_checked() {
        assert_eq!(address("udp://logs.example"), Ok(Address::Udp("logs.example".into(), 514)));
        assert_eq!(address("tcp://[::1]:601"), Ok(Address::Tcp("::1".into(), 601)));
        for bad in ["logs:514", "tcp://", "tcp://a:99999", "http://a", "unix://log", "tcp+tls://a"] {
            assert!(address(bad).is_err(), "{bad}");
        }
        assert_eq!((facility("local7"), facility("4")), (Ok(23), Ok(4)));
        assert!(facility("-").is_err() && facility("24").is_err());
        let unknown = check_option("journald", "syslog-format", "rfc5424");
        assert_eq!(unknown.unwrap_err(), "unknown log opt 'syslog-format' for journald log driver");
    }
}
