//! Namespaces of a test's own: private mounts, and a loopback on which every port is free.

use std::process::Command;

/// Does the work in a thread that has both, as have the processes it starts. Without the rights for it the test is skipped.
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

/// Runs a program, and answers whether it succeeded.
pub(crate) fn run(program: &str, args: &[&str]) -> bool {
    Command::new(program).args(args).status().is_ok_and(|status| status.success())
}

/// Runs asynchronous work on this thread, whose namespaces count.
pub(crate) fn block_on<T>(work: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(work)
}
