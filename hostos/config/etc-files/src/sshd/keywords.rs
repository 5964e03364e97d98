//! The keywords of OpenSSH up to 10.0 and of its distributions, with their arguments and whether they are supported.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use super::patterns::has_valid_networks;

/// The type of a keyword's arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Value {
    Choice(&'static str),
    Number,
    Time,
    Port,
    Address,
    Startups,
    Users,
    Destinations,
    Assignments,
    Word,
    Words,
    /// The rest of the line, verbatim.
    Line,
    /// The server's behaviour for this keyword is fixed. The string lists the values that match that behaviour.
    Fixed(&'static str),
}

/// Whether a keyword is obeyed in a `Match` block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InMatch {
    Obeyed,
    Ignored,
    /// The keyword is an error in a `Match` block, and OpenSSH would not start.
    Invalid,
}

const FLAG: Value = Value::Choice("yes no");

const KEYWORDS: &[(&str, Value, InMatch)] = &[
    ("AllowUsers DenyUsers", Value::Users, InMatch::Obeyed),
    ("AllowGroups DenyGroups AcceptEnv AuthorizedKeysFile", Value::Words, InMatch::Obeyed),
    ("AuthenticationMethods PubkeyAuthOptions", Value::Words, InMatch::Obeyed),
    (
        "AllowAgentForwarding DisableForwarding PermitTTY PubkeyAuthentication RefuseConnection StrictModes",
        FLAG,
        InMatch::Obeyed,
    ),
    (
        "AllowTcpForwarding AllowStreamLocalForwarding",
        Value::Choice("yes all no local remote"),
        InMatch::Obeyed,
    ),
    ("GatewayPorts", Value::Choice("yes no clientspecified"), InMatch::Obeyed),
    (
        "PermitRootLogin",
        Value::Choice("yes no prohibit-password without-password forced-commands-only"),
        InMatch::Obeyed,
    ),
    ("PermitOpen PermitListen", Value::Destinations, InMatch::Obeyed),
    ("ForceCommand ChrootDirectory AuthorizedPrincipalsCommand", Value::Line, InMatch::Obeyed),
    ("MaxAuthTries MaxSessions RequiredRSASize", Value::Number, InMatch::Obeyed),
    ("PubkeyAcceptedAlgorithms RevokedKeys", Value::Word, InMatch::Obeyed),
    ("TrustedUserCAKeys AuthorizedPrincipalsFile CASignatureAlgorithms", Value::Word, InMatch::Obeyed),
    ("SetEnv", Value::Assignments, InMatch::Obeyed),
    ("Banner", Value::Word, InMatch::Ignored),
    ("ClientAliveCountMax", Value::Number, InMatch::Ignored),
    ("ClientAliveInterval", Value::Time, InMatch::Ignored),
    ("AddressFamily", Value::Choice("any inet inet6"), InMatch::Invalid),
    ("Ciphers KexAlgorithms MACs", Value::Word, InMatch::Invalid),
    ("ListenAddress", Value::Address, InMatch::Invalid),
    ("LoginGraceTime", Value::Time, InMatch::Invalid),
    ("MaxStartups PerSourceMaxStartups", Value::Startups, InMatch::Invalid),
    ("Port", Value::Port, InMatch::Invalid),
    (
        "PasswordAuthentication KbdInteractiveAuthentication ChallengeResponseAuthentication PermitEmptyPasswords \
         HostbasedAuthentication GSSAPIAuthentication GSSAPIKeyExchange KerberosAuthentication X11Forwarding PermitTunnel \
         PermitUserEnvironment PermitUserRC UseDNS UsePAM PrintMotd PrintLastLog DebianBanner ExposeAuthInfo \
         StreamLocalBindUnlink RSAAuthentication RhostsAuthentication RhostsRSAAuthentication UseLogin \
         SkeyAuthentication PerSourcePenalties",
        Value::Fixed("no"),
        InMatch::Obeyed,
    ),
    ("TCPKeepAlive KeepAlive IgnoreRhosts IgnoreUserKnownHosts", Value::Fixed("yes"), InMatch::Obeyed),
    ("Compression", Value::Fixed("yes|delayed"), InMatch::Obeyed),
    ("HostKey", Value::Fixed("/etc/ssh/ssh_host_ed25519_key"), InMatch::Obeyed),
    ("HostKeyAlgorithms", Value::Fixed("ssh-ed25519"), InMatch::Obeyed),
    ("LogLevel", Value::Fixed("info"), InMatch::Obeyed),
    ("Protocol", Value::Fixed("2"), InMatch::Obeyed),
    ("Subsystem", Value::Fixed("sftp internal-sftp|sftp /*/sftp-server"), InMatch::Obeyed),
    (
        "AuthorizedKeysCommand AuthorizedKeysCommandUser AuthorizedKeysFile2 \
         AuthorizedPrincipalsCommandUser ChannelTimeout CheckMail \
         DSAAuthentication FingerprintHash GSSAPICleanupCredentials GSSAPICleanupCreds GSSAPIEnableK5Users \
         GSSAPIIndicators GSSAPIKexAlgorithms GSSAPIStoreCredentialsOnRekey GSSAPIStrictAcceptorCheck \
         GSSAPIUseSessionCredCache GSSUseSessionCCache HostCertificate HostDSAKey HostKeyAgent \
         HostbasedAcceptedAlgorithms HostbasedAcceptedKeyTypes HostbasedUsesNameFromPacketOnly IPQoS \
         KerberosGetAFSToken KerberosOrLocalPasswd KerberosTgtPassing AFSTokenPassing KerberosTicketCleanup \
         KerberosUniqueCCache KerberosUseKuserok KeyRegenerationInterval LogVerbose ModuliFile \
         PAMAuthenticationViaKbdInt PAMServiceName PerSourceNetBlockSize PerSourcePenaltyExemptList \
         PermitBlacklistedKeys PidFile RDomain RekeyLimit ReverseMappingCheck SecurityKeyProvider ServerKeyBits \
         ShowPatchLevel SshdAuthPath SshdSessionPath StreamLocalBindMask SyslogFacility \
         UnusedConnectionTimeout UsePrivilegeSeparation VerifyReverseMapping VersionAddendum X11DisplayOffset \
         X11MaxDisplays X11UseLocalhost XAuthLocation",
        Value::Fixed("none"),
        InMatch::Obeyed,
    ),
];

/// The server's algorithms. Each entry has a keyword, the algorithms offered by default, and the algorithms offered
/// only on request.
pub(super) const ALGORITHMS: [(&str, &str, &str); 3] = [
    (
        "Ciphers",
        "chacha20-poly1305@openssh.com aes256-gcm@openssh.com aes256-ctr aes192-ctr aes128-ctr",
        "aes128-gcm@openssh.com",
    ),
    (
        "KexAlgorithms",
        "mlkem768x25519-sha256 curve25519-sha256 curve25519-sha256@libssh.org diffie-hellman-group-exchange-sha256 \
         diffie-hellman-group18-sha512 diffie-hellman-group17-sha512 diffie-hellman-group16-sha512 \
         diffie-hellman-group15-sha512 diffie-hellman-group14-sha256",
        "ecdh-sha2-nistp256 ecdh-sha2-nistp384 ecdh-sha2-nistp521",
    ),
    ("MACs", "hmac-sha2-512-etm@openssh.com hmac-sha2-256-etm@openssh.com hmac-sha2-512 hmac-sha2-256", ""),
];

/// Returns every keyword with the type of its arguments.
pub(super) fn all() -> impl Iterator<Item = (&'static str, Value)> {
    KEYWORDS.iter().flat_map(|(names, value, _)| names.split_whitespace().map(|name| (name, *value)))
}

/// Looks up a keyword, ignoring case. The result has the canonical spelling.
pub(super) fn find(word: &str) -> Option<(&'static str, Value, InMatch)> {
    let word = match word.to_lowercase().as_str() {
        "pubkeyacceptedkeytypes" => "PubkeyAcceptedAlgorithms",
        "rsaminsize" => "RequiredRSASize",
        _ => word,
    };
    KEYWORDS.iter().find_map(|(names, value, in_match)| {
        let name = names.split_whitespace().find(|name| name.eq_ignore_ascii_case(word))?;
        Some((name, *value, *in_match))
    })
}

impl Value {
    /// Checks the arguments, of which there is at least one. The error says what is expected.
    pub(super) fn check(self, arguments: &[String]) -> Result<(), String> {
        let one = |valid: &dyn Fn(&str) -> bool| matches!(arguments, [only] if valid(only));
        let each = |valid: &dyn Fn(&str) -> bool| arguments.iter().all(|argument| valid(argument));
        let is_number = |text: &str| text.parse::<u32>().is_ok();
        let is_port = |text: &str| text.parse::<u16>().is_ok_and(|port| port > 0);
        let (valid, expected) = match self {
            Self::Choice(choices) => {
                let valid = one(&|text| choices.split(' ').any(|choice| choice == text));
                return if valid { Ok(()) } else { Err(format!("one of {}", choices.replace(' ', ", "))) };
            }
            Self::Number => (one(&is_number), "a number"),
            Self::Time => (one(&|text| time(text).is_some()), "a time such as 30s or 2m"),
            Self::Port => (one(&is_port), "a port from 1 to 65535"),
            Self::Address => {
                (one(&|text| listen_address(text).is_some()), "an IP address, with or without a port")
            }
            Self::Startups => {
                let valid =
                    |text: &str| matches!(text.split(':').count(), 1 | 3) && text.split(':').all(is_number);
                (one(&|text| text == "none" || valid(text)), "a number, or START:RATE:FULL")
            }
            Self::Users => {
                let valid =
                    |text: &str| text.rsplit_once('@').is_none_or(|(_, hosts)| has_valid_networks(hosts));
                (each(&valid), "USER or USER@ADDRESS, where a network has no host bits set")
            }
            Self::Destinations => {
                let valid =
                    |text: &str| text.rsplit(':').next().is_some_and(|port| port == "*" || is_port(port));
                (one(&|text| matches!(text, "any" | "none")) || each(&valid), "HOST:PORT, any or none")
            }
            Self::Assignments => (each(&|text| text.contains('=')), "NAME=VALUE"),
            Self::Word => (one(&|_| true), "one argument"),
            Self::Words | Self::Line | Self::Fixed(_) => (true, ""),
        };
        if valid { Ok(()) } else { Err(expected.to_owned()) }
    }
}

/// Whether `AuthenticationMethods` with these lists lets a client in with a single key.
pub(super) fn one_key_suffices(lists: &[String]) -> bool {
    lists.iter().any(|list| matches!(list.as_str(), "any" | "publickey"))
}

pub(super) fn time(text: &str) -> Option<Duration> {
    // Unlike in unit files, `M` is a minute.
    match unit_file::parse_span(&text.to_lowercase(), Duration::from_secs(1))? {
        unit_file::TimeSpan::Finite(span) => Some(span).filter(|span| span.as_secs() <= u32::MAX.into()),
        unit_file::TimeSpan::Infinite => None,
    }
}

pub(super) fn listen_address(text: &str) -> Option<(IpAddr, Option<u16>)> {
    let text = text.replacen("localhost", &Ipv4Addr::LOCALHOST.to_string(), 1);
    match text.parse::<SocketAddr>() {
        Ok(address) => Some((address.ip(), Some(address.port()))),
        Err(_) => Some((text.trim_start_matches('[').trim_end_matches(']').parse().ok()?, None)),
    }
}
