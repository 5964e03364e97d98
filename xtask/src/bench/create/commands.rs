//! Measures the most common commands, and the cost of creating several machines at once.

use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result};

use super::{median, rmachine};
use crate::cargo;

const MACHINES: usize = 50;
const ROUNDS: usize = 20;
const STORES: usize = 5;

/// The commands' median times in milliseconds, and the ratio of creating three machines to creating one.
pub(super) struct Figures {
    pub(super) ls: f64,
    pub(super) ls_quiet: f64,
    pub(super) first_keys: f64,
    pub(super) three_to_one: f64,
}

/// Returns the median times of `ls` and of `ls -q`, in milliseconds, in a store with this many machines.
pub(super) fn list(scratch: &Path, machines: usize) -> Result<(f64, f64)> {
    let names: Vec<String> = (0..machines).map(|n| format!("m{n}")).collect();
    let full = scratch.join("full");
    let mut create = vec!["create", "-d", "none", "--url", "tcp://127.0.0.1:1"];
    create.extend(names.iter().map(String::as_str));
    cargo::run(&mut rmachine(&full, &create))?;
    let mut ls = Vec::new();
    let mut ls_quiet = Vec::new();
    for _ in 0..ROUNDS {
        ls.push(timed(&full, &["ls"])?);
        ls_quiet.push(timed(&full, &["ls", "-q"])?);
    }
    std::fs::remove_dir_all(&full).context("could not remove a scratch store")?;
    Ok((median(&ls), median(&ls_quiet)))
}

/// Measures the commands, using machine stores below `scratch`.
pub(super) fn measure(scratch: &Path) -> Result<Figures> {
    let (ls, ls_quiet) = list(scratch, MACHINES)?;
    let mut first_keys = Vec::new();
    for n in 0..STORES {
        let store = scratch.join(format!("fresh{n}"));
        first_keys.push(timed(&store, &["create", "-d", "none", "--url", "tcp://127.0.0.1:1", "m"])?);
    }
    let three_to_one = several(&scratch.join("store"))?;
    Ok(Figures { ls, ls_quiet, first_keys: median(&first_keys), three_to_one })
}

/// Returns the ratio of the time to create three machines in one command to the time to create one machine. The two
/// commands are run alternately.
fn several(store: &Path) -> Result<f64> {
    let mut one = Vec::new();
    let mut three = Vec::new();
    for _ in 0..3 {
        for (names, times) in [(&["a"][..], &mut one), (&["a", "b", "c"], &mut three)] {
            let words = |verb: &[&'static str]| [verb, names].concat();
            times.push(timed(store, &words(&["create", "-d", "qemu", "--qemu-accel", "tcg"]))?);
            cargo::run(&mut rmachine(store, &words(&["rm", "-f"])))?;
        }
    }
    Ok(median(&three) / median(&one))
}

fn timed(store: &Path, words: &[&str]) -> Result<f64> {
    let began = Instant::now();
    cargo::run(&mut rmachine(store, words))?;
    Ok(began.elapsed().as_secs_f64() * 1000.0)
}
