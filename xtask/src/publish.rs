//! Implements `cargo xtask publisher`, which sets where releases are published, and `publish`, which uploads a release
//! to GitHub.
//!
//! The address and the public keys are stored in the source tree, because a build by `cargo install` has access to
//! nothing else.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use anyhow::{Context, Result, anyhow, ensure};
use images::Signer;
use kube_core::Version;

use crate::{cargo, release, setup};

const TAG: &str = concat!("v", env!("CARGO_PKG_VERSION"));
const PUBLISHER: &str = "hostos/updates/machine-release/publisher";
/// The path of release downloads, relative to a repository's URL.
const DOWNLOADS: &str = "/releases/download/v{version}";
const KEY_FILE: &str = "RMACHINE_SIGNING_KEY";
/// The environment variable with the signing key's text, which is how a workflow receives secrets.
const KEY_TEXT: &str = "RMACHINE_SIGNING_KEY_PEM";

/// Flags of `publisher`.
#[derive(clap::Args)]
pub(crate) struct PublisherArgs {
    /// Address of the repository, such as `https://github.com/OWNER/rmachine`
    repository: String,
    /// Private signing key; if the file is missing, the key and a spare key are created
    #[arg(long, env = KEY_FILE, value_name = "FILE")]
    key: PathBuf,
}

/// Flags of `publish`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Git tag that is checked out: `v` followed by the version in Cargo.toml
    tag: String,
}

pub(crate) fn set_publisher(args: &PublisherArgs) -> Result<()> {
    let url = downloads_of(&args.repository)?;
    let key = Signer::at(&args.key)?.public_pem()?;
    let spare = args.key.with_extension("spare.pub");
    let spare = fs::read_to_string(&spare)
        .with_context(|| format!("could not read the public half of the spare key, {}", spare.display()))?;
    for (name, text) in [("url", url + "\n"), ("key.pub", key), ("spare.pub", spare)] {
        fs::write(publisher_file(name), text)
            .with_context(|| format!("could not write {PUBLISHER}/{name}"))?;
    }
    eprintln!("commit {PUBLISHER}, and store {} as the repository's secret {KEY_TEXT}", args.key.display());
    Ok(())
}

/// Builds and uploads a release, checking as much as possible before the long build.
pub(crate) fn run(args: &Args) -> Result<()> {
    ensure!(args.tag == TAG, "the tag is {}, but the version in Cargo.toml needs {TAG}", args.tag);
    ensure!(!TAG.ends_with("-dev"), "{TAG} is a development version: remove `-dev` in Cargo.toml");
    Version::DEFAULT.check_fit_as_default(SystemTime::now()).map_err(|reason| {
        anyhow!("{reason}: test a newer version, and raise `Version::DEFAULT` in kube-core")
    })?;
    let url = fs::read_to_string(publisher_file("url"))?;
    let repository = url.trim().strip_suffix(DOWNLOADS);
    let repository = repository.context("the source names no repository: run `cargo xtask publisher URL`")?;
    let keys = tempfile::tempdir()?;
    let key = signing_key(keys.path())?;
    cargo::output(&mut cargo::git(["diff", "--exit-code", "--stat", TAG, "--"]))
        .with_context(|| format!("the source is not that of {TAG}: check out that tag"))?;
    setup::on_demand("gh")?;

    let mut build = cargo::cargo(["xtask", "release", "--flat", "--require-sources"]);
    cargo::run(build.env(KEY_FILE, key).env_remove(KEY_TEXT).env_remove("GH_TOKEN"))?;

    // gh keeps the release a draft until all files are there.
    let mut upload = Command::new("gh");
    upload.args(["release", "create", TAG, "--verify-tag", "--title", TAG, "--repo", repository]);
    upload.args(["--notes", &format!("What has changed: {repository}/blob/{TAG}/CHANGELOG.md")]);
    upload.args(TAG.contains('-').then_some("--prerelease"));
    for entry in fs::read_dir(release::flat_dir())? {
        upload.arg(entry?.path());
    }
    cargo::run(upload.env_remove(KEY_TEXT))
}

/// Writes the signing key into `dir` for the build. The key must match `key.pub` in the source tree, because the built
/// programs trust that public key.
fn signing_key(dir: &Path) -> Result<PathBuf> {
    let text = match std::env::var(KEY_TEXT) {
        Ok(text) if !text.is_empty() => text,
        _ => {
            let file = std::env::var(KEY_FILE).ok();
            let file =
                file.with_context(|| format!("there is no signing key: set {KEY_TEXT} or {KEY_FILE}"))?;
            fs::read_to_string(&file).with_context(|| format!("could not read {file}"))?
        }
    };
    fs::set_permissions(dir, std::os::unix::fs::PermissionsExt::from_mode(0o700))?;
    let key = dir.join("key.pem");
    fs::write(&key, text.trim())?;
    fs::copy(publisher_file("spare.pub"), key.with_extension("spare.pub"))?;
    let public = Signer::at(&key).context("the signing key is not valid")?.public_key()?;
    let is_trusted = fs::read_to_string(publisher_file("key.pub"))?.contains(&public);
    ensure!(
        is_trusted,
        "the signing key does not match {PUBLISHER}/key.pub, so rmachine would refuse the image"
    );
    Ok(key)
}

fn publisher_file(name: &str) -> PathBuf {
    cargo::root().join(PUBLISHER).join(name)
}

fn downloads_of(repository: &str) -> Result<String> {
    let address = repository.trim_end_matches('/').trim_end_matches(".git");
    let parts: Vec<&str> = address.split('/').collect();
    let is_repository = matches!(parts[..], ["https:" | "http:", "", _, _, _]);
    ensure!(
        is_repository && !address.contains(['@', '?', '#', ' ']),
        "`{repository}` is not the address of a repository: write https://HOST/OWNER/NAME"
    );
    Ok(format!("{address}{DOWNLOADS}"))
}

#[cfg(test)]
mod tests {
    use super::downloads_of;

    #[test]
    fn releases_are_below_the_web_address_of_a_repository() {
        for address in ["https://git.example/a/b", "https://git.example/a/b/", "https://git.example/a/b.git"]
        {
            assert_eq!(
                downloads_of(address).unwrap(),
                "https://git.example/a/b/releases/download/v{version}"
            );
        }
        for address in
            ["a/b", "git@git.example:a/b", "https://git.example/a", "https://token@git.example/a/b"]
        {
            assert!(downloads_of(address).is_err(), "{address}");
        }
    }
}
