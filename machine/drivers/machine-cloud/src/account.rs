//! Prevents commands from acting in a cloud account that does not own the machine. Each command reads secrets from the
//! environment again, and in the wrong account a machine looks exactly as if it had been deleted.

use std::path::Path;

use machine_core::driver::{DriverError, MachineDir};
use uuid::Uuid;

use crate::cleanup::may_have_server;
use crate::{ApiResult, Call, Provider};

const FILE: &str = "account";
/// The file with the digest of the credentials that created the machine, and the machine's id. It stands in for
/// [`FILE`] at a provider that reports no account. The cluster shares it with the other workstations.
const CREATOR_FILE: &str = "created-with";
/// The file with the digest of the credentials with which a removal has begun.
const REMOVER_FILE: &str = "removed-with";

/// Stores the id of the account, or the digest of the credentials if the provider reports no id.
pub(crate) fn record(call: &Call<'_>, machine: &MachineDir, provider: &dyn Provider) -> ApiResult<()> {
    let (file, text) = match (provider.account(call)?, digest(provider)) {
        (Some(account), _) => (FILE, account),
        (None, Some(digest)) => (CREATOR_FILE, format!("{digest} {}", machine.id)),
        (None, None) => return Ok(()),
    };
    Ok(machine_store::write_atomic(&machine.dir.join(file), text.as_bytes(), 0o600)
        .map_err(|error| DriverError::failed("could not store the machine's account").source(error))?)
}

/// The id that [`record`] stored.
pub(crate) fn recorded(machine: &MachineDir) -> Option<String> {
    let text = std::fs::read_to_string(machine.dir.join(FILE)).ok()?;
    Some(text.trim().to_owned()).filter(|account| !account.is_empty())
}

/// Remembers the verified credentials of a removal. If it is interrupted, no resource may be left to verify them again.
pub(crate) fn record_remover(machine: &MachineDir, provider: &dyn Provider) {
    if let Some(digest) = digest(provider) {
        // A removal must work on a full disk, and only its repetition needs the file.
        let _ = machine_store::write_atomic(&machine.dir.join(REMOVER_FILE), digest.as_bytes(), 0o600);
    }
}

fn digest(provider: &dyn Provider) -> Option<String> {
    Some(hex::encode(ring::digest::digest(&ring::digest::SHA256, provider.credentials()?.as_bytes())))
}

/// Returns the digest of the credentials that created the machine in `dir`, and that machine's id.
fn creator(dir: &Path) -> Option<(String, Uuid)> {
    let text = std::fs::read_to_string(dir.join(CREATOR_FILE)).ok()?;
    let (digest, id) = text.trim().split_once(' ')?;
    Some((digest.to_owned(), id.parse().ok()?))
}

/// Returns whether the credentials created the machine, or can see another machine that the same credentials created. A
/// colleague, who has a token of their own, can thus finish a removal after the server is gone.
fn shares_creator(call: &Call<'_>, machine: &MachineDir, provider: &dyn Provider) -> ApiResult<bool> {
    let Some((own, _)) = creator(&machine.dir) else { return Ok(false) };
    if digest(provider).as_ref() == Some(&own) {
        return Ok(true);
    }
    let entries = machine.dir.parent().and_then(|machines| std::fs::read_dir(machines).ok());
    for dir in entries.into_iter().flatten().flatten().map(|entry| entry.path()) {
        let Some((digest, id)) = creator(&dir) else { continue };
        let other = MachineDir { dir, id, ..machine.clone() };
        if digest == own && id != machine.id && may_have_server(&other) && provider.knows(call, &other)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Fails unless the credentials belong to the machine's account. Any of four proofs is enough: they have begun the
/// machine's removal, the account lists one of the machine's resources, the account is [its creator's](shares_creator),
/// or the account's id matches the recorded id.
pub(crate) fn verify(call: &Call<'_>, machine: &MachineDir, provider: &dyn Provider) -> ApiResult<()> {
    if std::fs::read_to_string(machine.dir.join(REMOVER_FILE))
        .is_ok_and(|recorded| Some(recorded) == digest(provider))
    {
        return Ok(());
    }
    let timeout = crate::cleanup::may_appear_within(call, machine);
    if call.poll(timeout, || Ok(provider.knows(call, machine)?.then_some(())))?.is_some()
        || shares_creator(call, machine, provider)?
    {
        return Ok(());
    }
    let name = &machine.name;
    let error = match recorded(machine).zip(provider.account(call)?) {
        Some((own, current)) if own == current => return Ok(()),
        Some((own, current)) => DriverError::failed(format!(
            "machine `{name}` is in account {own}, but the credentials are those of account {current}"
        ))
        .hint("use the credentials of its account"),
        None => DriverError::failed(format!(
            "the provider lists nothing of machine `{name}`: it is in another account, or was deleted there"
        ))
        .hint("check that the credentials are those of its account or project"),
    };
    Err(error.into())
}
