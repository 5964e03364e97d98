//! Runs the compose project in `tests/shop`, which uses Debian's nginx, Python, PostgreSQL and Redis. The project is
//! also run on dockerd, which must give the same results as our engine.

use std::os::unix::fs::{chown, symlink};
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use system_tests::{Web, Workstation, debian_root, eventually, ran};
use test_kit::Daemon;

const PACKAGES: &str = include_str!("../../shop/packages.txt");
/// The files to leave out of the image, since an emulated machine imports only a few megabytes a second.
const UNUSED: &str =
    "bitcode gconv perl* man ./var/cache ./var/lib/dpkg libapt* redis-benchmark redis-check-aof";
const LIMIT: Duration = Duration::from_secs(60);

/// Commands in the project's directory, and what they print.
const STORY: &[(&str, &str)] = &[
    ("docker import $BASE debian-shop >/dev/null", ""),
    ("docker compose up --build --wait >&2", ""),
    ("docker ps --filter health=healthy -q | wc -l", "4"),
    ("request /", "open"),
    ("echo sale > public/offer; request /offer", "sale"),
    ("request /orders -d tea; request /orders -d milk", "request 1: tea\nrequest 2: tea, milk"),
    (
        "for it in web app db cache; do docker exec shop-$it-1 stat -c %U /proc/1; done",
        "www-data\nshop\npostgres\nredis",
    ),
    (
        "docker network inspect shop_front shop_back -f '{{(index .IPAM.Config 0).Subnet}}' | uniq | wc -l",
        "2",
    ),
    (
        "db=$(docker inspect shop-db-1 -f '{{.NetworkSettings.Networks.shop_back.IPAddress}}')
         docker exec shop-web-1 timeout 2 bash -c \": </dev/tcp/${db:?}/5432\" || echo isolated",
        "isolated",
    ),
    ("docker compose logs web | grep -c 'POST /orders'", "2"),
    // The orders are in a volume, and the count is not.
    (
        "docker compose up --wait --force-recreate db cache >&2; request /orders -d jam",
        "request 1: tea, milk, jam",
    ),
    ("docker compose stop --timeout 60; docker compose ps -a --format '{{.ExitCode}}'", "0\n0\n0\n0"),
    (
        "docker compose down --volumes; docker ps -aq; docker volume ls -q; docker network ls -qf type=custom",
        "",
    ),
];

#[test]
fn a_machine_runs_the_shop() -> Result<()> {
    let here = Workstation::unprivileged()?;
    let base = serve(base_archive()?)?;
    here.sh("rmachine create dev; rmachine use dev")?;
    run_the_shop(&here, &base.from_machine("/base.tar"))
}

#[test]
fn dockerd_runs_the_shop() -> Result<()> {
    let debian = debian_root("dockerd", &["docker.io", "runc-"])?;
    let archive = base_archive()?;
    if !test_kit::own_mounts_and_network() {
        return Ok(());
    }
    let here = Workstation::unprivileged()?;
    let base = serve(archive)?;
    // runc comes from the reference programs, whose build suits this system's C library.
    let start = "mount -t tmpfs opt /opt; PATH=/run/bin:$PATH exec dockerd --config-file /dev/null --data-root /run/root -H unix:///run/shop.sock";
    ran(Command::new("mount").args(["-t", "tmpfs", "run", "/run"]))?.stdout_if_ok("mount")?;
    std::fs::create_dir("/run/bin")?;
    for (dir, name) in [
        ("sbin", "dockerd"),
        ("sbin", "docker-proxy"),
        ("bin", "containerd"),
        ("bin", "containerd-shim-runc-v2"),
    ] {
        symlink(debian.join("usr").join(dir).join(name), format!("/run/bin/{name}"))?;
    }
    let mut dockerd = Daemon::spawn(Command::new("sh").args(["-c", start]))?;
    here.sh("docker context create shop --docker host=unix:///run/shop.sock; docker context use shop")?;
    let outcome = eventually("dockerd 26.1 answers", LIMIT, || {
        chown("/run/shop.sock", Some(here.uid()), None).is_ok()
            && here.sh("docker version -f '{{.Server.Version}}' | grep ^26.1").is_ok()
    });
    let outcome =
        outcome.and_then(|()| run_the_shop(&here, &format!("http://127.0.0.1:{}/base.tar", base.port())));
    dockerd.stop(LIMIT);
    outcome.inspect_err(|_| eprintln!("{}", dockerd.log()))
}

fn base_archive() -> Result<Vec<u8>> {
    let root = debian_root("shop", &PACKAGES.split_whitespace().collect::<Vec<_>>())?;
    let mut tar = Command::new("tar");
    tar.args(UNUSED.split(' ').map(|pattern| format!("--exclude={pattern}")));
    let packed = tar.args(["--numeric-owner", "-c", "."]).current_dir(root).output()?;
    ensure!(packed.status.success(), "tar: {}", String::from_utf8_lossy(&packed.stderr));
    Ok(packed.stdout)
}

/// Serves the archive over plain HTTP, because TLS is slow on an emulated machine.
fn serve(archive: Vec<u8>) -> Result<Web> {
    Web::serve_files([("/base.tar".to_owned(), archive)].into())
}

fn run_the_shop(here: &Workstation, base_url: &str) -> Result<()> {
    let mut copy = Command::new("sh");
    copy.args([
        "-ec",
        r#"cp -r "$0/shop" .; chmod -R a+rX shop; chown -R --reference=. shop"#,
        env!("CARGO_MANIFEST_DIR"),
    ]);
    ran(copy.current_dir(here.home()))?.stdout_if_ok("cp")?;

    let port = test_kit::free_port();
    let prelude = format!(
        r#"cd shop; export PORT={port} BASE={base_url}
        request() {{ curl -fsS --max-time 60 --retry 5 --retry-connrefused "http://127.0.0.1:$PORT$@"; }}"#
    );
    for (command, expected) in STORY {
        let done = ran(here.as_user("sh").args(["-ec", &format!("{prelude}\n{command}")]))?;
        eprintln!("{:.1?}: {command}", done.took);
        ensure!(
            done.code == Some(0) && done.stdout.trim_end() == *expected,
            "`{command}` should print {expected:?}:\n{}{}\n{}",
            done.stdout,
            done.stderr,
            here.sh(&format!("{prelude}\ndocker compose logs")).unwrap_or_default()
        );
    }
    Ok(())
}
