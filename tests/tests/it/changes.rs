//! An existing machine is resized, renamed, restored to an earlier state and moved to another workstation.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};
use system_tests::{Workstation, eventually};

/// Returns what a machine reports about itself, split into words.
fn facts(here: &Workstation, machine: &str) -> Result<Vec<String>> {
    let ask = "cat /var/note; hostname; cat /etc/machine-id /sys/class/net/eth0/address; \
               sha256sum < /etc/ssh/ssh_host_ed25519_key";
    // This login checks the host key: rmachine accepts only the key that it created for this machine.
    here.rmachine(&["ssh", machine, "true"])?;
    Ok(here.as_root(machine, ask)?.lines().map(str::to_owned).collect())
}

fn engine_id(here: &Workstation, machine: &str) -> Result<String> {
    here.docker(machine, &["info", "--format", "{{.ID}} {{.Name}}"])
}

#[test]
fn a_machine_grows_goes_back_in_time_and_moves_to_another_workstation() -> Result<()> {
    let here = Workstation::new()?;
    let there = Workstation::new()?;
    here.rmachine(&["create", "-d", "qemu", "--qemu-memory", "512", "--qemu-disk-size", "2G", "web"])?;
    here.as_root("web", "echo first > /var/note && head -c 20000000 /dev/urandom > /var/data && sync")?;
    let sum = here.as_root("web", "sha256sum /var/data")?;

    // Take a snapshot of the running machine, and then restart it with more memory, CPUs and disk space.
    let shared = tempfile::tempdir()?;
    let shared = shared.path().to_string_lossy();
    here.rmachine(&["mount", &format!("{shared}:/mnt/early"), "web"])?;
    here.rmachine(&["snapshot", "web", "--name", "early"])?;
    here.rmachine(&["mount", "-u", &shared, "web"])?;
    here.as_root("web", "echo second > /var/note && sync")?;
    here.rmachine(&["set", "web", "--memory", "768M", "--cpus", "2", "--disk", "9G", "--restart"])?;
    let size =
        here.as_root("web", "nproc; df -BM --output=size /var | tail -1; free -m | awk '/^Mem/ {print $2}'")?;
    let numbers: Vec<u64> =
        size.split_whitespace().filter_map(|it| it.trim_end_matches('M').parse().ok()).collect();
    ensure!(matches!(numbers[..], [2, 8000..9000, 650..768]), "{size}");
    ensure!(
        here.as_root("web", "cat /var/note; sha256sum /var/data")? == format!("second\n{sum}"),
        "data is lost"
    );

    // The machine's clock must catch up after a pause.
    here.rmachine(&["pause", "web"])?;
    ensure!(here.rmachine(&["ls", "--format", "{{.State}}"])?.trim() == "Paused");
    let refused = here.try_rmachine(&["ssh", "web", "true"])?;
    ensure!(refused.code != Some(0) && refused.stderr.contains("rmachine resume web"), "{refused:?}");
    std::thread::sleep(Duration::from_secs(8));
    here.rmachine(&["resume", "web"])?;
    eventually("the clock is right again", Duration::from_secs(20), || {
        let seconds = here.as_root("web", "date +%s").ok().and_then(|text| text.trim().parse::<u64>().ok());
        let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
        seconds.is_some_and(|seconds| seconds.abs_diff(now) <= 2)
    })?;

    // A copy is another machine with the same data.
    let database = tempfile::tempdir()?;
    let database = database.path().to_string_lossy();
    here.rmachine(&["mount", &format!("{database}:/mnt/database"), "web"])?;
    here.rmachine(&["mount", &format!("{shared}:/mnt/spare"), "web"])?;
    here.as_root("web", "docker volume create -o type=none -o o=bind -o device=/mnt/database db && sync")?;
    here.rmachine(&["clone", "--start", "web", "copy"])?;
    here.as_root("copy", "touch /mnt/spare/file && ! touch /mnt/database/file")?;
    here.rmachine(&["mount", &format!("{database}:/mnt/database"), "copy"])?;
    here.as_root("copy", "touch /mnt/database/file")?;
    for directory in [&database, &shared] {
        here.rmachine(&["mount", "-u", "-f", directory, "web"])?;
    }
    let web = facts(&here, "web")?;
    let copy = facts(&here, "copy")?;
    ensure!(web[0] == copy[0] && web[1..].iter().zip(&copy[1..]).all(|(a, b)| a != b), "{web:?} {copy:?}");
    ensure!(engine_id(&here, "web")? != engine_id(&here, "copy")?);
    here.rmachine(&["rm", "-y", "copy"])?;

    // Rename the machine, and then restore the snapshot.
    here.rmachine(&["rename", "web", "site"])?;
    ensure!(here.as_root("site", "hostname")?.trim() == "site");
    ensure!(engine_id(&here, "site")?.trim().ends_with(" site"));
    let old = here.try_rmachine(&["env", "web"])?;
    ensure!(old.code != Some(0) && old.stderr.contains("rmachine env site"), "{old:?}");
    let restored = here.try_rmachine(&["restore", "--restart", "site", "early"])?;
    let remedy = format!("rmachine mount '{shared}:/mnt/early' site");
    ensure!(restored.code == Some(0) && restored.stderr.contains(&remedy), "{restored:?}");
    ensure!(facts(&here, "site")?[..2] == ["first", "site"], "{:?}", facts(&here, "site")?);
    ensure!(here.rmachine(&["snapshots", "site"])?.contains("before-restore"));

    // The exported file does not depend on this store, and the importing store creates its own keys.
    let file = here.store().join("site.rmachine");
    let path = file.display().to_string();
    here.rmachine(&["mount", &format!("{shared}:/mnt/late"), "site"])?;
    here.rmachine(&["export", "site", &path])?;
    let whole = std::fs::read(&file)?;
    std::fs::write(&file, &whole[..whole.len() - 1000])?;
    ensure!(there.try_rmachine(&["import", &path])?.stderr.contains("damaged"));
    ensure!(there.rmachine(&["ls", "-q"])?.is_empty() && !there.machine_dir("site").exists());
    std::fs::write(&file, whole)?;
    let imported = there.try_rmachine(&["import", "--start", "--name", "moved", &path])?;
    let remedy = format!("rmachine mount '{shared}:/mnt/late' moved");
    ensure!(imported.code == Some(0) && imported.stderr.contains(&remedy), "{imported:?}");
    let moved = facts(&there, "moved")?;
    ensure!(moved[..2] == ["first", "moved"], "{moved:?}");
    ensure!(there.as_root("moved", "sha256sum /var/data")? == sum);
    ensure!(engine_id(&there, "moved")?.trim().ends_with(" moved"));
    Ok(())
}
