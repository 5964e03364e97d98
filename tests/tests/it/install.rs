//! Tests that an installed release works without the checkout in which it was built.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use system_tests::{Web, Workstation, busybox, ran};

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// An ordinary user of [`Debian`].
const USER: u32 = 1000;

/// The packages of `cargo xtask release`.
pub(crate) fn packages() -> Result<PathBuf> {
    let dir = std::env::var_os("RMACHINE_PACKAGES")
        .context("no packages: run `cargo xtask release`, and name them")?;
    Ok(dir.into())
}

fn run(program: &str, words: &[&str]) -> Result<String> {
    ran(Command::new(program).args(words))?.stdout_if_ok(&format!("{program} {}", words.join(" ")))
}

/// A clean Debian system in a directory, with our release below `/srv`. The system's processes share the host's
/// network, but otherwise run in their own namespaces.
struct Debian {
    dir: tempfile::TempDir,
}

impl Debian {
    fn new(include: &str) -> Result<Self> {
        let dir = tempfile::Builder::new().prefix("debian-").tempdir()?;
        let include = format!("--include={include}");
        let root = dir.path().to_str().context("a path in UTF-8")?;
        // Nothing here needs to survive a power cut, and dpkg spends much of its time on syncs.
        let settings = dir.path().join("etc/dpkg/dpkg.cfg.d");
        std::fs::create_dir_all(&settings)?;
        std::fs::write(settings.join("tests"), "force-unsafe-io\n")?;
        run("debootstrap", &["--variant=minbase", &include, "bookworm", root])?;
        run("cp", &["-r", &packages()?.to_string_lossy(), &format!("{root}/srv/{VERSION}")])?;
        let debian = Self { dir };
        debian.sh(0, &format!("chmod -R a+rX /srv && useradd --uid {USER} --create-home user"))?;
        Ok(debian)
    }

    fn path(&self) -> &Path {
        self.dir.path()
    }

    /// Runs a script in the Debian directory as this user.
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
fn packages_and_archive_make_machines_on_a_clean_debian() -> Result<()> {
    let debian = Debian::new("qemu-system-x86")?;
    debian.sh(0, "dpkg --install /srv/*/rmachine_*.deb /srv/*/rmachine-daemons_*.deb")?;
    let page = debian.sh(USER, "rmachine manual commands/rmachine-create")?;
    ensure!(page.starts_with("# rmachine create\n"), "{page}");
    creates_a_machine(&debian, "", "w1")?;
    debian.sh(0, "dpkg --remove rmachine rmachine-daemons && ! command -v rmachine")?;
    let record = debian.path().join("home/user/.rmachine/machines/w1/config.json");
    ensure!(record.exists(), "removing the packages removed a machine");
    // Delete the store first, because it still has the image from the Debian package.
    let unpack =
        "cd; rm -rf .rmachine; tar -xzf /srv/*/rmachine-*.tar.gz --strip-components=1; PATH=$PWD/bin:$PATH";
    creates_a_machine(&debian, unpack, "w2")
}

#[test]
#[ignore = "compiles the last commit once more: `cargo xtask test --long` runs it"]
fn cargo_install_gives_a_program_that_fetches_its_image() -> Result<()> {
    let debian = Debian::new("qemu-system-x86,busybox")?;
    let checkout = Path::new(env!("CARGO_MANIFEST_DIR")).parent().context("the root of the checkout")?;
    let url = format!("file://{}", checkout.display());
    let root = debian.path().join("usr");
    run(
        env!("CARGO"),
        &["install", "--locked", "--debug", "--git", &url, "--root", &root.to_string_lossy(), "rmachine"],
    )?;
    let message = debian.sh(USER, "! rmachine create -d qemu w1 2>&1")?;
    ensure!(message.contains("rmachine image pull URL"), "{message}");
    let address = format!("127.0.0.1:{}", test_kit::free_port());
    let serve = format!(
        "busybox httpd -p {address} -h /srv
         export RMACHINE_RELEASE_URL=http://{address} RMACHINE_RELEASE_KEY=/srv/{VERSION}/release-key.pem"
    );
    creates_a_machine(&debian, &serve, "w1")
}

/// Runs the script `prepare` as the ordinary user, then creates a machine and logs in to it.
fn creates_a_machine(debian: &Debian, prepare: &str, name: &str) -> Result<()> {
    let script = format!(
        "{prepare}
         rmachine create -d qemu {name} >&2; rmachine ssh {name} hostname; rmachine stop {name} >&2"
    );
    let hostname = debian.sh(USER, &script)?;
    ensure!(hostname.trim() == name, "{hostname}");
    Ok(())
}

#[test]
fn a_program_alone_gets_its_image_from_a_release_host() -> Result<()> {
    let assets = packages()?.with_file_name(format!("{VERSION}-flat"));
    check_digests(&assets)?;
    let [host, _storage] = release_host(&assets)?;
    let server = format!("http://127.0.0.1:{}/o/r/releases/download", host.port());

    let here = Workstation::new()?;
    let bin = tempfile::tempdir()?;
    let program = bin.path().join("rmachine");
    std::fs::copy(std::env::var("RMACHINE_BIN")?, &program)?;
    let mut create = Command::new(program);
    create.env_remove("RMACHINE_IMAGE").env("RMACHINE_RELEASE_URL", format!("{server}/v{{version}}"));
    ran(create.arg("-s").arg(here.store()).args(["create", "w1"]))?.stdout_if_ok("create")?;
    ensure!(here.rmachine(&["ssh", "w1", "hostname"])? == "w1\n");

    let disk = format!("curl -fsSL {server}/v{VERSION}/vm-disk.qcow2.gz | gunzip | head -c 3");
    ensure!(run("sh", &["-c", &disk])? == "QFI");
    Ok(())
}

/// Imitates GitHub with two servers. The first redirects requests for a release's files to the second, which serves the
/// files under different names.
fn release_host(assets: &Path) -> Result<[Web; 2]> {
    let mut objects = BTreeMap::new();
    let mut locations = BTreeMap::new();
    for (number, entry) in std::fs::read_dir(assets)?.enumerate() {
        let entry = entry?;
        let object = format!("/objects/{number}?signature=a%2Fb");
        objects.insert(object.clone(), std::fs::read(entry.path())?);
        locations
            .insert(format!("/o/r/releases/download/v{VERSION}/{}", entry.file_name().display()), object);
    }
    let storage = Web::serve_files(objects)?;
    for location in locations.values_mut() {
        location.insert_str(0, &format!("http://127.0.0.1:{}", storage.port()));
    }
    Ok([Web::redirect(locations)?, storage])
}

#[test]
fn the_digests_of_a_release_are_signed() -> Result<()> {
    check_digests(&packages()?)
}

fn check_digests(packages: &Path) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let path = packages.to_str().context("a path in UTF-8")?;
    run("sh", &["-ec", "cd \"$1\" && sha256sum --check --strict --quiet SHA256SUMS", "sh", path])?;
    // OpenSSL checks the signature.
    let verify = "base64 -d \"$1/SHA256SUMS.sig\" > \"$2/sig\" && openssl pkeyutl -verify -rawin -pubin \
                  -inkey \"$1/release-key.pem\" -in \"$1/SHA256SUMS\" -sigfile \"$2/sig\"";
    let temporary = dir.path().to_str().context("a path in UTF-8")?;
    run("sh", &["-ec", verify, "sh", path, temporary])?;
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
