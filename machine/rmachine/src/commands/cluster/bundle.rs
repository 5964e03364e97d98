//! `rmachine cluster support-bundle`: collects versions, status and logs in one archive, for a bug report.
//!
//! The bundle has a fixed list of parts, and omits everything that holds users' secrets: files, the store,
//! environments, command lines, the console, and the output of containers and of users' units. [`redact`] is a second
//! line of defence. The bundle is meant for a cluster in trouble, so a part that fails only leaves its error in the
//! archive.

mod redact;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use flate2::Compression;
use flate2::write::GzEncoder;
use machine_cluster::{cluster, moved};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_control::ssh;
use machine_provision::quote;
use machine_types::MachineName;
use replace_file::Durability;
use time::OffsetDateTime;

use crate::commands::status;

const MACHINES_AT_ONCE: usize = 16;
const COMMAND_SECONDS: u32 = 30;
const MAX_BYTES: usize = 2 << 20;
const LOG_LINES: usize = 5000;

/// The files that are collected from each machine, as pairs of a file name and the command whose output goes into that
/// file.
const COMMANDS: [(&str, &str); 9] = [
    (
        "system.txt",
        "cat /etc/os-release; uname -a; date -u; cat /proc/uptime /proc/loadavg /proc/meminfo; df -h",
    ),
    ("network.txt", "ip address; ip route"),
    // Unit descriptions are left out, because they may contain command lines.
    ("units.txt", "systemctl list-units --all --plain --no-legend | awk '{print $1, $2, $3, $4}'"),
    ("kernel.log", "dmesg"),
    ("engine.txt", "docker version; docker info"),
    ("containers.txt", "docker ps -a --format '{{.Names}} {{.Image}} {{.Status}}'"),
    ("nodes.txt", "docker node ls"),
    ("services.txt", "docker service ls"),
    ("tasks.txt", "for id in $(docker service ls -q); do docker service ps --no-trunc $id; done"),
];
/// The units whose logs are collected. The engine's unit is listed under two names, one for our image and one for other
/// systems.
const UNITS: [&str; 7] =
    ["docker", "rmachine-engine", "kv", "fleet", "hostos-update", "kubernetes", "systemd-networkd"];

/// Flags of `cluster support-bundle`.
#[derive(Debug, Args)]
pub(super) struct Bundle {
    /// Name of the cluster [default: the current one]
    #[arg(long = "cluster", value_name = "NAME", required = false)]
    name: MachineName,
    /// File to write [default: NAME-support.tar.gz]
    file: Option<PathBuf>,
}

pub(super) fn run(context: &Context, Bundle { name, file }: &Bundle) -> Result<ExitCode, Failure> {
    cluster::load(context, name)?;
    let directory = format!("{name}-support");
    let path = file.clone().unwrap_or_else(|| format!("{directory}.tar.gz").into());
    // A device or a pipe must not be replaced.
    if path.as_os_str() == "-" || path.symlink_metadata().is_ok_and(|found| !found.is_file()) {
        return Err(Failure::new(format!("`{}` is not a regular file", path.display()))
            .hint("name the archive to write"));
    }
    moved::follow_cluster(context, name);
    let machines = cluster::all_machines(context, name)?;
    let names: Vec<MachineName> = machines.into_iter().map(|machine| machine.record.name).collect();
    let written = replace_file::replace_via(
        &replace_file::unique_temporary(&path),
        &path,
        0o600,
        Durability::OldOrNew,
        |file| {
            let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::default()));
            let of_machines = names.chunks(MACHINES_AT_ONCE).flat_map(|names| of_machines(context, names));
            for (name, text) in of_cluster(context, name).into_iter().chain(of_machines) {
                context.cancel().check().map_err(std::io::Error::other)?;
                let text = redact::redact(&text) + "\n";
                archive.append_data(&mut header(&text), Path::new(&directory).join(name), text.as_bytes())?;
            }
            archive.into_inner()?.finish().map(drop)
        },
    );
    written.map_err(|error| Failure::because(format!("could not write {}", path.display()), &error))?;
    say!("{}", path.display());
    eprintln!(
        "hint: it has the names and addresses of your machines and services; read it before you publish it"
    );
    Ok(ExitCode::SUCCESS)
}

fn of_cluster(context: &Context, name: &MachineName) -> [(String, String); 2] {
    let commit = crate::version::commit().unwrap_or("unknown");
    let version =
        format!("rmachine {}, commit {commit}, {}", env!("CARGO_PKG_VERSION"), std::env::consts::ARCH);
    let status =
        status::look(context, name).unwrap_or_else(|failure| serde_json::json!({ "Error": failure.message }));
    [("version.txt".into(), version), ("status.json".into(), format!("{status:#}"))]
}

fn of_machines(context: &Context, names: &[MachineName]) -> Vec<(String, String)> {
    let collect = &|name: &MachineName| {
        let mut files = Vec::new();
        if let Err(failure) = of_machine(context, name, &mut files) {
            eprintln!("warning: the bundle lacks logs of `{name}`: {}", failure.message);
            files.push(("error.txt".into(), failure.message));
        }
        Vec::from_iter(files.into_iter().map(|(file, text)| (format!("machines/{name}/{file}"), text)))
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = names.iter().map(|name| scope.spawn(move || collect(name))).collect();
        threads.into_iter().flat_map(|thread| thread.join().expect("collecting does not panic")).collect()
    })
}

fn of_machine(
    context: &Context,
    name: &MachineName,
    files: &mut Vec<(String, String)>,
) -> Result<(), Failure> {
    let machine = Machine::load(context, name)?;
    files.push(("driver.txt".into(), machine.record.driver_name.clone()));
    let shell = ssh::shell(&machine)?;
    let logs =
        UNITS.map(|unit| (format!("{unit}.log"), format!("journalctl -q -n {LOG_LINES} -u {unit}.service")));
    for (file, command) in
        COMMANDS.map(|(file, command)| (file.to_owned(), command.to_owned())).into_iter().chain(logs)
    {
        context.cancel().check()?;
        let limited = format!(
            "{{ timeout -s KILL {COMMAND_SECONDS} sh -c {} || echo \"exit status $?\"; }} 2>&1 | tail -c {MAX_BYTES}",
            quote(&command)
        );
        let text = shell.root(&limited)?;
        if !text.is_empty() {
            files.push((file, text));
        }
    }
    Ok(())
}

fn header(text: &str) -> tar::Header {
    let mut header = tar::Header::new_gnu();
    header.set_size(text.len() as u64);
    header.set_mode(0o644);
    header.set_mtime(OffsetDateTime::now_utc().unix_timestamp().unsigned_abs());
    header
}
