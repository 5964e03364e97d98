//! Merges the journals of all instances of a template, or of all units that match a pattern, in timestamp order.
//!
//! With `--follow`, the list of instances is polled, so that instances that start or move later are included.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use fleet_unit::glob_matches;
use futures_util::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use serde::Deserialize;
use time::{OffsetDateTime, format_description::well_known::Rfc3339};
use tokio::time::{sleep, timeout};

use crate::{cli::JournalArgs, client::Client, error::CliError, machines::Machines, unit_args::unit_name};

const POLL_INTERVAL: Duration = Duration::from_secs(2);
const BACKLOG_TIMEOUT: Duration = Duration::from_secs(60);
/// The number of past lines that `--follow` requests from a source that it has no line of. A fleetd up to 0.5.0 also
/// sends that many when a stream is opened again, because it cannot continue from a given time.
const OVERLAP: u32 = 1000;

/// A unit on a machine.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Source {
    unit: String,
    machine_id: String,
    machine: String,
}

/// The place of a line in its source's journal. Several lines may have the same time.
#[derive(Clone)]
struct Position {
    micros: i64,
    cursor: String,
}

/// Skips the lines at the beginning of a stream that an earlier stream has delivered.
struct Resumption {
    /// The last delivered line, until the stream has passed it.
    last: Option<Position>,
}

impl Resumption {
    fn is_new(&mut self, line: &Position) -> bool {
        let Some(last) = &self.last else { return true };
        let is_later = line.micros > last.micros;
        if is_later || (line.micros == last.micros && line.cursor == last.cursor) {
            self.last = None;
        }
        is_later
    }
}

/// A line of `journalctl -o json`.
#[derive(Deserialize)]
struct Entry {
    #[serde(rename = "__CURSOR", default)]
    cursor: String,
    #[serde(rename = "__REALTIME_TIMESTAMP")]
    micros: String,
    #[serde(rename = "MESSAGE")]
    message: Option<Message>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Message {
    Text(String),
    Bytes(Vec<u8>),
}

/// Returns the glob pattern for an argument that is a pattern or a template name. Returns `None` if the argument names
/// a single unit.
pub(super) fn pattern(arg: &str) -> Option<String> {
    if arg.contains(['*', '?', '[']) {
        return Some(arg.to_owned());
    }
    let name = unit_name(arg).ok().filter(|name| name.is_template())?;
    Some(name.as_str().replacen("@.", "@*.", 1))
}

pub(super) async fn run(client: &Client, pattern: &str, args: &JournalArgs) -> Result<u8, CliError> {
    if !["short", "short-iso", "cat", "json"].contains(&args.output.as_str()) {
        return Err(CliError::Usage(
            "a merged journal has the outputs short, short-iso, cat and json".into(),
        ));
    }
    let sources = sources(client, pattern, args).await?;
    if sources.is_empty() {
        return Err(CliError::Usage(format!(
            "no unit on a machine matches {pattern}; see `fleetctl list-units`"
        )));
    }
    let mut lines = Vec::new();
    let mut newest = BTreeMap::new();
    let mut code = 0;
    for (source, result) in
        sources.iter().zip(join_all(sources.iter().map(|it| backlog(client, it, args))).await)
    {
        match result {
            Ok(some) => {
                newest.extend(some.last().map(|(position, _)| (source.clone(), position.clone())));
                if args.lines > 0 {
                    lines.extend(some);
                }
            }
            Err(error) => {
                eprintln!("warning: {} on {} is missing: {error}", source.unit, source.machine);
                code = 1;
            }
        }
    }
    lines.sort_by_key(|(position, _)| position.micros);
    for (_, line) in lines {
        say!("{line}");
    }
    if args.follow {
        follow(client, pattern, args, &RefCell::new(newest)).await;
    }
    Ok(code)
}

async fn sources(client: &Client, pattern: &str, args: &JournalArgs) -> Result<BTreeSet<Source>, CliError> {
    let machines = Machines::of(client).await?;
    let only = args.machine.as_deref().map(|name| machines.find(name)).transpose()?;
    let matches =
        |name: &str| glob_matches(pattern, name) || glob_matches(pattern, name.trim_end_matches(".service"));
    let mut states = client.states(None).await?;
    states.retain(|state| matches(&state.name) && only.is_none_or(|machine| machine.id == state.machine_id));
    Ok(states
        .into_iter()
        .map(|state| Source {
            machine: machines.called(&state.machine_id).to_owned(),
            unit: state.name,
            machine_id: state.machine_id,
        })
        .collect())
}

/// Fetches a source's recent lines. It requests at least one line, because `--follow` needs that line's timestamp to
/// know where to continue.
async fn backlog(
    client: &Client,
    source: &Source,
    args: &JournalArgs,
) -> Result<Vec<(Position, String)>, CliError> {
    let mut lines = Vec::new();
    let query = format!("lines={}", args.lines.max(1));
    let reading = read(client, source, &query, &args.output, |position, line| lines.push((position, line)));
    timeout(BACKLOG_TIMEOUT, reading).await.map_err(|_| CliError::Plain("timed out".into()))??;
    Ok(lines)
}

/// Prints each source's lines that follow its position in `newest`, until interrupted.
async fn follow(
    client: &Client,
    pattern: &str,
    args: &JournalArgs,
    newest: &RefCell<BTreeMap<Source, Position>>,
) {
    let mut followed = BTreeSet::new();
    let mut streams = FuturesUnordered::new();
    let stream = |source: Source| async move {
        let mut resumption = Resumption { last: newest.borrow().get(&source).cloned() };
        let mut query = format!("lines={OVERLAP}&follow=1");
        query.extend(resumption.last.iter().map(|last| format!("&since={}", last.micros / 1_000_000)));
        let print = |position, line| {
            if resumption.is_new(&position) {
                newest.borrow_mut().insert(source.clone(), position);
                say!("{line}");
            }
        };
        if let Err(error) = read(client, &source, &query, &args.output, print).await {
            eprintln!("warning: {} on {}: {error}", source.unit, source.machine);
        }
        source
    };
    loop {
        match sources(client, pattern, args).await {
            Ok(sources) => {
                streams.extend(sources.into_iter().filter(|it| followed.insert(it.clone())).map(stream))
            }
            Err(error) => eprintln!("warning: {error}"),
        }
        let _ = timeout(POLL_INTERVAL, async {
            while let Some(ended) = streams.next().await {
                followed.remove(&ended);
            }
            sleep(POLL_INTERVAL).await;
        })
        .await;
    }
}

async fn read(
    client: &Client,
    source: &Source,
    query: &str,
    output: &str,
    mut each: impl FnMut(Position, String),
) -> Result<u8, CliError> {
    let path = format!("/journal/{}?output=json&machineID={}&{query}", source.unit, source.machine_id);
    let mut pending = Vec::new();
    client
        .stream(&path, |bytes| {
            pending.extend_from_slice(bytes);
            let complete = pending.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
            for (position, line) in String::from_utf8_lossy(&pending[..complete])
                .lines()
                .filter_map(|json| render(json, source, output))
            {
                each(position, line);
            }
            pending.drain(..complete);
        })
        .await
        .map_err(CliError::from)
}

/// Parses a journal entry from JSON. Returns its position, and the line to print in the format
/// `output`.
fn render(json: &str, source: &Source, output: &str) -> Option<(Position, String)> {
    let entry: Entry = serde_json::from_str(json).ok()?;
    let micros: i64 = entry.micros.parse().ok()?;
    let message = match entry.message {
        Some(Message::Text(text)) => text,
        Some(Message::Bytes(bytes)) => String::from_utf8_lossy(&bytes).into_owned(),
        None => "[too long: see the unit's own journal]".to_owned(),
    };
    let time = OffsetDateTime::from_unix_timestamp(micros / 1_000_000).ok()?.format(&Rfc3339).ok()?;
    let line = match output {
        "json" => json.to_owned(),
        "cat" => message,
        _ => format!("{time} {} {}: {message}", source.machine, source.unit.trim_end_matches(".service")),
    };
    Some((Position { micros, cursor: entry.cursor }, line))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_continues_after_the_last_line_even_if_times_repeat_or_go_back() {
        let at = |(micros, cursor): (i64, &str)| Position { micros, cursor: cursor.into() };
        let mut resumption = Resumption { last: Some(at((5, "c"))) };
        let lines = [(4, "a"), (5, "b"), (5, "c"), (5, "d"), (3, "e")].map(at);
        assert_eq!(lines.map(|line| resumption.is_new(&line)), [false, false, false, true, true]);
        let mut after_rotation = Resumption { last: Some(at((5, "c"))) };
        assert!(after_rotation.is_new(&at((6, "x"))));
    }
}
