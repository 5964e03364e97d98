//! The measurements behind the table of targets. Each part leaves its figures in `target/bench/PART.json`.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::{buildx, create, footprint, program};
use crate::progress::Progress;
use crate::{cargo, image, setup};

/// A group of measurements that are taken together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum, serde::Deserialize)]
pub(super) enum Part {
    Engine,
    Buildx,
    Projects,
    Ports,
    Network,
    Kv,
    Fleet,
    Mesh,
    Moves,
    Backups,
    Replication,
    Deploy,
    Idle,
    Apply,
    Kubernetes,
    Socket,
    Machine,
    Shares,
    Peer,
    Cluster,
    Sleep,
    Install,
    Shell,
    Demo,
}

impl Part {
    /// Measures this part and replaces its saved figures. A failure leaves no figures.
    pub(super) fn measure(self) -> Result<()> {
        fs::create_dir_all(cargo::target_dir().join("bench"))?;
        fs::write(self.file(), "null")?;
        let figures = match self {
            Self::Engine => by_name(&figures_of(super::engine()?, &["--only=life,many,image,logs,growth"])?),
            Self::Buildx => by_name(&figures_of(buildx()?, &[])?),
            Self::Projects => by_name(&figures_of(super::projects()?, &[])?),
            Self::Ports => super::ports::for_targets()?,
            Self::Network => super::network::figures()?,
            Self::Kv => figures_of(program("kv-bench")?, &["--writes", "--kubernetes"])?,
            Self::Fleet => figures_of(program("fleet-sim")?, &["--machines=5000"])?,
            Self::Mesh => super::swarm::mesh_figures()?,
            Self::Moves => super::swarm::move_figures()?,
            Self::Backups => super::swarm::backup_figures()?,
            Self::Replication => replication()?,
            Self::Deploy => super::swarm::deploy_figures()?,
            Self::Idle => super::swarm::idle_figures()?,
            Self::Apply => apply()?,
            Self::Kubernetes => super::kubernetes::figures()?,
            Self::Socket => super::socket::figures()?,
            Self::Machine => machine()?,
            Self::Shares => super::shares::for_targets()?,
            Self::Peer => super::peer::for_targets()?,
            Self::Cluster => super::peer::cluster_figures(super::peer::CLUSTER_ROUNDS)?,
            Self::Sleep => super::peer::sleep_figures()?,
            Self::Install => install()?,
            Self::Shell => super::shell::figures()?,
            Self::Demo => demo()?,
        };
        Ok(fs::write(self.file(), figures.to_string())?)
    }

    /// The figures of the last measurement; null without one.
    pub(super) fn saved(self) -> Value {
        serde_json::from_slice(&fs::read(self.file()).unwrap_or_default()).unwrap_or_default()
    }

    fn file(self) -> PathBuf {
        cargo::target_dir().join(format!("bench/{self:?}.json").to_lowercase())
    }
}

fn figures_of(mut bench: Command, flags: &[&str]) -> Result<Value> {
    let text = cargo::output(bench.arg("--json").args(flags))?;
    serde_json::from_str(&text).with_context(|| format!("{} printed no JSON", bench.get_program().display()))
}

fn by_name(report: &Value) -> Value {
    let rows = report["rows"].as_array().into_iter().flatten();
    rows.filter_map(|row| Some((row["name"].as_str()?, row.clone()))).collect()
}

fn apply() -> Result<Value> {
    let mut example =
        cargo::cargo(["run", "--quiet", "--release", "-p", "apply-core", "--example", "planning"]);
    serde_json::from_str(&cargo::output(&mut example)?).context("the example printed no JSON")
}

fn machine() -> Result<Value> {
    setup::run(&setup::Args::default())?;
    let release = image::build(&image::Args::default(), &mut Progress::new())?;
    let mut figures = create::for_targets(&release)?;
    figures["image_mb"] = (footprint::image_size(&release) as f64 / 1e6).into();
    figures["all_used_mib"] = footprint::used_by_all_daemons()?.into();
    Ok(figures)
}

/// Measures an installation by running `install-bench`, which sets up the tests' network of bare computers.
fn install() -> Result<Value> {
    let mut bench = cargo::cargo(["run", "--quiet", "-p", "system-tests", "--bin", "install-bench"]);
    let printed = cargo::output(with_image(&mut bench)?)?;
    serde_json::from_str(&printed).context("install-bench printed no JSON")
}

/// Measures PostgreSQL on a replicated volume, and then with Patroni. Both need the system tests' database.
fn replication() -> Result<Value> {
    let measure = |name: &str| -> Result<Value> {
        let mut test = cargo::cargo(["test", "--quiet", "-p", "system-tests", "--test", "it", "--"]);
        test.args(["--ignored", "--nocapture", &format!("software::database::comparison::{name}")]);
        let printed = cargo::output(with_image(&mut test)?)?;
        let figures = printed.lines().find_map(|line| Some(line.split_once("figures:")?.1));
        serde_json::from_str(figures.unwrap_or_default()).with_context(|| format!("{name} printed no JSON"))
    };
    Ok(json!({ "ours": measure("replicated_volume")?, "patroni": measure("patroni")? }))
}

/// Builds the image, and lets a program of the system tests find it.
fn with_image(command: &mut Command) -> Result<&mut Command> {
    setup::run(&setup::Args { references: true })?;
    let release = image::build(&image::Args::default(), &mut Progress::new())?;
    command.env("RMACHINE_BIN", image::rmachine()).env("RMACHINE_IMAGE", release.dir);
    Ok(command.env("PATH", setup::path_with_references()))
}

/// Times the demo in a fresh clone of the last commit, including the build. Debian's packages are already installed,
/// and the crates are already downloaded.
fn demo() -> Result<Value> {
    let clone = cargo::target_dir().join("clone");
    let _ = fs::remove_dir_all(&clone);
    cargo::run(cargo::git(["clone", "--quiet", "."]).arg(&clone))?;
    let mut demo = cargo::cargo(["xtask", "demo"]);
    let began = Instant::now();
    cargo::run(demo.current_dir(clone).env_remove("CARGO_TARGET_DIR").stdout(std::io::stderr()))?;
    Ok(json!({ "minutes": began.elapsed().as_secs_f64() / 60.0 }))
}
