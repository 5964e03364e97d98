//! Reads `known_hosts` and decides whether to trust a server's key. russh's own reader supports neither patterns nor
//! `@revoked`.

use std::fs::File;
use std::io::Write as _;

use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;
use russh::keys::{HashAlg, PublicKey, parse_public_key_base64};

use crate::options::Settings;

/// The `known_hosts` entries for one server.
pub(crate) struct KnownHost {
    name: String,
    pub(crate) keys: Vec<PublicKey>,
    revoked: Vec<PublicKey>,
}

impl KnownHost {
    pub(crate) fn read(settings: &Settings, port: u16) -> Result<Self> {
        let name = match (settings.get("hostkeyalias"), settings.get("hostname").to_lowercase()) {
            ("", host) if port == 22 => host,
            ("", host) => format!("[{host}]:{port}"),
            (alias, _) => alias.to_owned(),
        };
        let mut known = Self { name, keys: Vec::new(), revoked: Vec::new() };
        for file in ["userknownhostsfile", "globalknownhostsfile"]
            .into_iter()
            .flat_map(|it| settings.get(it).split_whitespace())
        {
            for line in crate::read_optional(&crate::expand(file)?)?.lines() {
                let (list, line) = match line.trim_start().strip_prefix("@revoked") {
                    Some(rest) => (&mut known.revoked, rest),
                    None => (&mut known.keys, line),
                };
                if let Some(key) = line.split_whitespace().nth(2)
                    && is_about(line, &known.name)
                {
                    list.extend(parse_public_key_base64(key).ok());
                }
            }
        }
        Ok(known)
    }

    /// Verifies the server's key. An unknown key is stored if the settings or the user accept it.
    pub(crate) fn verify(&self, settings: &Settings, key: &PublicKey) -> Result<()> {
        let name = &self.name;
        let fingerprint = key.fingerprint(HashAlg::Sha256);
        let is_in = |keys: &[PublicKey]| keys.iter().any(|known| known.key_data() == key.key_data());
        ensure!(!is_in(&self.revoked), "the key of {name} is revoked");
        if is_in(&self.keys) {
            return Ok(());
        }
        let policy = settings.get("stricthostkeychecking").to_lowercase();
        if !self.keys.is_empty() {
            let changed = format!("the key of {name} has changed to {fingerprint}");
            ensure!(
                policy == "no" || policy == "off",
                "{changed}; if that is expected, run ssh-keygen -R '{name}'"
            );
            settings.warn(&changed);
            return Ok(());
        }
        let unknown = format!("{name} has the unknown key {fingerprint}");
        let is_accepted = match policy.as_str() {
            "no" | "off" | "accept-new" => true,
            "yes" => false,
            _ if settings.is("batchmode", "yes") => false,
            _ => crate::terminal::ask(&format!("{unknown}.\nContinue connecting (yes/no)? "))
                .is_ok_and(|it| it == "yes"),
        };
        ensure!(is_accepted, "{unknown}; add it to known_hosts, or use -o StrictHostKeyChecking=accept-new");
        settings.warn(&match self.store(settings, key) {
            Ok(()) => format!("Permanently added '{name}' to the list of known hosts."),
            Err(error) => format!("cannot add '{name}' to the list of known hosts: {error:#}"),
        });
        Ok(())
    }

    fn store(&self, settings: &Settings, key: &PublicKey) -> Result<()> {
        let file =
            settings.get("userknownhostsfile").split_whitespace().next().filter(|file| *file != "none");
        let path = crate::expand(file.context("there is no file")?)?;
        crate::prepare_directory(&path)?;
        let gap = if crate::read_optional(&path)?.ends_with(|c| c != '\n') { "\n" } else { "" };
        let line = format!("{gap}{} {}\n", self.name, key.to_openssh()?);
        Ok(File::options().append(true).create(true).open(path)?.write_all(line.as_bytes())?)
    }
}

/// Returns whether a `known_hosts` line names the host `name`, by a pattern or a hash. `line` must not start with a
/// marker such as `@revoked`.
pub(crate) fn is_about(line: &str, name: &str) -> bool {
    let hosts = line.split_whitespace().next().unwrap_or("#");
    let Some((salt, hash)) = hosts.strip_prefix("|1|").and_then(|rest| rest.split_once('|')) else {
        return !hosts.starts_with('#') && crate::matches(hosts.split(','), name);
    };
    let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, &STANDARD.decode(salt).unwrap_or_default());
    STANDARD.encode(hmac::sign(&key, name.as_bytes())) == hash
}
