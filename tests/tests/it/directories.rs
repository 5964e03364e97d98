//! Tests workstation directories in containers: in a web development workflow, across restarts, when added to a running
//! machine, and after the file server is killed.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::time::Duration;

use anyhow::{Result, ensure};
use system_tests::{Workstation, eventually, processes_naming};

const LIMIT: Duration = Duration::from_secs(60);

#[test]
fn containers_see_the_files_that_their_user_edits() -> Result<()> {
    let here = Workstation::unprivileged()?;
    let site = here.home().join("my site");
    here.sh("mkdir 'my site' gone late outer inner; echo first > 'my site/index.html'")?;
    here.sh("rmachine create --mount ~/'my site' --mount ~/gone:/mnt/gone web")?;
    here.as_root("web", "grep 'mnt/gone virtiofs' /proc/mounts")?;
    let read = |path: &str| here.as_root("web", &format!("cat {path}"));

    // The container image holds only the machine's own programs, which are a single static executable.
    here.as_root("web", "tar -C /usr/bin -c hostbox | docker import - box")?;
    let volume = format!("{}:/www", site.display());
    let run = |script: &str| {
        here.docker("web", &["run", "--rm", "-v", &volume, "box", "/hostbox", "sh", "-c", script])
    };
    ensure!(run("/hostbox cat /www/index.html")? == "first\n");
    run("echo second > /www/index.html; /hostbox mkdir /www/made")?;
    ensure!(fs::read_to_string(site.join("index.html"))? == "second\n");
    ensure!(fs::metadata(site.join("made"))?.uid() == here.uid());

    // After a restart, a share is mounted before the engine restarts its containers. A shared directory that was
    // deleted does not keep the machine from starting.
    let server =
        ["run", "-d", "--restart", "always", "--stop-timeout", "0", "-v", &volume, "box", "/hostbox"];
    let script = "/hostbox cat /www/index.html >> /www/starts; /hostbox sleep 1000";
    here.docker("web", &[&server[..], &["sh", "-c", script]].concat())?;
    let has_started = |times: usize| {
        eventually("the server starts", LIMIT, || {
            fs::read_to_string(site.join("starts")).is_ok_and(|text| text == "second\n".repeat(times))
        })
    };
    has_started(1)?;
    here.sh("rmdir gone")?;
    let restarted = here.try_rmachine(&["restart", "web"])?;
    ensure!(restarted.code == Some(0) && restarted.stderr.contains("gone"), "{restarted:?}");
    has_started(2)?;

    // Mount another directory while the machine runs, and unmount it again.
    here.sh("rmachine mount ~/late:/mnt/late:ro web; echo late > late/file")?;
    ensure!(read("/mnt/late/file")? == "late\n");
    ensure!(here.as_root("web", "echo x > /mnt/late/file").is_err());
    ensure!(here.rmachine(&["mount", "web"])?.contains("mounted"));
    here.sh("rmachine mount -u ~/late web")?;
    ensure!(read("/mnt/late/file").is_err());

    // Mount nested shares, the inner one first. Then mount more shares than a machine has serial ports.
    here.sh("echo inner > inner/file; echo outer > outer/file")?;
    here.sh("rmachine mount ~/inner:/mnt/nest/in web; rmachine mount ~/outer:/mnt/nest web")?;
    here.sh("for n in $(seq 35); do rmachine mount ~/late:/mnt/many/$n web; done")?;
    let sees_all = || {
        let text = read("/mnt/nest/file /mnt/nest/in/file /mnt/many/35/file")?;
        ensure!(text == "outer\ninner\nlate\n", "{text}");
        Ok(())
    };
    here.sh("rmachine pause web; rmachine resume web")?;
    sees_all()?;

    // A file server that was killed is replaced, and the container with a restart policy gets its share back.
    let servers = || processes_naming(&format!("{}\0serve-directory", here.store().display()));
    ensure!(servers().len() == 1, "{:?}", servers());
    here.sh(&format!("kill -9 {}", servers()[0]))?;
    has_started(3)?;
    sees_all()?;

    // The connection may end before the command does.
    let _ = here.as_root("web", "systemctl reboot");
    has_started(4)?;
    eventually("all are mounted after a reboot", LIMIT, || sees_all().is_ok())?;
    here.rmachine(&["kill", "web"])?;
    eventually("the file server ends with its machine", LIMIT, || servers().is_empty())
}

#[test]
fn a_qemu_without_virtiofs_shares_directories_over_serial_ports() -> Result<()> {
    let here = Workstation::unprivileged()?;
    here.sh(r#"mkdir early late; echo early > early/file; echo late > late/file
        echo '#!/bin/bash
        exec qemu-system-x86_64 "${@/vhost-user-fs-pci/vhost-user-fs-missing}"' > qemu; chmod +x qemu
        rmachine create --qemu-program ~/qemu --mount ~/early:/mnt/early web
        rmachine mount ~/late:/mnt/late web"#)?;
    ensure!(here.as_root("web", "cat /mnt/early/file /mnt/late/file")? == "early\nlate\n");
    ensure!(here.as_root("web", "grep -c fuse.rmachine /proc/mounts")? == "2\n");
    let nested = here.sh("rmachine mount ~/late:/mnt/early/in web");
    ensure!(nested.is_err_and(|error| error.to_string().contains("inside each other")));
    Ok(())
}
