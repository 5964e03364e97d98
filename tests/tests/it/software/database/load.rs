//! Writes to the database continuously and synchronously, through the proxy and directly to each member, and checks
//! what was committed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use test_kit::Daemon;

use super::stack::{DIRECT_PORT, PROXY_PORT, client, query};
use crate::software::{NODES, Site, until};

/// Writers on the workstation.
pub struct Load {
    writers: Daemon,
    /// The position at which [`Load::pause`] starts its next measurement. It is an index into the commits through the
    /// proxy, and points to the last commit that was already measured.
    measured: usize,
}

/// The results that the writers observed.
#[derive(Debug)]
pub struct Report {
    /// The number of committed rows, all of which still exist.
    pub rows: usize,
    /// The longest time without a commit through the proxy.
    pub longest_pause: Duration,
}

/// An insert that a server acknowledged. Times are seconds of the workstation's monotonic clock.
#[derive(Debug)]
struct Commit {
    row: String,
    is_proxied: bool,
    began: f64,
    ended: f64,
    /// PostgreSQL's timeline, which increases with each promotion.
    timeline: u32,
    server: String,
}

impl Load {
    /// Starts the writers, and returns once the first rows are committed.
    pub fn start(site: &dyn Site) -> Result<Self> {
        let mut writers = client(site)?;
        writers.arg("write");
        for node in NODES {
            writers.arg(format!("proxy={}", site.endpoint(node, PROXY_PORT)?));
            writers.arg(format!("direct={}", site.endpoint(node, DIRECT_PORT)?));
        }
        let mut load = Self { writers: Daemon::spawn(&mut writers)?, measured: 0 };
        load.pause()?;
        Ok(load)
    }

    /// Waits for new commits through the proxy. Returns the longest gap between commits since the last call.
    pub fn pause(&mut self) -> Result<Duration> {
        let before = proxied(&self.commits()?).len();
        until("rows are committed through the proxy", || {
            ensure!(proxied(&self.commits()?).len() >= before + 10, "too few");
            Ok(())
        })?;
        let times = proxied(&self.commits()?);
        let pause = longest_gap(&times[self.measured..]);
        self.measured = times.len() - 1;
        Ok(pause)
    }

    /// Injects a fault, and waits until a newly promoted primary commits rows through the proxy.
    pub(super) fn expect_promotion(&self, fault: impl FnOnce() -> Result<()>) -> Result<()> {
        let timeline =
            || anyhow::Ok(self.commits()?.iter().filter(|it| it.is_proxied).map(|it| it.timeline).max());
        let before = timeline()?;
        fault()?;
        until("a member is promoted", || {
            ensure!(timeline()? > before, "the timeline is still {before:?}");
            Ok(())
        })
    }

    /// Returns the number of rows that are committed so far. Fails if one of them is lost.
    pub(super) fn check_rows(&self, site: &dyn Site) -> Result<usize> {
        let commits = self.commits()?;
        check_stored(site, &commits).map(|()| commits.len())
    }

    /// Stops the writers, and returns their report. Fails if a committed row is lost, or if two primaries committed at
    /// the same time.
    pub fn finish(mut self, site: &dyn Site) -> Result<Report> {
        self.pause()?;
        let commits = self.commits()?;
        drop(self);
        check_stored(site, &commits)?;
        ensure!(commits.iter().any(|it| !it.is_proxied), "no writer reached a member directly");
        check_one_primary(&commits)?;
        Ok(Report { rows: commits.len(), longest_pause: longest_gap(&proxied(&commits)) })
    }

    fn commits(&self) -> Result<Vec<Commit>> {
        parse(&self.writers.log())
    }
}

fn check_stored(site: &dyn Site, commits: &[Commit]) -> Result<()> {
    let stored = query(site, "select id from rows")?;
    let stored: BTreeSet<&str> = stored.lines().collect();
    let lost = Vec::from_iter(commits.iter().filter(|it| !stored.contains(it.row.as_str())));
    ensure!(lost.is_empty(), "{} committed rows are lost, first {:?}", lost.len(), lost[0]);
    Ok(())
}

/// Parses the commits, in the order of their acknowledgements.
fn parse(log: &str) -> Result<Vec<Commit>> {
    let mut commits = Vec::new();
    for line in log.split_inclusive('\n').filter(|line| line.ends_with('\n')) {
        let [row, kind, began, ended, timeline, server] = Vec::from_iter(line.split_whitespace())[..] else {
            bail!("a writer failed: {line}");
        };
        commits.push(Commit {
            row: row.into(),
            is_proxied: kind == "proxy",
            began: began.parse()?,
            ended: ended.parse()?,
            timeline: u32::from_str_radix(timeline, 16)?,
            server: server.into(),
        });
    }
    commits.sort_by(|a, b| a.ended.total_cmp(&b.ended));
    Ok(commits)
}

/// Checks that there was only one primary at a time: each timeline has one server, which accepts no new write once a
/// later timeline has committed a write.
fn check_one_primary(commits: &[Commit]) -> Result<()> {
    let mut firsts = BTreeMap::new();
    for commit in commits {
        let first = firsts.entry(commit.timeline).or_insert(commit);
        ensure!(first.server == commit.server, "two primaries: {first:?} and {commit:?}");
        for (_, later) in firsts.range(commit.timeline + 1..) {
            ensure!(commit.began < later.ended, "two primaries: {later:?} and {commit:?}");
        }
    }
    Ok(())
}

fn proxied(commits: &[Commit]) -> Vec<f64> {
    commits.iter().filter(|it| it.is_proxied).map(|it| it.ended).collect()
}

fn longest_gap(times: &[f64]) -> Duration {
    Duration::from_secs_f64(times.windows(2).map(|pair| pair[1] - pair[0]).fold(0.0, f64::max))
}

#[test]
fn a_second_primary_is_told_from_a_late_acknowledgement() -> Result<()> {
    for (last, is_sound) in [("2 9 01 a", true), ("8 9 01 a", false), ("8 9 02 c", false)] {
        let commits = parse(&format!("x proxy 0 1 01 a\ny proxy 5 6 02 b\nz direct {last}\n"))?;
        ensure!(check_one_primary(&commits).is_ok() == is_sound, "{last}");
    }
    Ok(())
}
