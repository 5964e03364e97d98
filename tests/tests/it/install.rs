//! What a user installs works without the checkout that it was built in.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use system_tests::{busybox, ran};

/// The packages of `cargo xtask release`.
fn packages() -> Result<PathBuf> {
    let dir = std::env::var_os("RMACHINE_PACKAGES")
        .context("no packages: run `cargo xtask release`, and name them")?;
    Ok(dir.into())
}

fn run(program: &str, words: &[&str]) -> Result<String> {
    ran(Command::new(program).args(words))?.stdout_if_ok(&format!("{program} {}", words.join(" ")))
}

/// A clean Debian in a directory. Its processes live in namespaces of their own, except for the network.
struct Debian {
    dir: tempfile::TempDir,
}

impl Debian {
    fn new(include: &str) -> Result<Self> {
        let dir = tempfile::Builder::new().prefix("debian-").tempdir()?;
        let include = format!("--include={include}");
        let root = dir.path().to_str().context("a path in UTF-8")?;
        run("debootstrap", &["--variant=minbase", &include, "bookworm", root])?;
        Ok(Self { dir })
    }

    fn path(&self) -> &Path {
        self.dir.path()
    }

    /// Runs a script there as this user.
    fn sh(&self, user: u32, script: &str) -> Result<String> {
        let root = self.path().display();
        let user = format!("setpriv --reuid {user} --regid {user} --clear-groups");
        // Everything that the script started ends with it.
        let inside = format!(
            "mount --bind /dev {root}/dev && mount -t proc proc {root}/proc && mount -t tmpfs tmpfs {root}/run && \
             exec chroot {root} {user} env -i HOME=/home/user PATH=/usr/sbin:/usr/bin:/sbin:/bin sh -ec \"$1\""
        );
        run("unshare", &["--mount", "--pid", "--fork", "--kill-child", "sh", "-c", &inside, "sh", script])
    }
}

#[test]
fn the_packages_make_a_machine_on_a_clean_debian() -> Result<()> {
    let packages = packages()?;
    let debian = Debian::new("qemu-system-x86")?;
    let temporary = debian.path().join("tmp");
    let mut copied = 0;
    for entry in std::fs::read_dir(&packages)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "deb") {
            std::fs::copy(&path, temporary.join(path.file_name().context("a name")?))?;
            copied += 1;
        }
    }
    ensure!(copied == 2, "{copied} packages in {}", packages.display());
    debian.sh(0, "dpkg --install /tmp/*.deb && useradd --uid 1000 --create-home user")?;
    let said = debian.sh(
        1000,
        "rmachine create -d qemu --qemu-memory 512 w1 && rmachine ssh w1 hostname && rmachine stop w1",
    )?;
    ensure!(said.lines().any(|line| line == "w1"), "{said}");
    // A package that goes takes no machine with it.
    debian.sh(0, "dpkg --remove rmachine rmachine-daemons && ! command -v rmachine")?;
    ensure!(debian.path().join("home/user/.rmachine/machines/w1/config.json").exists());
    Ok(())
}

#[test]
fn the_archive_runs_from_any_directory_and_its_digests_are_signed() -> Result<()> {
    let packages = packages()?;
    let dir = tempfile::tempdir()?;
    let path = packages.to_str().context("a path in UTF-8")?;
    run("sh", &["-ec", "cd \"$1\" && sha256sum --check --strict --quiet SHA256SUMS", "sh", path])?;
    // OpenSSL is the judge of the signature.
    let verify = "base64 -d \"$1/SHA256SUMS.sig\" > \"$2/sig\" && openssl pkeyutl -verify -rawin -pubin \
                  -inkey \"$1/release-key.pem\" -in \"$1/SHA256SUMS\" -sigfile \"$2/sig\"";
    let temporary = dir.path().to_str().context("a path in UTF-8")?;
    run("sh", &["-ec", verify, "sh", path, temporary])?;
    run(
        "sh",
        &["-ec", "tar -xzf \"$1\"/rmachine-*.tar.gz -C \"$2\" --strip-components=1", "sh", path, temporary],
    )?;
    let store = dir.path().join("store");
    let program = dir.path().join("bin/rmachine");
    let rmachine = |words: &[&str]| {
        let mut command = Command::new(&program);
        command.env_remove("RMACHINE_IMAGE").arg("-s").arg(&store).args(words);
        ran(&mut command)?.stdout_if_ok(&words.join(" "))
    };
    let created = rmachine(&["create", "-d", "qemu", "w1"]).and_then(|_| rmachine(&["status", "w1"]));
    rmachine(&["rm", "-f", "w1"])?;
    if created?.trim() != "Running" {
        bail!("the machine does not run");
    }
    Ok(())
}

#[test]
fn the_installed_engine_runs_containers_and_starts_a_swarm() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let script = r#"
        tar -xzf "$1"/rmachine-*.tar.gz --strip-components=1
        ip link set lo up; mount -t tmpfs tmpfs /run; echo {} > daemon.json
        export DOCKER_HOST=unix:///run/test.sock
        for shim in packaged built-in; do
            sbin/engined -H $DOCKER_HOST --data-root "$PWD/data" --config-file daemon.json &
            until docker import "$2" busybox >&2; do sleep 0.2; done
            docker run --rm --init busybox /bin/echo $shim
            docker swarm init --advertise-addr 127.0.0.1 >&2
            docker node ls --format {{.ManagerStatus}}
            docker swarm leave --force >&2
            kill $!; wait
            # Drivers copy only hostbox to a host.
            rm -f lib/rmachine/engine-shim
        done"#;
    let mut command = Command::new("timeout");
    command.args(["--signal=KILL", "180", "unshare", "--net", "--pid", "--mount-proc", "--kill-child"]);
    command.args(["sh", "-ec", script, "sh"]).arg(packages()?).arg(busybox(dir.path())?);
    let output = ran(command.current_dir(&dir))?.stdout_if_ok("the installed engine")?;
    ensure!(output == "packaged\nLeader\nbuilt-in\nLeader\n", "{output}");
    Ok(())
}
