//! Decides whether a key may log in to an account, and with which rights. Both `sshd_config` and the key's options must
//! allow it.

use std::path::Path;
use std::sync::Arc;

use etc_files::sshd::{Client, Config, Settings, is_like};
use russh::keys::ssh_key::{Algorithm, Certificate, PublicKey};

use crate::accounts::{self, Account};
use crate::keys;
use crate::rights::{self, Rights};
use crate::session::Ends;

/// A client that has logged in.
#[derive(Clone)]
pub(crate) struct Login {
    pub(crate) account: Arc<Account>,
    pub(crate) settings: Settings,
    key: Rights,
}

/// Which way a forwarded connection is opened.
#[derive(Clone, Copy)]
pub(crate) enum Direction {
    /// The connection is opened from this machine, as with `ssh -L`.
    Local,
    /// The connection arrives at this machine, as with `ssh -R`.
    Remote,
}

/// What a client logs in with.
#[derive(Clone, Copy)]
pub(crate) struct Credential<'a> {
    pub(crate) key: &'a PublicKey,
    /// The algorithm of the client's signature.
    pub(crate) algorithm: &'a Algorithm,
    pub(crate) certificate: Option<&'a Certificate>,
}

/// A login attempt, with the requested account and the settings that apply to the client.
pub(crate) struct Attempt {
    account: Account,
    pub(crate) settings: Settings,
    refusal: Option<&'static str>,
    ends: Ends,
}

impl Attempt {
    pub(crate) fn new(config: &Config, etc: &Path, user: &str, ends: Ends) -> Option<Self> {
        let account = accounts::find(etc, user)?;
        let file = std::fs::read_to_string(etc.join("group")).unwrap_or_default();
        let own = passwd_file::groups(&file).filter(|group| account.groups.contains(&group.gid));
        let groups: Vec<String> = own.map(|group| group.name).collect();
        let client = Client {
            user,
            uid: account.uid,
            groups: &groups,
            address: ends.client.ip(),
            server: ends.server,
        };
        let settings = config.settings(&client);
        let refusal =
            if config.error.is_some() { Some("an error in sshd_config") } else { settings.refusal(&client) };
        Some(Self { account, settings, refusal, ends })
    }

    /// Checks a credential. The error names the setting that rejects the key, or is `None` if the key is simply not
    /// authorized.
    pub(crate) fn check(self, credential: Credential<'_>) -> Result<Login, Option<&'static str>> {
        let Self { account, settings, refusal, ends } = self;
        let Credential { key, algorithm, certificate } = credential;
        let algorithm =
            if certificate.is_some() { algorithm.to_certificate_type() } else { algorithm.to_string() };
        let bits = key.key_data().rsa().map(|rsa| rsa.key_size() as usize);
        let refusals = [
            (
                "PubkeyAcceptedAlgorithms",
                !settings.allows_algorithm("PubkeyAcceptedAlgorithms", algorithm.as_str()),
            ),
            ("RequiredRSASize", bits.is_some_and(|bits| Some(bits) < settings.number("RequiredRSASize"))),
            (
                "RevokedKeys",
                settings.word("RevokedKeys").is_some_and(|path| keys::is_revoked(Path::new(path), key)),
            ),
        ];
        if let Some(keyword) =
            refusal.or(refusals.into_iter().find_map(|(it, refuses)| refuses.then_some(it)))
        {
            return Err(Some(keyword));
        }
        let key = match certificate {
            Some(certificate) => {
                crate::certificate::authorized(certificate, &account, &settings, ends.client.ip())?
            }
            None => keys::authorized(&account, &settings, key, ends.client.ip()).ok_or(None)?,
        };
        if account.uid == 0
            && settings.word("PermitRootLogin") == Some("forced-commands-only")
            && key.command.is_none()
        {
            return Err(Some("PermitRootLogin"));
        }
        Ok(Login { account: Arc::new(account), settings, key })
    }
}

impl Login {
    /// Returns the forced command, which replaces whatever the client requests.
    pub(crate) fn command(&self) -> Option<&str> {
        self.settings.word("ForceCommand").or(self.key.command.as_deref())
    }

    pub(crate) fn cluster_user(&self) -> Option<&keys::UserLine> {
        self.key.user.as_ref()
    }

    pub(crate) fn needs_touch(&self) -> bool {
        self.key.needs_touch
    }

    pub(crate) fn may_use_terminal(&self) -> bool {
        self.key.terminal && self.settings.word("PermitTTY") != Some("no")
    }

    pub(crate) fn may_use_agent(&self) -> bool {
        self.key.agent && self.may_forward("AllowAgentForwarding", Direction::Local)
    }

    pub(crate) fn may_use_port(&self, direction: Direction, host: &str, port: u32) -> bool {
        let (by_key, keyword) = match direction {
            Direction::Local => (self.key.may_open(host, port), "PermitOpen"),
            Direction::Remote => (self.key.may_listen(host, port), "PermitListen"),
        };
        let permits = |pattern: &String| pattern == "any" || rights::permits(pattern, direction, host, port);
        by_key
            && self.may_forward("AllowTcpForwarding", direction)
            && self.settings.first(keyword).is_none_or(|places| places.iter().any(permits))
    }

    /// Whether unix sockets may be forwarded. As in OpenSSH 9, any restriction of port forwarding also forbids sockets.
    pub(crate) fn may_use_socket(&self, direction: Direction) -> bool {
        let limit = if matches!(direction, Direction::Local) { "PermitOpen" } else { "PermitListen" };
        self.key.forwarding
            && self.may_forward("AllowStreamLocalForwarding", direction)
            && self.may_forward("AllowTcpForwarding", direction)
            && self.settings.first(limit).is_none_or(|places| places == ["any"])
    }

    /// Returns whether the client may set this environment variable. By default, only variables that describe the
    /// client are allowed, and no variable that changes what programs do.
    pub(crate) fn may_set(&self, name: &str) -> bool {
        match self.settings.first("AcceptEnv") {
            Some(_) => self.settings.all("AcceptEnv").any(|pattern| is_like(pattern, name)),
            None => matches!(name, "LANG" | "COLORTERM" | "NO_COLOR" | "TZ") || name.starts_with("LC_"),
        }
    }

    /// Returns the variables of `SetEnv`, which override all others.
    pub(crate) fn variables(&self) -> impl Iterator<Item = (String, String)> {
        let pairs = self.settings.first("SetEnv").unwrap_or_default().iter().rev();
        pairs.filter_map(|pair| pair.split_once('=')).map(|(name, value)| (name.to_owned(), value.to_owned()))
    }

    fn may_forward(&self, keyword: &str, direction: Direction) -> bool {
        self.settings.word("DisableForwarding") != Some("yes")
            && matches!(
                (self.settings.word(keyword), direction),
                (None | Some("yes" | "all"), _)
                    | (Some("local"), Direction::Local)
                    | (Some("remote"), Direction::Remote)
            )
    }
}
