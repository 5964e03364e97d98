//! Compares our shared directories with QEMU's virtiofsd and 9p, by measuring all three in turn on one machine. The
//! machine runs the metal image, because Debian's cloud kernel has no 9p. virtiofsd needs root.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};

use super::create::median;
use super::guest::Guest;
use crate::progress::Progress;
use crate::{cargo, image, setup};

const ROUNDS: usize = 7;
/// The number of leading rows in [`WORK`] that use small files. 9p is several times slower than virtiofsd on small
/// files, so these rows run only once for 9p.
const SMALL_FILES: usize = 8;
const SERVERS: [&str; 3] = ["ours", "virtiofsd", "9p"];

/// The table's rows and their commands, in running order. A command that begins with `cold` runs with empty caches.
///
/// The last two rows have no performance target. They measure the transport alone by bypassing the page cache, as 9p
/// always does for `read` and `write`. The busybox rows have no target either. They exist because the image's own
/// `find` requests the files' birth times, which only our server supplies, whereas busybox's `find` does not request
/// them.
const WORK: [(&str, &str); 12] = [
    ("list", "cold; begin; find tree -size +9k"),
    ("list again", "begin; find tree -size +9k"),
    ("list, busybox", "cold; begin; /tmp/busybox find tree -size +9k"),
    ("again, busybox", "begin; /tmp/busybox find tree -size +9k"),
    ("read all", "cold; begin; find tree -type f | xargs cat >/dev/null"),
    ("read again", "begin; find tree -type f | xargs cat >/dev/null"),
    ("unpack a tar", "mkdir new; begin; tar -xf /tmp/tree.tar -C new"),
    ("remove the tree", "begin; rm -r new"),
    ("read 64 MB", "cold; begin; dd if=large of=/dev/null bs=1M status=none"),
    ("write 64 MB", "rm -f written; begin; dd if=/dev/zero of=written bs=1M count=64 status=none"),
    ("read, O_DIRECT", "cold; begin; dd if=large of=/dev/null bs=1M iflag=direct status=none"),
    (
        "write, O_DIRECT",
        "rm written; begin; dd if=/dev/zero of=written bs=1M count=64 oflag=direct status=none",
    ),
];

/// Prints the table. If `rest` names a directory, the metal release in it is measured instead of this checkout's
/// release.
pub(super) fn run(json: bool, rest: &[String]) -> Result<()> {
    let figures = match rest {
        [] => for_targets()?,
        [release] => measure(Path::new(release))?,
        _ => bail!("the benchmark takes one argument: the directory of a metal release"),
    };
    if json {
        println!("{figures}");
        return Ok(());
    }
    let number = |value: &Value| value.as_f64().unwrap_or(f64::NAN);
    println!("{:<18}{:>10}{:>10}{:>10}{:>8}", "ms", SERVERS[0], SERVERS[1], SERVERS[2], "ratio");
    for (row, _) in WORK {
        let [ours, virtiofsd, nine] = SERVERS.map(|server| number(&figures[row][server]));
        println!("{row:<18}{ours:>10.0}{virtiofsd:>10.0}{nine:>10.0}{:>8.2}", number(&figures[row]["ratio"]));
    }
    println!("{:<18}{:>10.0}", "one more share", number(&figures["mount_ms"]));
    println!("{:<18}{:>10.0}", "rounds", number(&figures["rounds"]));
    Ok(())
}

pub(super) fn for_targets() -> Result<Value> {
    setup::run(&setup::Args::default())?;
    measure(&image::build(&image::Args::metal(hostos_api::Arch::NATIVE, None), &mut Progress::new())?.dir)
}

fn measure(release: &Path) -> Result<Value> {
    let files = cargo::target_dir().join("bench/shares-files");
    create_files(&files).with_context(|| format!("could not fill {}", files.display()))?;
    let qemu = Guest::script("shares-qemu", &qemu_with_references(&files))?;
    let qemu = qemu.to_string_lossy();
    let release = release.to_string_lossy();
    let mount = format!("{}/ours:/mnt/ours", files.display());
    let guest = Guest::create(
        "shares",
        &[],
        &["--qemu-image", &release, "--qemu-program", &qemu, "--mount", &mount],
    )?;
    guest.ssh(
        "mkdir -p /mnt/virtiofsd /mnt/9p && mount -t virtiofs virtiofsd /mnt/virtiofsd && modprobe -a 9pnet_virtio 9p && \
         mount -t 9p -o trans=virtio,version=9p2000.L,msize=512000,cache=mmap plan9 /mnt/9p && \
         cp /mnt/ours/tree.tar /mnt/ours/busybox /tmp",
    )?;
    let mut times: BTreeMap<(&str, &str), Vec<f64>> = BTreeMap::new();
    // The speed of a shared computer can change within a minute, so the servers take short turns. Each turn runs two
    // rows of `WORK`, because the second row may depend on the first.
    for (round, first) in
        (0..ROUNDS).flat_map(|round| (0..WORK.len()).step_by(2).map(move |row| (round, row)))
    {
        for server in SERVERS.iter().cycle().skip(round).take(SERVERS.len()) {
            if *server == "9p" && round > 0 && first < SMALL_FILES {
                continue;
            }
            let work = &WORK[first..first + 2];
            let output = guest.ssh(&script(server, work))?;
            let measured: Vec<f64> = output.lines().map(milliseconds).collect::<Result<_>>()?;
            ensure!(measured.len() == work.len(), "unexpected output from {server}: {output}");
            eprintln!("round {}, {}, {server}: {measured:.0?} ms", round + 1, work[0].0);
            for ((row, _), time) in work.iter().zip(measured) {
                times.entry((row, server)).or_default().push(time);
            }
        }
    }
    let mut figures = json!({ "rounds": ROUNDS, "mount_ms": one_more_share(&guest, &files)? });
    for (row, _) in WORK {
        let [ours, virtiofsd, nine] = SERVERS.map(|server| median(&times[&(row, server)]));
        let against = |other| {
            let pairs = times[&(row, "ours")].iter().zip(&times[&(row, other)]);
            median(&pairs.map(|(ours, theirs)| ours / theirs).collect::<Vec<_>>())
        };
        let ratio = against(if virtiofsd < nine { "virtiofsd" } else { "9p" });
        figures[row] = json!({ "ours": ours, "virtiofsd": virtiofsd, "9p": nine, "ratio": ratio });
    }
    drop(guest);
    fs::remove_dir_all(&files)?;
    Ok(figures)
}

/// Creates each server's test files: one large file, and 2,000 files of 1 kB spread over 40 directories. The variable
/// `FILES` overrides the number of small files.
fn create_files(files: &Path) -> Result<()> {
    let count: usize = std::env::var("FILES").map_or(Ok(2000), |count| count.parse())?;
    ensure!(count >= 40, "FILES must be at least 40");
    let _ = fs::remove_dir_all(files);
    for dir in SERVERS.map(|server| files.join(server)) {
        for number in 0..count {
            let parent = dir.join(format!("tree/{}", number % 40));
            fs::create_dir_all(&parent)?;
            fs::write(parent.join(format!("file-{number}")), [b'x'; 1000])?;
        }
        fs::write(dir.join("large"), vec![b'x'; 64 << 20])?;
    }
    fs::copy("/bin/busybox", files.join("ours/busybox"))?;
    cargo::run(Command::new("tar").args(["-cf", "tree.tar", "tree"]).current_dir(files.join("ours")))
}

/// Returns a QEMU wrapper that adds the virtiofsd and 9p devices. virtiofsd uses its defaults, and exits with QEMU.
fn qemu_with_references(files: &Path) -> String {
    let files = files.display();
    format!(
        r#"#!/bin/sh
case "$*" in *-daemonize*) ;; *) exec qemu-system-x86_64 "$@" ;; esac
/usr/lib/qemu/virtiofsd --socket-path=virtiofsd.sock -o 'source={files}/virtiofsd' &
for _ in $(seq 100); do [ -S virtiofsd.sock ] || sleep 0.05; done
exec qemu-system-x86_64 "$@" -chardev socket,id=reference,path=virtiofsd.sock \
  -device vhost-user-fs-pci,chardev=reference,tag=virtiofsd,queue-size=1024 \
  -virtfs 'local,path={files}/9p,mount_tag=plan9,security_model=none'
"#
    )
}

/// Builds a script that runs each row and prints its start and end times.
fn script(server: &str, work: &[(&str, &str)]) -> String {
    let rows: String =
        work.iter().flat_map(|(_, command)| [command, "; echo $began $EPOCHREALTIME; "]).collect();
    format!(
        "set -e; cold() {{ sync; echo 2 >/proc/sys/vm/drop_caches; sleep 0.3; }}; begin() {{ began=$EPOCHREALTIME; }}; \
         cd /mnt/{server}; {rows}"
    )
}

fn milliseconds(line: &str) -> Result<f64> {
    let (began, ended) = line.split_once(' ').with_context(|| format!("unexpected output: {line}"))?;
    Ok((ended.parse::<f64>()? - began.parse::<f64>()?) * 1000.0)
}

/// Times the whole `rmachine mount` command on a running machine.
fn one_more_share(guest: &Guest, files: &Path) -> Result<f64> {
    let mut times = Vec::new();
    for number in 0..20 {
        let share = format!("{}/ours/tree/{number}:/mnt/more/{number}", files.display());
        let began = Instant::now();
        guest.rmachine(&["mount", &share, super::guest::NAME])?;
        times.push(began.elapsed().as_secs_f64() * 1000.0);
    }
    Ok(median(&times))
}
