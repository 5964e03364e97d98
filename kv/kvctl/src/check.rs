//! Implements `check`, which tests whether a cluster sustains a load or measures how much memory data takes. Both
//! checks write their own keys and delete them afterwards.

use std::{
    collections::BTreeMap,
    io::{IsTerminal as _, Write as _},
    process::ExitCode,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use clap::{Args, Subcommand};
use http::Method;
use kv_api::etcdserverpb::{DeleteRangeRequest, RangeRequest};
use kv_client::{Client, Config, prefix_end};
use tokio::{
    sync::{Mutex, mpsc},
    task::JoinSet,
    time::{Instant, interval},
};

use crate::{CliError, cluster, flags::Session};

#[derive(Subcommand)]
pub(crate) enum Check {
    /// Write for a minute, and check throughput and latency
    Perf {
        #[command(flatten)]
        options: Options,
        /// Prefix for the test keys; must be unused
        #[arg(long, default_value = "/etcdctl-check-perf/")]
        prefix: String,
    },
    /// Write many keys, and print how much memory they take at the first endpoint
    Datascale {
        #[command(flatten)]
        options: Options,
        /// Prefix for the test keys; must be unused
        #[arg(long, default_value = "/etcdctl-check-datascale/")]
        prefix: String,
    },
}

#[derive(Args)]
pub(crate) struct Options {
    /// Workload size: s (small), m (medium), l (large) or xl (xLarge)
    #[arg(long, default_value = "s")]
    load: String,
    /// Compact history afterwards
    #[arg(long)]
    auto_compact: bool,
    /// Defragment afterwards
    #[arg(long)]
    auto_defrag: bool,
}

/// The predefined loads. Each tuple holds the load's names, its writes per second (for one minute), its number of
/// one-kilobyte keys, and its number of clients.
const LOADS: [(&[&str], u32, u64, usize); 4] = [
    (&["s", "small"], 150, 10_000, 50),
    (&["m", "medium"], 1000, 100_000, 200),
    (&["l", "large"], 8000, 1_000_000, 500),
    (&["xl", "xLarge"], 15_000, 3_000_000, 1000),
];
const MINUTE: Duration = Duration::from_secs(60);
/// The timeout for deleting the test's keys, of which there may be millions.
const CLEAN_UP: Duration = Duration::from_secs(600);

pub(crate) async fn check(session: &Session, command: Check) -> Result<ExitCode, CliError> {
    let (options, prefix) = match &command {
        Check::Perf { options, prefix } | Check::Datascale { options, prefix } => (options, prefix),
    };
    let load = LOADS.iter().find(|(names, ..)| names.contains(&options.load.as_str()));
    let Some((_, rate, keys, clients)) = load else {
        return Err(CliError::feature(format!("unknown load option {}", options.load)));
    };
    let key = Bytes::from(prefix.clone());
    let any = RangeRequest { range_end: prefix_end(&key), key, limit: 1, ..Default::default() };
    if !session.client.range(any).await?.kvs.is_empty() {
        let text = format!("prefix {prefix:?} has keys. Delete with etcdctl del --prefix {prefix} first");
        return Err(CliError::input(text));
    }
    let good = match command {
        Check::Perf { .. } => {
            let writes = Writes { prefix, key: 256, value: 1024, clients: *clients };
            let report = writes.run(session, Pace::PerSecond(*rate, MINUTE)).await?;
            clean_up(session, options, prefix).await?;
            report.evaluate(*rate)
        }
        Check::Datascale { .. } => {
            let before = memory(session, "before").await?;
            say!(
                "Start data scale check for work load [{keys} key-value pairs, 1024 bytes per key-value, \
                 {clients} concurrent clients]."
            );
            let writes = Writes { prefix, key: 512, value: 512, clients: *clients };
            let report = writes.run(session, Pace::AsFastAsPossible(*keys)).await?;
            let after = memory(session, "after").await?;
            clean_up(session, options, prefix).await?;
            if report.errors.is_empty() {
                let used = (after - before) / f64::from(1 << 20);
                say!("PASS: Approximate system memory used : {used:.2} MB.");
            }
            report.say_errors()
        }
    };
    Ok(if good { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

async fn clean_up(session: &Session, options: &Options, prefix: &str) -> Result<(), CliError> {
    let client = Client::new(Config { request_timeout: CLEAN_UP, ..session.config.clone() })?;
    let key = Bytes::from(prefix.to_owned());
    let all = DeleteRangeRequest { range_end: prefix_end(&key), key, ..Default::default() };
    let revision = client.delete_with(all).await?.header.unwrap_or_default().revision;
    if options.auto_compact {
        say!("Compacting with revision {revision}");
        client.compact(revision, true).await?;
        say!("Compacted with revision {revision}");
    }
    if options.auto_defrag {
        // A member that could not be defragmented has been reported, and does not change the result of the check.
        let _ = cluster::defrag(session, false).await?;
    }
    Ok(())
}

/// Returns the resident memory of the first endpoint's process, in bytes.
async fn memory(session: &Session, when: &str) -> Result<f64, CliError> {
    let endpoint = &session.client.endpoints()[0];
    let scheme = if session.config.tls.is_some() { "https" } else { "http" };
    let base = if endpoint.contains("://") { endpoint.clone() } else { format!("{scheme}://{endpoint}") };
    let url = format!("{}/metrics", base.trim_end_matches('/'));
    let limit = session.config.request_timeout;
    let page = kv_client::fetch::fetch(Method::GET, &url, None, session.config.tls.as_ref(), limit).await;
    let found = page.ok().and_then(|(_, _, text)| {
        let line = text.lines().find_map(|line| line.strip_prefix("process_resident_memory_bytes "))?;
        line.trim().parse().ok()
    });
    found.ok_or_else(|| {
        let text = format!("could not read process_resident_memory_bytes {when} the put operations");
        CliError { hint: Some(format!("it is looked for at {url}")), ..CliError::error(text) }
    })
}

enum Pace {
    PerSecond(u32, Duration),
    AsFastAsPossible(u64),
}

struct Writes<'p> {
    prefix: &'p str,
    /// The length of a key after its prefix.
    key: usize,
    value: usize,
    clients: usize,
}

impl Writes<'_> {
    async fn run(&self, session: &Session, pace: Pace) -> Result<Report, CliError> {
        let (work, todo) = mpsc::channel::<Bytes>(self.clients);
        let todo = Arc::new(Mutex::new(todo));
        let value = Bytes::from(vec![0; self.value]);
        let mut writers = JoinSet::new();
        for _ in 0..self.clients {
            // Each writer has its own connection.
            let client = Client::new(session.config.clone())?;
            writers.spawn(write_all(client, todo.clone(), value.clone()));
        }
        drop(todo);
        let began = Instant::now();
        let shows = std::io::stderr().is_terminal();
        let (every, max_requests, end) = match pace {
            Pace::PerSecond(rate, time) => (Duration::from_secs(1) / rate, u64::MAX, Some(began + time)),
            Pace::AsFastAsPossible(keys) => (Duration::from_nanos(1), keys, None),
        };
        // The interval catches up on missed ticks, so the total number of requests matches the rate.
        let mut ticks = interval(every);
        let mut shown = 0;
        for number in 0..max_requests {
            if let Some(end) = end {
                ticks.tick().await;
                if Instant::now() >= end {
                    break;
                }
            }
            let key = format!("{}{number:0width$}", self.prefix, width = self.key);
            if work.send(key.into()).await.is_err() {
                break;
            }
            let seconds = began.elapsed().as_secs();
            if shows && seconds > shown {
                shown = seconds;
                eprint!("\r{} writes after {seconds}s ", number + 1);
                let _ = std::io::stderr().flush();
            }
        }
        drop(work);
        let mut report = Report::default();
        while let Some(written) = writers.join_next().await {
            for outcome in written? {
                report.add(outcome);
            }
        }
        report.took = began.elapsed();
        if shows {
            eprintln!();
        }
        Ok(report)
    }
}

type Outcome = Result<Duration, String>;

async fn write_all(client: Client, todo: Arc<Mutex<mpsc::Receiver<Bytes>>>, value: Bytes) -> Vec<Outcome> {
    let mut outcomes = Vec::new();
    loop {
        let next = todo.lock().await.recv().await;
        let Some(key) = next else { return outcomes };
        let began = Instant::now();
        let written = client.put(key, value.clone()).await;
        outcomes.push(written.map(|_| began.elapsed()).map_err(|error| error.to_string()));
    }
}

#[derive(Default)]
struct Report {
    seconds: Vec<f64>,
    errors: BTreeMap<String, u64>,
    took: Duration,
}

impl Report {
    fn add(&mut self, outcome: Outcome) {
        match outcome {
            Ok(took) => self.seconds.push(took.as_secs_f64()),
            Err(error) => *self.errors.entry(error).or_default() += 1,
        }
    }

    /// Prints the errors, and returns true if there were none.
    fn say_errors(&self) -> bool {
        if !self.errors.is_empty() {
            say!("FAIL: too many errors");
        }
        self.errors.iter().for_each(|(error, count)| say!("FAIL: ERROR({error}) -> {count}"));
        self.errors.is_empty()
    }

    fn deviation(&self) -> f64 {
        let count = self.seconds.len().max(1) as f64;
        let mean = self.seconds.iter().sum::<f64>() / count;
        (self.seconds.iter().map(|one| (one - mean).powi(2)).sum::<f64>() / count).sqrt()
    }

    /// Prints the measurements against etcd's limits, and returns whether all passed.
    fn evaluate(&self, rate: u32) -> bool {
        let mut good = self.say_errors();
        let mut line = |passed: bool, well: String, badly: String| {
            say!("{}", if passed { well } else { badly });
            good &= passed;
        };
        let throughput = self.seconds.len() as f64 / self.took.as_secs_f64().max(f64::EPSILON);
        let shown = throughput as u64 + 1;
        line(
            throughput > 0.9 * f64::from(rate),
            format!("PASS: Throughput is {shown} writes/s"),
            format!("FAIL: Throughput too low: {shown} writes/s"),
        );
        let slowest = self.seconds.iter().copied().fold(0.0, f64::max);
        line(
            slowest <= 0.5,
            format!("PASS: Slowest request took {slowest:.6}s"),
            format!("Slowest request took too long: {slowest:.6}s"),
        );
        let deviation = self.deviation();
        line(
            deviation <= 0.1,
            format!("PASS: Stddev is {deviation:.6}s"),
            format!("Stddev too high: {deviation:.6}s"),
        );
        say!("{}", if good { "PASS" } else { "FAIL" });
        good
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_fails_by_errors_throughput_or_latency() {
        let report = |seconds: &[f64], error: Option<&str>| {
            let mut report = Report { took: Duration::from_secs(1), ..Report::default() };
            seconds.iter().for_each(|one| report.add(Ok(Duration::from_secs_f64(*one))));
            error.into_iter().for_each(|error| report.add(Err(error.to_owned())));
            report
        };
        let quick = [0.01; 100];
        assert!(report(&quick, None).evaluate(100));
        assert!(!report(&quick, Some("no leader")).evaluate(100));
        assert!(!report(&quick, None).evaluate(150), "too few");
        assert!(!report(&[&quick[..], &[0.6]].concat(), None).evaluate(100), "one took too long");
        assert!((report(&[0.1, 0.3], None).deviation() - 0.1).abs() < 1e-9);
    }
}
