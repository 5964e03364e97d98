//! Prevents commands from acting in a cloud account that does not own the machine. Each command reads secrets from the
//! environment again, and in the wrong account a machine looks exactly as if it had been deleted.

use machine_core::driver::{DriverError, MachineDir};

use crate::{ApiResult, Call, Provider};

const FILE: &str = "account";
/// The file with the digest of the credentials with which a removal has begun.
const REMOVER_FILE: &str = "removed-with";

/// Stores the id of the account, if the provider reports an id.
pub(crate) fn record(call: &Call<'_>, machine: &MachineDir, provider: &dyn Provider) -> ApiResult<()> {
    let Some(account) = provider.account(call)? else { return Ok(()) };
    Ok(machine_store::write_atomic(&machine.dir.join(FILE), account.as_bytes(), 0o600)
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
        let _ = machine_store::write_atomic(&machine.dir.join(REMOVER_FILE), &digest, 0o600);
    }
}

fn digest(provider: &dyn Provider) -> Option<Vec<u8>> {
    Some(ring::digest::digest(&ring::digest::SHA256, provider.credentials()?.as_bytes()).as_ref().to_vec())
}

/// Fails unless the credentials belong to the machine's account. Any of three proofs is enough: they have begun the
/// machine's removal, the account lists one of the machine's resources, or the account's id matches the recorded id.
pub(crate) fn verify(call: &Call<'_>, machine: &MachineDir, provider: &dyn Provider) -> ApiResult<()> {
    if std::fs::read(machine.dir.join(REMOVER_FILE)).is_ok_and(|recorded| Some(recorded) == digest(provider))
    {
        return Ok(());
    }
    let timeout = crate::cleanup::may_appear_within(call, machine);
    if call.poll(timeout, || Ok(provider.knows(call, machine)?.then_some(())))?.is_some() {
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
