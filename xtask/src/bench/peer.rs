//! Compares waiting times and resource use on a workstation between our machine and a Debian guest with the same size
//! and QEMU.
//!
//! Emulation distorts the cost of work on the guest's CPU. So each time is reported together with the CPU time spent
//! outside the guest: by clients, helpers, file servers and QEMU, excluding the thread that runs the guest.

mod cluster;
mod debian;
mod machine;
mod ours;
mod sleeping;
mod usage;

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result, bail, ensure};
use machine::{Home, Machine};
use serde_json::{Value, json};
use usage::Cpu;

use super::create::median;
use crate::{cargo, image, setup};

const INPUTS: &str = include_str!("peer/inputs.sh");
const PROJECTS: &str = include_str!("peer/projects.sh");

/// The workloads in a shared directory, each with its number of rounds. The first round runs with empty caches.
const WORK: [(&str, u32); 4] = [("npm", 1), ("git", 5), ("pytest", 3), ("pgbench", 3)];
pub(super) const CLUSTER_ROUNDS: NonZeroUsize = NonZeroUsize::new(5).expect("it is not zero");
/// The time that a machine takes to return the memory that it has freed.
const SETTLE: Duration = Duration::from_secs(60);
/// How long idle cost is measured. It equals the interval of the shop's health checks, so that each check runs once.
const IDLE: Duration = Duration::from_secs(60);

/// Runs the part of the benchmark that `rest` names, and prints its table. If `rest` is empty, the parts `shares` and
/// `shop` are run.
pub(super) fn run(json: bool, rest: &[String]) -> Result<()> {
    let figures = match rest {
        [] => for_targets()?,
        [word] if word == "shares" => measure(&[Bench::shares])?,
        [word] if word == "shop" => measure(&[Bench::shop])?,
        [word] if word == "cluster" => cluster_figures(CLUSTER_ROUNDS)?,
        [word, rounds] if word == "cluster" => {
            cluster_figures(rounds.parse().context("not a number of rounds")?)?
        }
        [word] if word == "start" => measure(&[Bench::start])?,
        _ => bail!(
            "the benchmark takes one argument: `shares`, `shop`, `start` or `cluster [ROUNDS]`, to measure only that"
        ),
    };
    if json {
        println!("{figures}");
        return Ok(());
    }
    println!("{:<40}{:>9}{:>9}{:>8}", "", "ours", "peer", "ratio");
    for (name, row) in figures.as_object().into_iter().flatten() {
        let [ours, peer, ratio] = ["ours", "peer", "ratio"].map(|key| row[key].as_f64().unwrap_or(f64::NAN));
        println!("{name:<40}{ours:>9.2}{peer:>9.2}{ratio:>8.2}");
    }
    Ok(())
}

pub(super) fn for_targets() -> Result<Value> {
    measure(&[Bench::shares, Bench::shop])
}

pub(super) fn cluster_figures(rounds: NonZeroUsize) -> Result<Value> {
    in_scratch(|dir| cluster::figures(dir, &inputs()?, rounds))
}

pub(super) fn sleep_figures() -> Result<Value> {
    in_scratch(sleeping::figures)
}

fn measure(steps: &[fn(&mut Bench) -> Result<()>]) -> Result<Value> {
    in_scratch(|dir| {
        let inputs = inputs()?;
        let ours = ours::Ours::new(Home::create(dir.join("ours"), &inputs)?)?;
        let peer = debian::Debian::new(Home::create(dir.join("debian"), &inputs)?)?;
        let mut bench = Bench { machines: [Box::new(ours), Box::new(peer)], figures: json!({}) };
        bench.create()?;
        steps.iter().try_for_each(|step| step(&mut bench))?;
        Ok(bench.figures)
    })
}

/// Builds the programs and the image, and then calls `work` with the path of an empty directory. If `RMACHINE_IMAGE` is
/// set, nothing is built, and the last build is measured.
fn in_scratch(work: impl FnOnce(&Path) -> Result<Value>) -> Result<Value> {
    if std::env::var_os("RMACHINE_IMAGE").is_none() {
        setup::run(&setup::Args { references: true })?;
        image::run(&image::Args::default())?;
    }
    let dir = cargo::target_dir().join("bench/peer");
    // The directory exists only if an earlier run failed.
    let _ = fs::remove_dir_all(&dir);
    fs::create_dir_all(&dir).with_context(|| format!("could not create {}", dir.display()))?;
    let figures = work(&dir.canonicalize()?)?;
    fs::remove_dir_all(&dir).with_context(|| format!("could not remove {}", dir.display()))?;
    Ok(figures)
}

/// Waits for the machines in `dir` to settle, and then measures their idle CPU and memory use.
fn idle_cost(dir: &Path) -> Result<Value> {
    thread::sleep(SETTLE);
    let before = Cpu::of(dir);
    thread::sleep(IDLE);
    let percent = 100.0 * Cpu::of(dir).since(before).all / IDLE.as_secs_f64();
    let processes = usage::memory(dir);
    eprintln!("    {percent:.2} % of a core; MiB by process: {processes:.0?}");
    let memory: f64 = processes.iter().map(|(_, mib)| mib).sum();
    let code = usage::translated_code(dir);
    ensure!(code > 0.0, "no emulating QEMU is among the processes of {}", dir.display());
    Ok(
        json!({ "CPU, %": percent, "memory, MiB": memory, "translated code, MiB": code, "other memory, MiB": memory - code }),
    )
}

/// Builds a row for each figure that both machines have.
fn compare(ours: &Value, peer: &Value) -> Value {
    let figures = ours.as_object().into_iter().flatten();
    figures.filter_map(|(name, ours)| Some((name, row(ours.as_f64()?, peer[name].as_f64()?)))).collect()
}

fn row(ours: f64, peer: f64) -> Value {
    json!({ "ours": ours, "peer": peer, "ratio": ours / peer })
}

/// The directory of disks, images and projects. It is cached until the scripts change.
fn inputs() -> Result<PathBuf> {
    let dir = setup::references_dir().join("peer");
    let version = BuildHasherDefault::<DefaultHasher>::new().hash_one([INPUTS, PROJECTS]).to_string();
    if fs::read_to_string(dir.join("version")).is_ok_and(|cached| cached == version) {
        return Ok(dir);
    }
    eprintln!("    building the Debian guest and the projects (some minutes, once)");
    // The directory may not exist.
    let _ = fs::remove_dir_all(&dir);
    fs::create_dir_all(&dir).with_context(|| format!("could not create {}", dir.display()))?;
    let mut script = Command::new("bash");
    script.arg(cargo::root().join("xtask/src/bench/peer/inputs.sh"));
    script.arg(cargo::root()).arg(setup::references_dir().join("debian-roots"));
    cargo::output(script.current_dir(&dir).env("PATH", setup::path_with_references()))
        .context("could not build the inputs, which needs root and a Debian mirror")?;
    fs::write(dir.join("version"), version)?;
    Ok(dir)
}

struct Bench {
    /// Our machine and the Debian peer.
    machines: [Box<dyn Machine>; 2],
    figures: Value,
}

impl Bench {
    fn create(&mut self) -> Result<()> {
        self.in_turn("create", 1, |machine| {
            let began = Instant::now();
            machine.create()?;
            machine.home().sh("docker import inputs/busybox.tar box; docker run --rm box /busybox true")?;
            Ok(began.elapsed())
        })
    }

    /// Measures the workloads in a shared directory. They are timed inside the container, to exclude the engine's
    /// overhead.
    fn shares(&mut self) -> Result<()> {
        // Refresh Git's index a second after copying the files. Otherwise Git would read all of them in the first
        // round.
        self.prepare(
            r#"cp -a inputs/projects share
            cp "$CHECKOUT/xtask/src/bench/peer/projects.sh" share/projects
            sync --file-system share; sleep 1
            git -C share/projects/git status
            docker import inputs/tools.tar tools
            docker volume create -o type=ext4 -o device=/dev/vdb -o o=ro tools
            docker run -d --name tools --network none -v tools:/usr:ro,nocopy -v ~/share/projects:/mnt tools sleep 1d"#,
        )?;
        let call = |function: &str| format!("docker exec tools bash -c '. /mnt/projects.sh; {function}'");
        self.prepare(&call("start_postgres"))?;
        for (work, rounds) in WORK {
            self.in_turn(work, rounds, |machine| {
                let printed = machine.home().sh(&call(&format!("timed {work}")))?;
                let time = printed.trim().parse().with_context(|| format!("unexpected output: {printed}"))?;
                Ok(Duration::from_micros(time))
            })?;
        }
        self.prepare("docker rm -f tools")
    }

    /// Builds the compose project in `tests/shop`, and restarts the machines. Measures the time until the first
    /// `docker` command succeeds, and then the idle cost while the project runs.
    fn shop(&mut self) -> Result<()> {
        self.at_once(|machine| machine.import_shop())?;
        self.prepare(
            r#"cp -r "$CHECKOUT/tests/shop" share; cd share/shop; chmod -R a+rX .; docker compose create"#,
        )?;
        self.start()?;
        self.prepare("cd share/shop; docker compose up --wait")?;
        thread::sleep(SETTLE);
        self.idle();
        self.prepare("test $(docker ps -q --filter health=healthy | wc -l) = 4")
    }

    fn start(&mut self) -> Result<()> {
        self.machines.iter_mut().try_for_each(|machine| machine.stop())?;
        self.in_turn("start", 1, |machine| {
            let began = Instant::now();
            machine.start()?;
            machine.home().sh("docker ps")?;
            Ok(began.elapsed())
        })
    }

    fn idle(&mut self) {
        let dirs = self.machines.each_ref().map(|machine| machine.home().dir.clone());
        let before = dirs.each_ref().map(|dir| (dir, Cpu::of(dir)));
        thread::sleep(IDLE);
        let used = before.map(|(dir, before)| Cpu::of(dir).since(before));
        let percent = |seconds: f64| 100.0 * seconds / IDLE.as_secs_f64();
        self.record("idle CPU, %", used.map(|cpu| percent(cpu.all)));
        self.record("idle CPU, workstation's share, %", used.map(|cpu| percent(cpu.all - cpu.guest)));
        let memory = dirs.map(|dir| usage::memory(&dir));
        eprintln!("    MiB by process: {memory:.0?}");
        self.record("idle memory, MiB", memory.map(|processes| processes.iter().map(|(_, mib)| mib).sum()));
    }

    /// Runs `work` on both machines in turn. Records the median time, the first round's time, and the mean CPU time
    /// spent outside the guest.
    fn in_turn(
        &mut self,
        name: &str,
        rounds: u32,
        work: impl Fn(&mut dyn Machine) -> Result<Duration>,
    ) -> Result<()> {
        let mut times = [Vec::new(), Vec::new()];
        let mut shares = [0.0; 2];
        for _ in 0..rounds {
            for (side, machine) in self.machines.iter_mut().enumerate() {
                let before = Cpu::of(&machine.home().dir);
                times[side].push(work(machine.as_mut())?.as_secs_f64());
                let used = Cpu::of(&machine.home().dir).since(before);
                shares[side] += used.all - used.guest;
            }
        }
        if rounds > 1 {
            self.record(&format!("{name}, first round, s"), times.each_ref().map(|times| times[0]));
        }
        self.record(&format!("{name}, s"), times.map(|times| median(&times)));
        self.record(&format!("{name}, workstation's share, s"), shares.map(|sum| sum / f64::from(rounds)));
        Ok(())
    }

    /// Runs a script that is not measured. Its output is shown only if it fails.
    fn prepare(&self, script: &str) -> Result<()> {
        self.at_once(|machine| machine.home().sh(&format!("exec 2>&1; {script}")).map(drop))
    }

    fn at_once(&self, work: impl Fn(&dyn Machine) -> Result<()> + Sync) -> Result<()> {
        let [ours, peer] = &self.machines;
        thread::scope(|scope| {
            let other = scope.spawn(|| work(peer.as_ref()));
            work(ours.as_ref()).context("on our machine")?;
            other.join().expect("no work panics").context("on the peer")
        })
    }

    fn record(&mut self, name: &str, [ours, peer]: [f64; 2]) {
        eprintln!("    {name}: ours {ours:.2}, peer {peer:.2}");
        self.figures[name] = row(ours, peer);
    }
}
