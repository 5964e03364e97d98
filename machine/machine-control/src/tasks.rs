//! Commands are synchronous. They work on several machines in threads, and create a runtime where a client needs one.

use std::process::ExitCode;
use std::thread;

use crate::failure::Failure;

/// Runs [`try_each`] as a whole command, and returns the command's exit code.
pub fn each<N: Sync>(
    names: &[N],
    work: impl Fn(&N) -> Result<(), Failure> + Sync,
) -> Result<ExitCode, Failure> {
    try_each(names, work).map(|()| ExitCode::SUCCESS)
}

/// Runs a task for all these machines in parallel, and combines the failures.
pub fn try_each<N: Sync>(
    names: &[N],
    work: impl Fn(&N) -> Result<(), Failure> + Sync,
) -> Result<(), Failure> {
    let results: Vec<Result<(), Failure>> = match names {
        [name] => vec![work(name)],
        names => thread::scope(|scope| {
            let running: Vec<_> = names.iter().map(|name| scope.spawn(|| work(name))).collect();
            let join = |thread: thread::ScopedJoinHandle<'_, _>| {
                thread.join().unwrap_or_else(|_| Err(Failure::new("a bug in rmachine: a thread panicked")))
            };
            running.into_iter().map(join).collect()
        }),
    };
    match Failure::join(results.into_iter().filter_map(Result::err).collect()) {
        Some(failure) => Err(failure),
        None => Ok(()),
    }
}

/// Creates a runtime on the calling thread.
pub fn runtime() -> Result<tokio::runtime::Runtime, Failure> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::because("could not start", &error))
}
