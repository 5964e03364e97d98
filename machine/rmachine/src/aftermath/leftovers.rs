//! Retries and reports the removals that `rm -f` could not finish at a provider.

use std::time::Duration;

use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_store::Store;
use machine_types::Record;

/// The file in a leftover's store whose time is that of the last automatic retry.
const RETRIED: &str = "retried";
/// The shortest time between automatic retries, so that a lasting failure does not slow down every removal.
const INTERVAL: Duration = Duration::from_secs(600);

/// Deletes a leftover machine at its provider, and then its files.
pub(crate) fn remove(context: &Context, store: &Store, record: Record) -> Result<(), Failure> {
    let id = record.id;
    Machine::in_store(store, record)?.remove_resources(context.cancel())?;
    Ok(context.store.forget_leftover(id)?)
}

/// Removes a leftover machine, unless that has been tried lately or another command is trying it.
pub(super) fn retry_if_due(context: &Context, store: &Store, record: Record) {
    let name = record.name.clone();
    let Ok(_lock) = context.store.lock_machine(&name, Duration::ZERO, &|| false) else { return };
    let mark = store.root().join(RETRIED);
    let age = mark.metadata().and_then(|file| file.modified()).ok().and_then(|time| time.elapsed().ok());
    // The write fails if another command has removed the leftover meanwhile.
    if age.is_some_and(|age| age < INTERVAL) || std::fs::write(&mark, record.id.to_string()).is_err() {
        return;
    }
    match remove(context, store, record) {
        Ok(()) => eprintln!("Removed the server of `{name}`, which an earlier `rm -f` had left"),
        Err(failure) => {
            eprintln!(
                "warning: the server of `{name}`, which an earlier `rm -f` left, is not removed: {}",
                failure.message
            );
        }
    }
}

/// Warns of each leftover machine.
pub(crate) fn warn(context: &Context) {
    match context.store.leftovers() {
        Ok(leftovers) => {
            for (_, Record { name, driver_name, .. }) in leftovers {
                eprintln!(
                    "warning: the removed machine `{name}` may still be billed at {driver_name}: `rmachine gc` deletes it"
                );
            }
        }
        Err(error) => eprintln!("warning: {}", Failure::from(error).message),
    }
}
