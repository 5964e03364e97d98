//! Implements `watch`, which prints events until it is interrupted and can run a command for each event.

use std::{ffi::OsString, io::BufRead as _, process::ExitCode};

use kv_api::mvccpb::{Event, event::EventType};
use kv_client::{Client, WatchError, WatchOptions, Watched};

use crate::{
    CliError,
    flags::{self, Session},
    json,
    keys::range_of,
    output::{Format, Output, header_fields, pair_fields, quoted},
    words::split,
};

const KEY: &str = "ETCDCTL_WATCH_KEY";
const RANGE_END: &str = "ETCDCTL_WATCH_RANGE_END";

pub(crate) async fn watch(
    session: &Session,
    out: Output,
    command: flags::Watch,
) -> Result<ExitCode, CliError> {
    if command.interactive {
        return interactive(session, out).await;
    }
    let follow = follow(session.client.clone(), out, with_environment(command)?);
    tokio::select! {
        ended = follow => Err(ended),
        _ = tokio::signal::ctrl_c() => Ok(ExitCode::SUCCESS),
    }
}

/// Starts a watch for each line of standard input.
async fn interactive(session: &Session, out: Output) -> Result<ExitCode, CliError> {
    let (lines, mut reported) = tokio::sync::mpsc::channel(8);
    std::thread::spawn(move || {
        for line in std::io::stdin().lock().lines().map_while(Result::ok) {
            if lines.blocking_send(line).is_err() {
                break;
            }
        }
    });
    let mut watches = tokio::task::JoinSet::new();
    loop {
        tokio::select! {
            Some(ended) = watches.join_next() => return Err(ended?),
            _ = tokio::signal::ctrl_c() => return Ok(ExitCode::SUCCESS),
            line = reported.recv() => {
                let Some(line) = line else {
                    return Err(CliError::input("error reading watch request line: EOF"));
                };
                let Ok(words) = split(&line).inspect_err(|why| eprintln!("Invalid command {line} ({why})")) else {
                    continue;
                };
                if words.first().is_some_and(|word| word != "watch") {
                    eprintln!("Invalid command {line} (only support watch)");
                    continue;
                }
                match flags::parse(words) {
                    Ok(flags::WatchLine::Watch(command)) => match with_environment(command) {
                        Ok(command) => drop(watches.spawn(follow(session.client.clone(), out, command))),
                        Err(failure) => eprintln!("Invalid command {line} ({})", failure.text),
                    },
                    Err(error) => drop(flags::ended(&error)),
                }
            }
        }
    }
}

/// Takes the key from the environment if the command line has none.
fn with_environment(mut command: flags::Watch) -> Result<flags::Watch, CliError> {
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty());
    let from_environment: Vec<OsString> = match variable(KEY) {
        Some(key) => std::iter::once(key).chain(variable(RANGE_END)).collect(),
        None => Vec::new(),
    };
    if command.args.is_empty() {
        command.args = from_environment;
    } else if !from_environment.is_empty() {
        return Err(CliError::arguments("bad number of arguments (found conflicting environment key)"));
    }
    if command.args.len() == 2 && command.prefix {
        return Err(CliError::arguments("`range_end` and `--prefix` are mutually exclusive"));
    }
    match command.args.len() {
        1 | 2 => Ok(command),
        _ => Err(CliError::arguments("bad number of arguments")),
    }
}

/// Prints events until the watch ends, and returns the reason for its end.
async fn follow(client: Client, out: Output, command: flags::Watch) -> CliError {
    match follow_on(client, out, command).await {
        Ok(never) => match never {},
        Err(failure) => failure,
    }
}

async fn follow_on(
    client: Client,
    out: Output,
    command: flags::Watch,
) -> Result<std::convert::Infallible, CliError> {
    let keys = flags::Keys { args: command.args, prefix: command.prefix, from_key: false };
    let (key, range_end) = range_of(&keys)?;
    let options = WatchOptions {
        key,
        range_end,
        start_revision: command.rev,
        prev_kv: command.prev_kv,
        progress_notify: command.progress_notify,
    };
    let cancelled = |error: WatchError| {
        let hint = Some(error.to_string());
        CliError { hint, ..CliError::error("watch is canceled by the server").with_code(5) }
    };
    let mut watch = match client.watch(options).await {
        Err(kv_client::Error::Watch(error)) => return Err(cancelled(error)),
        watch => watch?,
    };
    loop {
        let watched = watch.next().await.map_err(cancelled)?;
        if watched.events.is_empty() && out.format == Format::Simple {
            say!("progress notify: {}", watched.revision);
        }
        if command.exec.is_empty() {
            print(out, &watched)?;
            continue;
        }
        for event in &watched.events {
            let one = Watched { events: vec![event.clone()], ..watched.clone() };
            print(out, &one)?;
            run(&command.exec, event, watched.revision).await?;
        }
    }
}

fn name(event: &Event) -> &'static str {
    if event.r#type() == EventType::Put { "PUT" } else { "DELETE" }
}

fn print(out: Output, watched: &Watched) -> Result<(), CliError> {
    match out.format {
        Format::Simple => {
            for event in &watched.events {
                say!("{}", name(event));
                event.prev_kv.iter().chain(&event.kv).for_each(|pair| out.pair(pair));
            }
        }
        Format::Fields => {
            header_fields(Some(&watched.header));
            for event in &watched.events {
                say!("\"Type\" : {}", name(event));
                event.prev_kv.iter().for_each(|pair| pair_fields("Prev", pair));
                event.kv.iter().for_each(|pair| pair_fields("", pair));
            }
        }
        Format::Json => say!("{}", json_of(watched)),
        Format::Table | Format::Protobuf => return Err(out.unsupported()),
    }
    Ok(())
}

fn json_of(watched: &Watched) -> String {
    let event = |event: &Event| {
        json::object(&[
            ("type", event.r#type.to_string()),
            ("kv", event.kv.as_ref().map(json::pair).unwrap_or_default()),
            ("prev_kv", event.prev_kv.as_ref().map(json::pair).unwrap_or_default()),
        ])
    };
    json::full(&[
        ("Header", json::header(Some(&watched.header))),
        ("Events", json::list(watched.events.iter().map(event))),
        ("CompactRevision", "0".to_owned()),
        ("Canceled", "false".to_owned()),
        ("Created", "false".to_owned()),
    ])
}

/// Runs the command given after `--` and waits for it, so that events are handled one at a time.
async fn run(exec: &[String], event: &Event, revision: i64) -> Result<(), CliError> {
    let Some((program, args)) = exec.split_first() else { return Ok(()) };
    let pair = event.kv.clone().unwrap_or_default();
    let status = tokio::process::Command::new(program)
        .args(args)
        .env("ETCD_WATCH_REVISION", revision.to_string())
        .env("ETCD_WATCH_EVENT_TYPE", quoted(name(event).as_bytes()))
        .env("ETCD_WATCH_KEY", quoted(&pair.key))
        .env("ETCD_WATCH_VALUE", quoted(&pair.value))
        .status()
        .await;
    let why = match status {
        Ok(status) if status.success() => return Ok(()),
        Ok(status) => status.to_string(),
        Err(error) => error.to_string(),
    };
    Err(CliError::error(format!("command {exec:?} error ({why})")))
}
