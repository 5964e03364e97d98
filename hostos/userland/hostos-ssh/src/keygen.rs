//! `ssh-keygen`: generates keys, prints public keys and fingerprints, and manages the entries of `known_hosts`.

use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use clap::Parser;
use russh::keys::key::safe_rng;
use russh::keys::ssh_key::LineEnding;
use russh::keys::ssh_key::private::RsaKeypair;
use russh::keys::{Algorithm, EcdsaCurve, HashAlg, PrivateKey, PublicKey};

use crate::{known_hosts, terminal};

const CURVES: [(u32, EcdsaCurve); 3] =
    [(256, EcdsaCurve::NistP256), (384, EcdsaCurve::NistP384), (521, EcdsaCurve::NistP521)];

/// Create and inspect ssh keys
#[derive(Debug, Parser)]
#[command(name = "ssh-keygen", args_override_self = true)]
pub(crate) struct Call {
    /// The type of a new key
    #[arg(short = 't', default_value = "ed25519", value_parser = ["ed25519", "ecdsa", "rsa"])]
    kind: String,
    /// Size of a new key in bits
    #[arg(short)]
    bits: Option<u32>,
    /// Comment for a new key
    #[arg(short = 'C', allow_hyphen_values = true)]
    comment: Option<String>,
    /// The passphrase, which may be empty
    #[arg(short = 'N', visible_short_alias = 'P', allow_hyphen_values = true)]
    passphrase: Option<String>,
    /// Use the OpenSSH key format (always on)
    #[arg(short)]
    openssh: bool,
    /// File to read or write; with -A, a directory to use as the root
    #[arg(short)]
    file: Option<String>,
    /// Print results only
    #[arg(short)]
    quiet: bool,
    /// Create the host key, if it is missing
    #[arg(short = 'A', group = "mode")]
    host_key: bool,
    /// Print the public key of a private key
    #[arg(short = 'y', group = "mode")]
    public: bool,
    /// Print fingerprints
    #[arg(short, group = "mode")]
    list: bool,
    /// Hash algorithm of fingerprints
    #[arg(short = 'E', default_value = "sha256")]
    hash: HashAlg,
    /// Print the known_hosts entries for a host
    #[arg(short = 'F', value_name = "HOST", group = "mode")]
    find: Option<String>,
    /// Remove a host from known_hosts
    #[arg(short = 'R', value_name = "HOST", group = "mode")]
    remove: Option<String>,
}

pub(crate) fn run(call: Call) -> Result<u8> {
    let path = match (&call.file, call.find.as_ref().or(call.remove.as_ref())) {
        (root, _) if call.host_key => {
            PathBuf::from(root.as_deref().unwrap_or("/")).join("etc/ssh/ssh_host_ed25519_key")
        }
        (Some(file), _) => crate::expand(file)?,
        (None, Some(_)) => crate::expand("~/.ssh/known_hosts")?,
        (None, None) => crate::expand(&format!("~/.ssh/id_{}", call.kind))?,
    };
    call.execute(&path).with_context(|| path.display().to_string())
}

impl Call {
    fn execute(&self, path: &Path) -> Result<u8> {
        if let Some(host) = self.find.as_ref().or(self.remove.as_ref()) {
            return self.search(path, host);
        } else if self.list {
            self.print_fingerprints(path)?;
        } else if self.public {
            println!(
                "{}",
                crate::login::read_key(path, self.passphrase.as_deref())?.public_key().to_openssh()?
            );
        } else if !self.host_key || !path.exists() {
            self.create(path)?;
        }
        Ok(0)
    }

    fn create(&self, path: &Path) -> Result<()> {
        if path.exists() {
            print!("{} already exists.\nOverwrite (y/n)? ", path.display());
            io::stdout().flush()?;
            let answer = io::stdin().lines().next().transpose()?.unwrap_or_default();
            ensure!(answer.starts_with(['y', 'Y']), "it is kept");
        }
        let mut key = self.generate()?;
        let usual = format!("{}@{}", crate::own_account()?.name, nix::unistd::gethostname()?.display());
        key.set_comment(self.comment.clone().unwrap_or(usual));
        let public = key.public_key().clone();
        let passphrase = self.new_passphrase()?;
        if !passphrase.is_empty() {
            key = key.encrypt(&mut safe_rng(), passphrase)?;
        }
        match path.parent() {
            Some(directory) if self.host_key => fs::create_dir_all(directory)?,
            _ => crate::prepare_directory(path)?,
        }
        write(path, &key.to_openssh(LineEnding::LF)?, 0o600)?;
        write(&path.with_added_extension("pub"), &(public.to_openssh()? + "\n"), 0o644)?;
        if !self.quiet {
            println!(
                "Your identification has been saved in {0}\nYour public key has been saved in {0}.pub",
                path.display()
            );
            println!("The key fingerprint is:\n{} {}", public.fingerprint(self.hash), public.comment());
        }
        Ok(())
    }

    fn generate(&self) -> Result<PrivateKey> {
        let algorithm = match (self.kind.as_str(), self.bits) {
            ("rsa", None | Some(2048..=8192)) => {
                return Ok(RsaKeypair::random(&mut safe_rng(), self.bits.unwrap_or(3072) as usize)?.into());
            }
            ("rsa", _) => bail!("an RSA key has 2048 to 8192 bits"),
            ("ecdsa", bits) => {
                let known = CURVES.into_iter().find(|(size, _)| *size == bits.unwrap_or(256));
                Algorithm::Ecdsa { curve: known.context("an ECDSA key has 256, 384 or 521 bits")?.1 }
            }
            _ => Algorithm::Ed25519,
        };
        Ok(PrivateKey::random(&mut safe_rng(), algorithm)?)
    }

    fn new_passphrase(&self) -> Result<String> {
        if self.host_key || self.passphrase.is_some() {
            return Ok(self.passphrase.clone().unwrap_or_default());
        }
        // Without a terminal the answers come from standard input, as for OpenSSH.
        let ask = |question| {
            terminal::ask_secret(question)
                .or_else(|_| io::stdin().lines().next().unwrap_or(Ok(String::new())))
        };
        let passphrase = ask("Enter passphrase (empty for no passphrase): ")?;
        ensure!(passphrase == ask("Enter same passphrase again: ")?, "the passphrases do not match");
        Ok(passphrase)
    }

    fn print_fingerprints(&self, path: &Path) -> Result<()> {
        let text =
            if path == Path::new("-") { io::read_to_string(io::stdin()) } else { text_input::read(path) }?;
        let keys = match PrivateKey::from_openssh(&text) {
            Ok(key) => vec![key.public_key().clone()],
            Err(_) => text.lines().filter(|line| !line.starts_with('#')).filter_map(key_in).collect(),
        };
        ensure!(!keys.is_empty(), "it is not a public key file");
        for key in keys {
            let (kind, bits) = match key.algorithm() {
                Algorithm::Ed25519 => ("ED25519", Some(256)),
                Algorithm::Ecdsa { curve } => {
                    ("ECDSA", CURVES.iter().find(|it| it.1 == curve).map(|it| it.0))
                }
                Algorithm::Rsa { .. } => ("RSA", key.key_data().rsa().map(|rsa| rsa.key_size())),
                other => bail!("{other} keys are not supported"),
            };
            let comment =
                Some(key.comment().to_string()).filter(|it| !it.is_empty()).unwrap_or("no comment".into());
            println!("{} {} {comment} ({kind})", bits.unwrap_or(0), key.fingerprint(self.hash));
        }
        Ok(())
    }

    fn search(&self, path: &Path, host: &str) -> Result<u8> {
        let text = text_input::read(path)?;
        let (found, others): (Vec<_>, Vec<_>) =
            (1..).zip(text.lines()).partition(|(_, line)| known_hosts::is_about(line, host));
        for (number, line) in &found {
            if !self.quiet {
                println!("# Host {host} found: line {number} ");
            }
            if self.find.is_some() {
                println!("{line}");
            }
        }
        if self.remove.is_some() && !found.is_empty() {
            fs::copy(path, path.with_added_extension("old"))?;
            fs::write(path, others.iter().flat_map(|(_, line)| [*line, "\n"]).collect::<String>())?;
        }
        Ok(u8::from(self.find.is_some() && found.is_empty()))
    }
}

/// Finds the public key in a line, where options or host names may precede it.
fn key_in(line: &str) -> Option<PublicKey> {
    let mut ends = std::iter::successors(Some(line), |rest| Some(rest.split_once([' ', '\t'])?.1));
    ends.find_map(|end| PublicKey::from_openssh(end).ok())
}

fn write(path: &Path, text: &str, mode: u32) -> io::Result<()> {
    let mut file = File::options().write(true).create(true).truncate(true).mode(mode).open(path)?;
    if file.metadata()?.is_file() {
        file.set_permissions(Permissions::from_mode(mode))?;
    }
    file.write_all(text.as_bytes())
}
