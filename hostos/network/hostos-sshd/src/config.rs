//! Loads `sshd_config` in the running server. Each connection uses the settings that the files contain when it arrives.

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use etc_files::Disk;
use etc_files::sshd::{Config, Settings};
use russh::keys::PrivateKey;
use russh::{MethodKind, Preferred, kex};
use tracing::warn;

/// Checks the configuration, for `sshd -t`.
pub(crate) fn test(path: &str) -> ExitCode {
    let config = Config::read(&Disk, path);
    config.problems.iter().for_each(|problem| eprintln!("{problem}"));
    ExitCode::from(if config.error.is_some() { 255 } else { 0 })
}

/// A configuration that follows changes of its files. As with a running OpenSSH, an invalid edit leaves the previous
/// rules in force.
pub(crate) struct Watched {
    path: String,
    last_read: Config,
    in_force: Option<Arc<Config>>,
}

impl Watched {
    pub(crate) fn new(path: &str) -> Self {
        Self { path: path.to_owned(), last_read: Config::default(), in_force: None }
    }

    pub(crate) fn current(&mut self) -> Arc<Config> {
        let config = Config::read(&Disk, &self.path);
        let valid = self.in_force.clone().filter(|old| old.error.is_none());
        if config != self.last_read {
            config.problems.iter().for_each(|problem| warn!("{problem}"));
            if config.error.is_some() && valid.is_some() {
                warn!("the last valid configuration stays in force until sshd restarts");
            }
            self.last_read = config.clone();
        }
        let current = match valid {
            Some(valid) if config.error.is_some() => valid,
            _ => Arc::new(config),
        };
        Arc::clone(self.in_force.insert(current))
    }
}

/// Builds the configuration of the ssh transport protocol.
pub(crate) fn transport(key: PrivateKey, settings: &Settings) -> russh::server::Config {
    let mut config = russh::server::Config::default();
    // These are not algorithms: they announce extensions of the protocol.
    let is_extension =
        |name: &&kex::Name| ["ext-info-", "kex-strict-"].iter().any(|it| name.as_ref().starts_with(it));
    let extensions = config.preferred.kex.iter().filter(is_extension).copied();
    let preferred = Preferred {
        kex: algorithms(settings, "KexAlgorithms").chain(extensions).collect(),
        cipher: algorithms(settings, "Ciphers").collect(),
        mac: algorithms(settings, "MACs").collect(),
        ..config.preferred.clone()
    };
    config.server_id = russh::SshId::Standard("SSH-2.0-rmachine".into());
    config.methods = (&[MethodKind::PublicKey][..]).into();
    config.keys = vec![key];
    config.preferred = preferred;
    config.auth_rejection_time = Duration::from_millis(300);
    config.auth_rejection_time_initial = Some(Duration::ZERO);
    // `Connection` enforces `MaxAuthTries` for rejected keys. russh's limit is higher, because russh also counts
    // attempts with other methods.
    config.max_auth_attempts += settings.number("MaxAuthTries").unwrap_or(0);
    config.inactivity_timeout = None;
    // ssh keepalives are off by default, so that a session survives while the client's computer is suspended. TCP
    // detects clients that are gone.
    config.keepalive_interval = settings.time("ClientAliveInterval").filter(|interval| !interval.is_zero());
    config.keepalive_max = settings.number("ClientAliveCountMax").unwrap_or(3);
    config.nodelay = true;
    config
}

fn algorithms<T: TryFrom<&'static str>>(settings: &Settings, keyword: &str) -> impl Iterator<Item = T> {
    settings.algorithms(keyword).into_iter().filter_map(|name| T::try_from(name).ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn russh_has_every_default_algorithm() {
        let dir = tempfile::tempdir().expect("a directory");
        let key = crate::host_key::load_or_make(&dir.path().join("key")).expect("a key");
        let settings = Settings::default();
        let offered = transport(key, &settings).preferred;
        let ciphers: Vec<&str> = offered.cipher.iter().map(AsRef::as_ref).collect();
        assert_eq!(ciphers, settings.algorithms("Ciphers"));
        let macs: Vec<&str> = offered.mac.iter().map(AsRef::as_ref).collect();
        assert_eq!(macs, settings.algorithms("MACs"));
        let exchanges: Vec<&str> = offered.kex.iter().map(AsRef::as_ref).collect();
        assert!(exchanges.starts_with(&settings.algorithms("KexAlgorithms")), "{exchanges:?}");
        assert!(exchanges.contains(&"kex-strict-s-v00@openssh.com"), "{exchanges:?}");
    }
}
