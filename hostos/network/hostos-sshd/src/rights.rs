//! Parses the options that precede a key in `authorized_keys` and restrict its use, as described in sshd(8).

use std::net::IpAddr;

use etc_files::sshd::{is_like, matches_address};
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

use crate::login::Direction;

/// What a client may do. A key without options allows everything.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rights {
    /// The forced command, which replaces whatever the client requests.
    pub(crate) command: Option<String>,
    pub(crate) terminal: bool,
    /// Whether ports and sockets may be forwarded, in either direction.
    pub(crate) forwarding: bool,
    pub(crate) agent: bool,
    /// Whether a FIDO key must be touched for each login.
    pub(crate) needs_touch: bool,
    /// The destinations that connections are restricted to, if any.
    pub(crate) open: Option<Vec<HostPortPattern>>,
    /// The addresses that listeners are restricted to, if any.
    pub(crate) listen: Option<Vec<HostPortPattern>>,
    /// The key's line, if the key belongs to a user of the cluster.
    pub(crate) user: Option<crate::keys::UserLine>,
}

impl Default for Rights {
    fn default() -> Self {
        Self {
            command: None,
            terminal: true,
            forwarding: true,
            agent: true,
            needs_touch: true,
            open: None,
            listen: None,
            user: None,
        }
    }
}

/// A pattern `HOST:PORT`, in which either part may be `*`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HostPortPattern {
    host: String,
    port: Option<u32>,
}

/// Why a key's options deny the login.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum OptionError {
    #[error("unknown option `{0}`")]
    Unknown(String),
    #[error("option `{0}` is not supported")]
    Unsupported(&'static str),
    #[error("option `{name}` has no valid value: `{value}`")]
    Value { name: String, value: String },
    #[error("the client's address {0} is not in `from`")]
    From(IpAddr),
    #[error("the key has expired")]
    Expired,
}

impl Rights {
    /// Evaluates a key's options for a client that connects from `peer` at the time `now`, and returns the client's
    /// rights. `options` comes from [`split`].
    pub(crate) fn of(options: &str, peer: IpAddr, now: Timestamp) -> Result<Self, OptionError> {
        let mut rights = Self::default();
        for option in list(options) {
            rights.apply(option, peer, now)?;
        }
        Ok(rights)
    }

    fn apply(&mut self, option: &str, peer: IpAddr, now: Timestamp) -> Result<(), OptionError> {
        let (name, value) =
            option.split_once('=').map_or((option, None), |(name, value)| (name, Some(value)));
        let name = name.to_ascii_lowercase();
        let invalid =
            || OptionError::Value { name: name.clone(), value: value.unwrap_or_default().to_owned() };
        let text = || value.and_then(unquoted).ok_or_else(invalid);
        let pattern = || text().and_then(|text| HostPortPattern::read(&text).ok_or_else(invalid));
        match name.as_str() {
            "restrict" => {
                self.terminal = false;
                self.forwarding = false;
                self.agent = false;
            }
            "pty" => self.terminal = true,
            "no-pty" => self.terminal = false,
            "port-forwarding" => self.forwarding = true,
            "no-port-forwarding" => self.forwarding = false,
            "agent-forwarding" => self.agent = true,
            "no-agent-forwarding" => self.agent = false,
            "no-touch-required" => self.needs_touch = false,
            "command" => self.command = Some(text()?),
            "permitopen" => self.open.get_or_insert_default().push(pattern()?),
            "permitlisten" => self.listen.get_or_insert_default().push(pattern()?),
            "from" if !matches_address(&text()?, peer) => return Err(OptionError::From(peer)),
            "expiry-time" if time(&text()?).ok_or_else(invalid)? <= now => return Err(OptionError::Expired),
            // Neither X11, tunnels nor `~/.ssh/rc` exist here, and OpenSSH ignores `environment` by default.
            "from" | "expiry-time" | "x11-forwarding" | "no-x11-forwarding" | "user-rc" | "no-user-rc"
            | "environment" | "tunnel" => {}
            "cert-authority" => return Err(OptionError::Unsupported("cert-authority")),
            "principals" => return Err(OptionError::Unsupported("principals")),
            "verify-required" => return Err(OptionError::Unsupported("verify-required")),
            _ => return Err(OptionError::Unknown(name)),
        }
        Ok(())
    }

    /// Whether the client may connect to this host and port.
    pub(crate) fn may_open(&self, host: &str, port: u32) -> bool {
        self.forwarding && allows(self.open.as_deref(), host, port)
    }

    /// Whether the client may listen on this host and port.
    pub(crate) fn may_listen(&self, host: &str, port: u32) -> bool {
        self.forwarding && allows(self.listen.as_deref(), host, port)
    }
}

/// Whether one argument of `PermitOpen` or `PermitListen` allows this host and port. If an argument of `PermitListen`
/// names only a port, it allows that port on any host.
pub(crate) fn permits(text: &str, direction: Direction, host: &str, port: u32) -> bool {
    let Some(mut pattern) = HostPortPattern::read(text) else { return false };
    if matches!(direction, Direction::Remote) && (!text.contains(':') || is_like(&pattern.host, host)) {
        pattern.host = "*".into();
    }
    allows(Some(&[pattern]), host, port)
}

fn allows(patterns: Option<&[HostPortPattern]>, host: &str, port: u32) -> bool {
    let Some(patterns) = patterns else { return true };
    patterns.iter().any(|pattern| {
        pattern.port.is_none_or(|allowed| allowed == port) && (pattern.host == "*" || pattern.host == host)
    })
}

impl HostPortPattern {
    /// Parses a pattern. `permitlisten` may omit the host.
    fn read(text: &str) -> Option<Self> {
        let (host, port) = text.rsplit_once(':').unwrap_or(("localhost", text));
        let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
        match port {
            "*" => Some(Self { host, port: None }),
            _ => port.parse().ok().map(|port| Self { host, port: Some(port) }),
        }
    }
}

/// Splits a line into the key's options and the rest. The options end at the first blank outside quotes.
pub(crate) fn split(line: &str) -> (&str, &str) {
    let end = unquoted_position(line, |c| c == ' ' || c == '\t').unwrap_or(line.len());
    (&line[..end], line[end..].trim_start())
}

fn list(options: &str) -> impl Iterator<Item = &str> {
    let mut rest = Some(options);
    std::iter::from_fn(move || {
        let text = rest?;
        let end = unquoted_position(text, |c| c == ',');
        rest = end.map(|end| &text[end + 1..]);
        Some(&text[..end.unwrap_or(text.len())])
    })
    .filter(|option| !option.is_empty())
}

fn unquoted_position(text: &str, wanted: impl Fn(char) -> bool) -> Option<usize> {
    let mut quoted = false;
    let mut escaped = false;
    text.char_indices().find_map(|(at, c)| {
        let plain = !escaped;
        escaped = plain && c == '\\';
        if c == '"' && plain {
            quoted = !quoted;
        }
        (!quoted && plain && wanted(c)).then_some(at)
    })
}

/// Removes the quotes around a value. Only quotes can be escaped inside it.
fn unquoted(value: &str) -> Option<String> {
    Some(value.strip_prefix('"')?.strip_suffix('"')?.replace("\\\"", "\""))
}

/// Parses `YYYYMMDD[HHMM[SS]]` in the machine's time zone, or in UTC if `Z` follows.
fn time(text: &str) -> Option<Timestamp> {
    let (digits, zone) = match text.strip_suffix(['Z', 'z']) {
        Some(digits) => (digits, TimeZone::UTC),
        None => (text, TimeZone::system()),
    };
    if !digits.bytes().all(|byte| byte.is_ascii_digit()) || !matches!(digits.len(), 8 | 12 | 14) {
        return None;
    }
    let part = |from: usize, to: usize| digits.get(from..to).map_or(Some(0), |part| part.parse().ok());
    let at = DateTime::new(
        digits[..4].parse().ok()?,
        part(4, 6)?,
        part(6, 8)?,
        part(8, 10)?,
        part(10, 12)?,
        part(12, 14)?,
        0,
    );
    Some(at.ok()?.to_zoned_datetime(zone).ok()?.timestamp())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(options: &str) -> Result<Rights, OptionError> {
        Rights::of(options, "192.0.2.7".parse().unwrap(), "2026-05-01T12:00:00Z".parse().unwrap())
    }

    #[test]
    fn options_end_at_a_blank_outside_of_quotes() {
        let line = r#"from="10.0.0.0/8",command="echo \"a b\", c" ssh-ed25519 AAAA me"#;
        let (options, key) = split(line);
        assert_eq!(key, "ssh-ed25519 AAAA me");
        assert_eq!(
            list(options).collect::<Vec<_>>(),
            [r#"from="10.0.0.0/8""#, r#"command="echo \"a b\", c""#]
        );
        assert_eq!(of(r#"command="echo \"a b\", c""#).unwrap().command.unwrap(), r#"echo "a b", c"#);
    }

    #[test]
    fn a_restricted_key_gets_back_only_what_follows() {
        let rights = of("restrict,pty").unwrap();
        assert!(rights.terminal && !rights.forwarding && !rights.agent);
        assert!(!of("pty,restrict").unwrap().terminal);
        assert_eq!(of("").unwrap(), Rights::default());
        assert_eq!(of("No-X11-Forwarding").unwrap(), Rights::default());
    }

    #[test]
    fn a_key_is_good_from_its_places_only() {
        for good in ["192.0.2.7", "192.0.2.0/24", "10.0.0.1,192.0.2.*", "192.0.2.?", "0.0.0.0/0"] {
            assert_eq!(of(&format!("from=\"{good}\"")), Ok(Rights::default()), "{good}");
        }
        for bad in ["10.0.0.0/8", "*,!192.0.2.7", "host.example", "2001:db8::/32", "192.0.2.7/99", ""] {
            assert!(matches!(of(&format!("from=\"{bad}\"")), Err(OptionError::From(_))), "{bad}");
        }
    }

    #[test]
    fn a_key_expires() {
        assert!(of("expiry-time=\"20260502Z\"").is_ok());
        assert!(of("expiry-time=\"202605011201Z\"").is_ok());
        assert_eq!(of("expiry-time=\"20260501115959Z\""), Err(OptionError::Expired));
        assert!(matches!(of("expiry-time=\"tomorrow\""), Err(OptionError::Value { .. })));
    }

    #[test]
    fn forwarding_can_be_limited_to_places() {
        let rights = of(r#"permitopen="localhost:80",permitopen="10.0.0.1:*",permitlisten="8080""#).unwrap();
        assert!(rights.may_open("localhost", 80) && rights.may_open("10.0.0.1", 9));
        assert!(!rights.may_open("localhost", 81) && !rights.may_open("10.0.0.2", 9));
        assert!(rights.may_listen("localhost", 8080) && !rights.may_listen("localhost", 8081));
    }

    #[test]
    fn what_is_not_understood_opens_nothing() {
        assert_eq!(of("no-such"), Err(OptionError::Unknown("no-such".into())));
        assert_eq!(of("cert-authority"), Err(OptionError::Unsupported("cert-authority")));
        assert!(matches!(of("command=true"), Err(OptionError::Value { .. })));
    }
}
