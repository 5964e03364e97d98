//! `--enable-pprof`: profiles below `/debug/pprof/`, for `go tool pprof` or, with `?debug=1`, as text.
//!
//! The figures come from the kernel, so they are broken down by thread and by kind of memory. Use `perf` for a
//! breakdown by function. The profiles that only Go's runtime has (goroutine blocking, mutexes, execution traces) are
//! not served.

use std::{collections::BTreeMap, fs, io, io::Write as _, time::Duration};

use flate2::{Compression, write::GzEncoder};
use http::{Response, StatusCode};
use kv_config::flags::without_secrets;
use kv_listener::{Body, query::fields, reply};
use prost::Message;

const PLAIN: &str = "text/plain; charset=utf-8";
/// The length of one kernel clock tick, as user space sees it.
const TICK_NANOS: i64 = 10_000_000;
const MAX_SECONDS: u64 = 3600;
const INDEX: &str = "<!doctype html><title>/debug/pprof/</title><ul>
<li><a href='profile?debug=1'>profile</a>: processor time by thread, over <code>seconds</code> (30)
<li><a href='heap?debug=1'>heap</a>: resident memory by kind
<li><a href='goroutine?debug=1'>goroutine</a>, <a href='threadcreate?debug=1'>threadcreate</a>: threads by name
<li><a href='cmdline'>cmdline</a>: the command line
</ul>
";

/// The sampled values, keyed by stack. Each stack lists its leaf frame first.
type Samples = BTreeMap<Vec<String>, i64>;

/// Handles a profile request, or returns `None` for any other path.
pub async fn answer(path: &str, query: &str) -> Option<Response<Body>> {
    let name = if path == "/debug/pprof" { "" } else { path.strip_prefix("/debug/pprof/")? };
    let query = fields(query);
    let field = |wanted: &str| query.iter().find(|(name, _)| name == wanted).map(|(_, value)| value.as_str());
    let (kind, samples) = match name {
        "" => return Some(reply(StatusCode::OK, "text/html; charset=utf-8", INDEX)),
        "cmdline" => {
            return Some(reply(StatusCode::OK, PLAIN, without_secrets(std::env::args_os()).join("\0")));
        }
        "profile" => match field("seconds").unwrap_or("30").parse() {
            Ok(seconds @ 1..=MAX_SECONDS) => {
                (["cpu", "nanoseconds"], cpu(Duration::from_secs(seconds)).await)
            }
            _ => {
                let text = format!("seconds must be a number from 1 to {MAX_SECONDS}\n");
                return Some(reply(StatusCode::BAD_REQUEST, PLAIN, text));
            }
        },
        "heap" => (["inuse_space", "bytes"], memory()),
        "goroutine" | "threadcreate" => (["threads", "count"], thread_counts()),
        _ => return Some(reply(StatusCode::NOT_FOUND, PLAIN, "Unknown profile: see /debug/pprof/\n")),
    };
    let response = samples.and_then(|samples| match field("debug") {
        None | Some("0") => Ok(reply(StatusCode::OK, "application/octet-stream", encode(kind, &samples)?)),
        Some(_) => {
            let line =
                |(stack, value): (&Vec<String>, _)| format!("{value} {} {}\n", kind[1], stack.join(" in "));
            Ok(reply(StatusCode::OK, PLAIN, samples.iter().map(line).collect::<String>()))
        }
    });
    Some(response.unwrap_or_else(|error| {
        reply(StatusCode::INTERNAL_SERVER_ERROR, PLAIN, format!("could not read /proc/self: {error}\n"))
    }))
}

struct Thread {
    name: String,
    /// The thread's CPU ticks in user space and in the kernel.
    ticks: [i64; 2],
}

/// Returns this process's threads by their /proc directories. A thread that exits meanwhile is omitted.
fn threads() -> io::Result<BTreeMap<std::path::PathBuf, Thread>> {
    let thread = |dir: std::path::PathBuf| {
        let stat = fs::read_to_string(dir.join("stat")).ok()?;
        let (name, rest) = stat.split_once('(')?.1.rsplit_once(") ")?;
        let mut times = rest.split(' ').skip(11).map(|ticks| ticks.parse().ok());
        Some((dir, Thread { name: name.to_owned(), ticks: [times.next()??, times.next()??] }))
    };
    Ok(fs::read_dir("/proc/self/task")?.filter_map(|entry| thread(entry.ok()?.path())).collect())
}

async fn cpu(duration: Duration) -> io::Result<Samples> {
    let before = threads()?;
    tokio::time::sleep(duration).await;
    let mut samples = Samples::new();
    for (id, thread) in threads()? {
        let earlier = before.get(&id).map_or([0; 2], |thread| thread.ticks);
        for (at, mode) in ["user", "kernel"].into_iter().enumerate() {
            let stack = vec![mode.to_owned(), thread.name.clone()];
            *samples.entry(stack).or_default() += (thread.ticks[at] - earlier[at]).max(0) * TICK_NANOS;
        }
    }
    Ok(samples)
}

fn thread_counts() -> io::Result<Samples> {
    let mut samples = Samples::new();
    threads()?.into_values().for_each(|thread| *samples.entry(vec![thread.name]).or_default() += 1);
    Ok(samples)
}

fn memory() -> io::Result<Samples> {
    let status = fs::read_to_string("/proc/self/status")?;
    let sample = |(key, kind): (&str, &str)| {
        let line = status.lines().find_map(|line| line.strip_prefix(key))?;
        Some((vec![kind.to_owned()], line.split_whitespace().next()?.parse::<i64>().ok()? << 10))
    };
    let kinds =
        [("RssAnon:", "heap and stacks"), ("RssFile:", "mapped files"), ("RssShmem:", "shared memory")];
    Ok(kinds.into_iter().filter_map(sample).collect())
}

/// Encodes samples as pprof's gzipped `profile.proto`. `kind` is the samples' type and unit. Each frame name in a stack
/// becomes a string, a function and a location, which all have the same ID.
fn encode(kind: [&str; 2], samples: &Samples) -> io::Result<Vec<u8>> {
    let mut profile = Profile {
        sample_type: Some(Pair { first: 1, second: 2 }),
        strings: ["", kind[0], kind[1]].map(str::to_owned).into(),
        ..Profile::default()
    };
    for (stack, value) in samples {
        let mut locations = Vec::new();
        for name in stack {
            let id = profile.strings.len() as u64;
            profile.strings.push(name.clone());
            profile.functions.push(Pair { first: id, second: id });
            profile.locations.push(Location { id, line: Some(Pair { first: id, second: 0 }) });
            locations.push(id);
        }
        profile.samples.push(Sample { locations, values: vec![*value] });
    }
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(&profile.encode_to_vec())?;
    encoder.finish()
}

#[derive(Message)]
struct Profile {
    #[prost(message, tag = "1")]
    sample_type: Option<Pair>,
    #[prost(message, repeated, tag = "2")]
    samples: Vec<Sample>,
    #[prost(message, repeated, tag = "4")]
    locations: Vec<Location>,
    #[prost(message, repeated, tag = "5")]
    functions: Vec<Pair>,
    #[prost(string, repeated, tag = "6")]
    strings: Vec<String>,
}

/// A `ValueType` (type, unit), a `Function` (id, name) or a `Line` (function, line).
#[derive(Message)]
struct Pair {
    #[prost(uint64, tag = "1")]
    first: u64,
    #[prost(uint64, tag = "2")]
    second: u64,
}

#[derive(Message)]
struct Sample {
    #[prost(uint64, repeated, tag = "1")]
    locations: Vec<u64>,
    #[prost(int64, repeated, tag = "2")]
    values: Vec<i64>,
}

#[derive(Message)]
struct Location {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(message, tag = "4")]
    line: Option<Pair>,
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    #[tokio::test]
    async fn a_busy_thread_shows_in_the_profile_under_its_name() {
        let (stop, stopped) = std::sync::mpsc::channel::<()>();
        let busy = std::thread::Builder::new().name("busy".into()).spawn(move || {
            let began = Instant::now();
            while stopped.try_recv().is_err() && began.elapsed().as_secs() < 10 {}
        });
        let samples = cpu(Duration::from_millis(700)).await.expect("/proc");
        stop.send(()).expect("it runs");
        busy.expect("started").join().expect("ended");

        let bytes = encode(["cpu", "nanoseconds"], &samples).expect("encoded");
        let mut plain = Vec::new();
        io::copy(&mut flate2::read::GzDecoder::new(&bytes[..]), &mut plain).expect("gzip");
        let profile = Profile::decode(&plain[..]).expect("protobuf");
        let of_busy = profile.samples.iter().filter(|it| profile.strings[it.locations[1] as usize] == "busy");
        let nanos: i64 = of_busy.map(|sample| sample.values[0]).sum();
        assert!((TICK_NANOS..10_000_000_000).contains(&nanos), "{samples:?}");
    }
}
