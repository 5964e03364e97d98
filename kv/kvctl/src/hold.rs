//! The commands `lock` and `elect`, which hold a lock or leadership until they are interrupted.

use std::{pin::pin, process::ExitCode, time::Duration};

use kv_api::etcdserverpb::RangeRequest;
use kv_client::WatchOptions;
use tokio::signal::unix::{SignalKind, signal};

use crate::{CliError, flags::Session, keys::print_range, output::Output};

/// Returns a future that waits for SIGINT or SIGTERM. After this call, these signals no longer end the process. So if
/// kvctl runs a command under a lock, it holds the lock until that command exits.
fn interruption() -> std::io::Result<impl Future<Output = ()>> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    })
}

/// Prints our lock or election key and its value.
async fn print(session: &Session, out: Output, key: &bytes::Bytes) -> Result<(), CliError> {
    let request = RangeRequest { key: key.clone(), ..Default::default() };
    print_range(out, &session.client.range(request).await?)
}

/// Takes the lock. If no command is given, prints the lock's key and holds the lock until the process is interrupted.
pub(crate) async fn lock(
    session: &Session,
    out: Output,
    name: Option<&str>,
    ttl: u64,
    exec: &[String],
) -> Result<ExitCode, CliError> {
    let wrong = || CliError::arguments("lock takes a lock name argument and an optional command to execute");
    let name = name.ok_or_else(wrong)?;
    let lease = session.client.lease(Duration::from_secs(ttl)).await?;
    let mut interrupted = pin!(interruption()?);
    let ours = tokio::select! {
        ours = session.client.lock(name, &lease) => ours?,
        () = &mut interrupted => {
            lease.revoke().await?;
            return Err(CliError::error("context canceled"));
        }
    };
    let Some((program, args)) = exec.split_first() else {
        print(session, out, &ours.key).await?;
        tokio::select! {
            lost = lease.lost() => return Err(lost.into()),
            () = &mut interrupted => {}
        }
        session.client.resign(&ours).await?;
        lease.revoke().await?;
        return Ok(ExitCode::SUCCESS);
    };
    let mut command = tokio::process::Command::new(program);
    command.args(args).env("ETCD_LOCK_KEY", String::from_utf8_lossy(&ours.key).as_ref());
    let status = command.env("ETCD_LOCK_REV", ours.fence.to_string()).status().await;
    // The lock is released even if the command could not be run.
    session.client.resign(&ours).await?;
    lease.revoke().await?;
    let status = status?;
    match status.code() {
        Some(0) => Ok(ExitCode::SUCCESS),
        Some(code) => {
            Err(CliError::error(format!("exit status {code}")).with_code(u8::try_from(code).unwrap_or(1)))
        }
        None => Err(CliError::error(status.to_string())),
    }
}

/// Campaigns in an election with the proposal given in `args`. If `listen` is set, only observes the election's leader
/// instead.
pub(crate) async fn elect(
    session: &Session,
    out: Output,
    args: &[String],
    listen: bool,
) -> Result<ExitCode, CliError> {
    let client = &session.client;
    let (name, proposal) = match args {
        [name] if listen => return observe(session, out, name).await,
        [_] => return Err(CliError::arguments("no proposal argument but -l not set")),
        [_, _] if listen => return Err(CliError::arguments("proposal given but -l is set")),
        [name, proposal] => (name, proposal.clone()),
        _ => {
            let text = "elect takes one election name argument and an optional proposal argument";
            return Err(CliError::arguments(text));
        }
    };
    let lease = client.lease(Duration::from_secs(60)).await?;
    let mut interrupted = pin!(interruption()?);
    let ours = tokio::select! {
        ours = client.campaign(name, &lease, proposal) => ours?,
        () = &mut interrupted => {
            lease.revoke().await?;
            return Err(CliError::error("context canceled"));
        }
    };
    print(session, out, &ours.key).await?;
    tokio::select! {
        lost = lease.lost() => return Err(lost.into()),
        () = &mut interrupted => {}
    }
    client.resign(&ours).await?;
    lease.revoke().await?;
    Ok(ExitCode::SUCCESS)
}

async fn observe(session: &Session, out: Output, name: &str) -> Result<ExitCode, CliError> {
    let mut watch = session.client.watch(WatchOptions::prefix(format!("{name}/"))).await?;
    let mut interrupted = pin!(interruption()?);
    let mut printed = 0;
    loop {
        if let Some(pair) = session.client.leader(name).await?
            && pair.mod_revision != printed
        {
            printed = pair.mod_revision;
            print(session, out, &pair.key).await?;
        }
        tokio::select! {
            watched = watch.next() => drop(watched?),
            () = &mut interrupted => return Ok(ExitCode::SUCCESS),
        }
    }
}
