//! Compares the image's shell with this workstation's bash, on the same scripts and with the same programs.

use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::Result;
use serde_json::{Value, json};

use crate::{cargo, setup};

/// The workloads, each with its name, its script, and the number of times that each shell runs the script.
const WORK: [(&str, &str, usize); 3] = [
    ("start", ":", 301),
    ("builtins", BUILTINS, 7),
    ("programs", "for i in {1..200}; do /bin/true; x=$(/bin/echo $i | /bin/cat); done", 7),
];

const BUILTINS: &str = r#"
name() { local path=$1; last=${path##*/}; }
i=0
while [ $i -lt 20000 ]; do
    name "/var/lib/$i"
    case $last in *0) list+=("$last") ;; esac
    printf '%s\n' "$last"
    i=$((i + 1))
done >/dev/null"#;

/// Returns each script's median time in milliseconds.
pub(super) fn figures() -> Result<Value> {
    setup::run(&setup::Args::default())?;
    let built = images::programs::build(&cargo::root(), &["rmachine"], &|what| eprintln!("    {what}"))?;
    let mut figures = json!({});
    for (name, script, rounds) in WORK {
        let round = |_| Ok((time(&built.hostbox, script)?, time(Path::new("/bin/bash"), script)?));
        let (ours, bash) = (0..rounds).map(round).collect::<Result<_>>()?;
        figures[name] = json!({ "ours": median(ours), "bash": median(bash) });
    }
    Ok(figures)
}

fn time(shell: &Path, script: &str) -> Result<f64> {
    let began = Instant::now();
    cargo::run(
        Command::new(shell).arg0("bash").args(["--norc", "-c", script]).env_clear().env("LANG", "C.UTF-8"),
    )?;
    Ok(began.elapsed().as_secs_f64() * 1e3)
}

fn median(mut times: Vec<f64>) -> f64 {
    times.sort_by(f64::total_cmp);
    times[times.len() / 2]
}
