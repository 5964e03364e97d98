//! Runs Docker's current command line, with buildx and compose, against an engine.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use crate::engine::Engine;
use crate::images;
use crate::pair::timed;

/// The current release of the Docker client, in a directory that also holds its configuration and the test projects.
pub(crate) struct Client {
    program: PathBuf,
    directory: PathBuf,
}

impl Client {
    pub(crate) fn new(directory: &Path) -> Result<Client> {
        let link = images::find("docker-current")
            .context("no docker-current in PATH; run `cargo xtask bench buildx`")?;
        let program = link.canonicalize()?;
        fs::create_dir_all(directory.join("config"))?;
        std::os::unix::fs::symlink(
            program.with_file_name("cli-plugins"),
            directory.join("config/cli-plugins"),
        )?;
        Ok(Client { program, directory: directory.canonicalize()? })
    }

    pub(crate) fn write(&self, name: &str, text: &str) -> Result<()> {
        let path = self.directory.join(name);
        fs::create_dir_all(path.parent().unwrap_or(&self.directory))?;
        fs::write(&path, text).with_context(|| format!("could not write {}", path.display()))
    }

    /// Copies the contents of `project` into the client's directory.
    pub(crate) fn copy(&self, project: &Path) -> Result<()> {
        let status = Command::new("cp").arg("-aT").arg(project).arg(&self.directory).status()?;
        ensure!(status.success(), "could not copy {}", project.display());
        Ok(())
    }

    /// Runs `docker WORDS` and returns how long it took, in milliseconds.
    pub(crate) fn time(&self, engine: &Engine, words: &str) -> Result<f64> {
        timed(|| self.output(engine, words)).map(|(took, _)| took)
    }

    /// Runs `docker WORDS` and returns its output.
    pub(crate) fn output(&self, engine: &Engine, words: &str) -> Result<String> {
        let mut command = Command::new(&self.program);
        command.args(words.split(' ')).current_dir(&self.directory).env_remove("DOCKER_BUILDKIT");
        command.env("DOCKER_HOST", format!("unix://{}", engine.socket().display()));
        // Inside a checkout, buildx would spend its time on `git status`.
        command.env("DOCKER_CONFIG", self.directory.join("config")).env("BUILDX_GIT_INFO", "0");
        let output = command.output()?;
        ensure!(output.status.success(), "docker {words}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}
