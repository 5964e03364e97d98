//! The accept loop: one task for each connection that the listener's limit admits.

use std::io;
use std::os::fd::AsFd;
use std::pin::Pin;

use connection_limit::{Limit, Permit};
use tokio::task::JoinSet;

use crate::Wire;

/// What becomes of open connections when the loop is dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum OnStop {
    /// Open connections are closed.
    Close,
    /// Open connections are served until they end.
    Finish,
}

/// Accepts connections until the future is dropped. Calls `serve` for each connection before accepting the next, and
/// spawns the returned future as a task.
pub async fn each<S, A, F, C>(
    limit: Limit,
    on_stop: OnStop,
    accept: impl Fn() -> F,
    serve: impl Fn(S, A) -> C,
) where
    S: AsFd + Wire + 'static,
    F: Future<Output = io::Result<(S, A)>>,
    C: Future<Output = ()> + Send + 'static,
{
    let mut tasks = JoinSet::new();
    loop {
        let (stream, peer, permit) = limit.accept(&accept).await;
        spawn(&mut tasks, on_stop, permit, Box::pin(serve(stream, peer)));
    }
}

fn spawn(
    tasks: &mut JoinSet<()>,
    on_stop: OnStop,
    permit: Permit,
    serving: Pin<Box<dyn Future<Output = ()> + Send>>,
) {
    let admitted = async move {
        serving.await;
        drop(permit);
    };
    match on_stop {
        OnStop::Close => {
            tasks.spawn(admitted);
            while tasks.try_join_next().is_some() {}
        }
        OnStop::Finish => {
            tokio::spawn(admitted);
        }
    }
}
