//! Decides whether a user certificate, as signed by `ssh-keygen -s`, may log in to an account, and with which rights.

use std::net::IpAddr;
use std::path::Path;

use etc_files::sshd::{Settings, matches_address};
use jiff::Timestamp;
use russh::keys::ssh_key::{Algorithm, Certificate, HashAlg};
use tracing::warn;

use crate::accounts::Account;
use crate::keys;
use crate::rights::Rights;

/// Returns the rights that a certificate grants to its holder, who connects from `peer`. The error names the check that
/// failed.
pub(crate) fn authorized(
    certificate: &Certificate,
    account: &Account,
    settings: &Settings,
    peer: IpAddr,
) -> Result<Rights, &'static str> {
    let now = Timestamp::now();
    check_issuer(certificate, settings, now)?;
    if settings.word("AuthorizedPrincipalsCommand").is_some() {
        return Err("AuthorizedPrincipalsCommand");
    }
    let principals = certificate.valid_principals();
    let rights = match settings.word("AuthorizedPrincipalsFile") {
        Some(pattern) => {
            let mut lists =
                keys::files(account, settings, pattern).into_iter().filter_map(|path| keys::read(&path));
            lists.find_map(|list| search(&list, principals, peer, now)).ok_or("AuthorizedPrincipalsFile")?
        }
        None if principals.contains(&account.name) => Rights::default(),
        None => return Err("the certificate's principals"),
    };
    restrict(rights, certificate, peer)
}

fn check_issuer(certificate: &Certificate, settings: &Settings, now: Timestamp) -> Result<(), &'static str> {
    let path = settings.word("TrustedUserCAKeys").ok_or("TrustedUserCAKeys")?;
    let list = keys::read(Path::new(path)).ok_or("TrustedUserCAKeys, which cannot be read")?;
    let trusted = keys::entries(&list).filter_map(|line| keys::parse(line).ok());
    let trusted: Vec<_> = trusted.map(|key| key.fingerprint(HashAlg::Sha256)).collect();
    certificate
        .validate_at(now.as_second().try_into().unwrap_or(0), &trusted)
        .map_err(|_| "TrustedUserCAKeys")?;
    if !certificate.cert_type().is_user() {
        return Err("the certificate's type");
    }
    let algorithm = certificate.signature().algorithm();
    if algorithm == (Algorithm::Rsa { hash: None }) {
        return Err("the CA's signature with SHA-1");
    }
    if !settings.allows_algorithm("CASignatureAlgorithms", algorithm.as_str()) {
        return Err("CASignatureAlgorithms");
    }
    let issuer = certificate.signature_key().clone().into();
    if settings.word("RevokedKeys").is_some_and(|path| keys::is_revoked(Path::new(path), &issuer)) {
        return Err("RevokedKeys");
    }
    Ok(())
}

/// Searches an `AuthorizedPrincipalsFile` for one of `principals`. Each line has a principal's name, optionally
/// preceded by key options.
fn search(list: &str, principals: &[String], peer: IpAddr, now: Timestamp) -> Option<Rights> {
    keys::entries(list).find_map(|line| {
        let line = line.split('#').next()?.trim_end();
        let (options, name) = line.rsplit_once([' ', '\t']).unwrap_or(("", line));
        principals.iter().find(|principal| *principal == name)?;
        Rights::of(options.trim_end(), peer, now)
            .inspect_err(|reason| warn!(name, %reason, "principal skipped"))
            .ok()
    })
}

/// Reduces `rights` to those that the certificate also grants.
fn restrict(mut rights: Rights, certificate: &Certificate, peer: IpAddr) -> Result<Rights, &'static str> {
    for (name, value) in certificate.critical_options().iter() {
        match name.as_str() {
            "force-command" if rights.command.as_ref().is_some_and(|command| command != value) => {
                return Err("two forced commands that differ");
            }
            "force-command" => rights.command = Some(value.clone()),
            "source-address" if matches_address(value, peer) => {}
            "source-address" => return Err("the certificate's source-address"),
            _ => return Err("a critical option of the certificate that is not supported"),
        }
    }
    let has = |extension: &str| certificate.extensions().contains_key(extension);
    if keys::is_fido(&certificate.algorithm()) && !has("no-touch-required") {
        return Err("the touch of a FIDO key, which cannot be checked");
    }
    rights.needs_touch = false;
    rights.terminal &= has("permit-pty");
    rights.forwarding &= has("permit-port-forwarding");
    rights.agent &= has("permit-agent-forwarding");
    Ok(rights)
}
