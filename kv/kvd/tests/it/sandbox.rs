//! Runs a test in its own namespaces, with private mounts and a loopback interface on which every port is free.

use std::process::Command;

/// Runs `work` on a thread with private mount and network namespaces, which its child processes inherit. Fails the test
/// without the necessary privileges.
pub(crate) fn alone(work: impl FnOnce() + Send + 'static) {
    // Namespaces belong to threads.
    let thread = std::thread::spawn(move || {
        if test_kit::own_mounts_and_network() {
            work();
        }
    });
    if let Err(panic) = thread.join() {
        std::panic::resume_unwind(panic);
    }
}

/// Runs a program and returns whether it succeeded.
pub(crate) fn run(program: &str, args: &[&str]) -> bool {
    Command::new(program).args(args).status().is_ok_and(|status| status.success())
}

/// Runs a future on this thread, so that it uses this thread's namespaces.
pub(crate) fn block_on<T>(work: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(work)
}
