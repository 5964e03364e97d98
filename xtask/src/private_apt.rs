//! Unpacks packages of any Debian suite for tests and benchmarks. apt gets a state of its own, which leaves the lists and
//! packages of this system alone.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result};

use crate::cargo;

const KEYRING: &str = "/usr/share/keyrings/debian-archive-keyring.gpg";

/// Replaces `dir` with the files of all packages that `apt-get WORDS…` downloads from `suites`. The subdirectory
/// `dir/apt` exists only while unpacking is incomplete.
pub(crate) fn unpack(dir: &Path, suites: &[&str], words: &[&str]) -> Result<()> {
    let mut mirrors = Command::new("apt-get");
    let mirrors = cargo::output(mirrors.args(["indextargets", "--format", "$(REPO_URI)", "Label: Debian"]))?;
    let mirror = mirrors.lines().next().context("apt knows no mirror of Debian; run `apt-get update`")?;
    let apt = dir.join("apt");
    // The directory may not exist.
    let _ = fs::remove_dir_all(dir);
    for needed in ["lists/partial", "cache", "empty", "debs/partial"] {
        fs::create_dir_all(apt.join(needed))
            .with_context(|| format!("could not create {}", apt.display()))?;
    }
    let sources = suites.iter().map(|suite| format!("deb [signed-by={KEYRING}] {mirror} {suite} main\n"));
    fs::write(apt.join("sources.list"), sources.collect::<String>())?;
    fs::write(apt.join("status"), "")?;
    let path_options = [
        ("Dir::Etc::sourcelist", "sources.list"),
        ("Dir::Etc::sourceparts", "empty"),
        ("Dir::State::lists", "lists"),
        ("Dir::State::status", "status"),
        ("Dir::Cache", "cache"),
        ("Dir::Cache::archives", "debs"),
    ];
    for words in [&["update"], words] {
        let mut command = Command::new("apt-get");
        command.args(path_options.map(|(option, name)| format!("-o{option}={}", apt.join(name).display())));
        command.args(["-oAPT::Sandbox::User=root", "-q"]).args(words);
        cargo::run(command.current_dir(apt.join("debs")).stdout(Stdio::null()))?;
    }
    for entry in fs::read_dir(apt.join("debs"))? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "deb") {
            cargo::run(Command::new("dpkg-deb").arg("-x").arg(path).arg(dir))?;
        }
    }
    fs::remove_dir_all(&apt).with_context(|| format!("could not remove {}", apt.display()))
}
