//! An ordinary user for tests that are started by root, whose privileges would hide permission errors.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result};
use test_kit::installed;

/// The uid and gid of the ordinary user, to which the tests switch from root. No image uses this id, so a test notices
/// any mix-up between the user's id and an id from an image.
const ID: u32 = 4321;
const CURRENT_QEMU: &str = "qemu-10";

/// A user with an empty home directory, and rmachine and the current Docker client in `~/.local/bin`.
pub(crate) struct User {
    pub(crate) home: PathBuf,
    pub(crate) id: u32,
    is_switched: bool,
    /// The path of the image, or `None` once a package provides it.
    image: Option<PathBuf>,
}

impl User {
    /// Sets the user up in an empty directory.
    pub(crate) fn new(dir: &Path) -> Result<Self> {
        let own = fs::metadata(dir)?.uid();
        let is_switched = own == 0;
        fs::set_permissions(dir, fs::Permissions::from_mode(0o755))?;
        let image = crate::image().context("no image: run `cargo xtask image`")?;
        let user = Self {
            home: dir.join("home"),
            id: if is_switched { ID } else { own },
            is_switched,
            image: Some(reachable(&image, dir)?),
        };
        for below in ["", ".local", ".local/bin", ".docker"] {
            fs::create_dir(user.home.join(below))?;
            if is_switched {
                chown(user.home.join(below), Some(ID), Some(ID))?;
            }
        }
        symlink(reachable(&crate::rmachine_under_test(), dir)?, user.rmachine())?;
        let docker =
            installed("docker-current").context("no docker-current: `cargo xtask setup --references`")?;
        let clients = reachable(docker.canonicalize()?.parent().context("a directory")?, dir)?;
        symlink(clients.join("docker"), user.home.join(".local/bin/docker"))?;
        symlink(clients.join("cli-plugins"), user.home.join(".docker/cli-plugins"))?;
        // The user may have no access to the directory of PATH that holds this QEMU.
        if installed(CURRENT_QEMU).is_some() {
            user.use_qemu(CURRENT_QEMU)?;
        }
        Ok(user)
    }

    /// Links the user's `qemu-system-x86_64` to the QEMU release `name`, which is one of the reference programs.
    pub(crate) fn use_qemu(&self, name: &str) -> Result<()> {
        let program = installed(name).with_context(|| format!("no {name}: `cargo xtask test` unpacks it"))?;
        let link = self.home.join(".local/bin/qemu-system-x86_64");
        let program = program.canonicalize()?;
        let own = program.ancestors().nth(2).context("a directory")?;
        let own = reachable(own, self.home.parent().context("a directory")?)?;
        if link.is_symlink() {
            fs::remove_file(&link)?;
        }
        Ok(symlink(own.join("bin/qemu-system-x86_64"), link)?)
    }

    /// Replaces the built rmachine and image by those of a release's archive, as docs/start/installing.md describes.
    pub(crate) fn install(&mut self, packages: &Path) -> Result<()> {
        let is_archive = |path: &PathBuf| {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            name.starts_with("rmachine-") && name.ends_with(".tar.gz")
        };
        let archive = fs::read_dir(packages)?.flatten().map(|entry| entry.path()).find(is_archive);
        let archive = fs::File::open(archive.context("the packages have no archive")?)?;
        fs::remove_file(self.rmachine())?;
        self.image = None;
        let mut tar = self.command("tar");
        tar.args(["-xzf", "-", "-C", ".local", "--strip-components=1"]).stdin(archive);
        crate::ran(&mut tar)?.stdout_if_ok("tar").map(drop)
    }

    /// Links kubectl and Helm into `~/.local/bin`, and returns the directory of Kubernetes' programs.
    pub(crate) fn add_kubernetes(&self) -> Result<PathBuf> {
        let server =
            installed("kube-apiserver").context("no Kubernetes: `cargo xtask setup --references`")?;
        let beside_home = self.home.parent().context("a directory")?;
        let programs = reachable(server.canonicalize()?.parent().context("a directory")?, beside_home)?;
        for name in ["kubectl", "helm"] {
            symlink(programs.join(name), self.home.join(".local/bin").join(name))?;
        }
        Ok(programs)
    }

    /// Gives the user read access to a file or directory that is next to the image or to rmachine. The user finds it at
    /// the same relative location.
    pub(crate) fn add_neighbour(&self, path: &Path) -> Result<()> {
        reachable(path, self.home.parent().context("a directory")?).map(drop)
    }

    pub(crate) fn rmachine(&self) -> PathBuf {
        self.home.join(".local/bin/rmachine")
    }

    /// Builds a command that runs `program` in the environment of a fresh login.
    pub(crate) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut path = OsString::from(self.home.join(".local/bin"));
        path.push(":");
        path.push(std::env::var_os("PATH").unwrap_or_default());
        let mut command = Command::new(program);
        command.env_clear().env("HOME", &self.home).env("PATH", path).envs(crate::SMALL_MACHINES);
        command.envs(self.image.iter().map(|image| ("RMACHINE_IMAGE", image)));
        command.current_dir(&self.home).stdin(Stdio::null());
        if self.is_switched {
            command.uid(ID).gid(ID);
        }
        command
    }
}

/// Returns `path` if every user can access it, and otherwise a copy in `dir`. The copy is needed when the checkout is
/// below `/root`.
fn reachable(path: &Path, dir: &Path) -> Result<PathBuf> {
    let path = path.canonicalize().with_context(|| format!("no {}", path.display()))?;
    if path.ancestors().all(|part| fs::metadata(part).is_ok_and(|it| it.mode() & 0o005 == 0o005)) {
        return Ok(path);
    }
    let copy = dir.join(path.file_name().context("a file name")?);
    let script = r#"cp -RL --reflink=auto "$0" "$1" && chmod -R a+rX "$1""#;
    crate::ran(Command::new("sh").args(["-c", script]).arg(&path).arg(&copy))?.stdout_if_ok("cp")?;
    Ok(copy)
}
