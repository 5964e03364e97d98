//! Runs TLS handshakes on a thread of their own. A handshake takes as much CPU time as a hundred heartbeats, and many
//! clients connect at once after an outage. On the member's own runtime, Raft's messages and lease renewals would wait
//! for all of them.

use std::{future::Future, io, sync::LazyLock};

use tokio::{
    runtime::{Builder, Runtime},
    task::JoinSet,
};

static RUNTIME: LazyLock<io::Result<Runtime>> =
    LazyLock::new(|| Builder::new_multi_thread().worker_threads(1).thread_name("handshakes").build());

/// Completes a handshake. Its socket stays registered with the caller's runtime. Dropping the future cancels it.
pub(crate) async fn run<T: Send + 'static>(
    handshake: impl Future<Output = io::Result<T>> + Send + 'static,
) -> io::Result<T> {
    let Ok(runtime) = &*RUNTIME else { return handshake.await };
    let mut task = JoinSet::new();
    task.spawn_on(handshake, runtime.handle());
    task.join_next().await.expect("the set has a task")?
}
