//! Reads a Compose project. Compose itself reads the files, so that variables, `.env`, `include`, `extends` and profiles
//! mean what they mean under `docker compose up`, and `compose-core` translates Compose's model.

use std::ffi::OsString;
use std::io::{self, Seek as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use compose_core::{Deployment, Entry, Files, Options};
use machine_control::failure::Failure;
use serde_json::{Value, json};

use crate::commands::image::push::{neutral_client, wait};

/// Compose may have to fetch the files that a project includes.
const TIMEOUT: Duration = Duration::from_secs(120);
/// After this many entries, the search for source files in a mounted directory ends.
const SAMPLE_SIZE: usize = 2000;
/// The files that Compose looks for in the working directory and its parents.
const DEFAULT_FILES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
pub(crate) const INSTALL_HINT: &str =
    "install Docker's client and its Compose plugin, so that `docker compose version` works";

/// Compose's flags that select a project.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct Project {
    /// Compose file; a later one overrides an earlier one [default: compose.yaml]
    #[arg(long = "file", short = 'f', value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Name of the stack [default: the file's `name`, or its directory's]
    #[arg(long, short = 'p', value_name = "NAME")]
    project_name: Option<String>,
    /// Also deploy the services of this profile; may be repeated
    #[arg(long = "profile", value_name = "NAME")]
    profiles: Vec<String>,
    /// File with the variables, instead of .env; may be repeated
    #[arg(long = "env-file", value_name = "FILE")]
    env_files: Vec<PathBuf>,
    /// Whether a service without `restart` is always restarted, as in a stack file.
    #[arg(skip)]
    restarts_by_default: bool,
}

/// A project that Compose has read.
pub(crate) struct Read {
    pub(crate) deployment: Deployment,
    /// Compose's warnings, except for those about unset variables.
    pub(crate) warnings: Vec<String>,
    /// The variables that have neither a value nor a default, so that they are empty.
    pub(crate) unset: Vec<String>,
}

pub(crate) enum ReadError {
    /// Docker's client or its Compose plugin is not installed.
    NoCompose,
    /// Compose or the translation has refused the files.
    Refused(Failure),
}

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::NoCompose => {
                Failure::new("`docker compose`, which reads the Compose file, is not installed")
                    .hint(INSTALL_HINT)
            }
            ReadError::Refused(failure) => failure,
        }
    }
}

impl Project {
    /// Returns the project of an entry of a cluster file's `stacks`.
    pub(crate) fn of_stack(name: &str, files: &[String]) -> Self {
        let files = files.iter().map(PathBuf::from).collect();
        Self { files, project_name: Some(name.to_owned()), restarts_by_default: true, ..Self::default() }
    }

    /// Returns the words between `docker compose` and its subcommand.
    pub(crate) fn arguments(&self) -> Vec<OsString> {
        let files = self.files.iter().map(|path| format!("--file={}", path.display()));
        let name = self.project_name.iter().map(|name| format!("--project-name={name}"));
        let profiles = self.profiles.iter().map(|name| format!("--profile={name}"));
        let env_files = self.env_files.iter().map(|path| format!("--env-file={}", path.display()));
        files.chain(name).chain(profiles).chain(env_files).map(OsString::from).collect()
    }

    pub(crate) fn read(&self) -> Result<Read, ReadError> {
        if self.files.iter().any(|path| path == Path::new("-")) {
            let failure = Failure::new("a Compose file cannot be read from standard input");
            return Err(ReadError::Refused(failure.hint("write it to a file, and name that file")));
        }
        let (model, as_written) = std::thread::scope(|scope| {
            let as_written = scope.spawn(|| self.with_paths_as_written());
            (run(&mut self.config(&["--format=json"])), as_written.join().expect("`run` does not panic"))
        });
        let (model, messages) = model.map_err(|failure| {
            let is_installed = run(neutral_client().args(["compose", "version"])).is_ok();
            if is_installed { ReadError::Refused(failure) } else { ReadError::NoCompose }
        })?;
        let as_written = as_written.map_err(ReadError::Refused)?;
        let deployment = self.translate(&model, as_written).map_err(ReadError::Refused)?;
        let mut read = Read { deployment, warnings: Vec::new(), unset: Vec::new() };
        for warning in messages.lines().map(without_log_fields) {
            let variable =
                warning.strip_prefix("The \"").and_then(|it| it.split_once("\" variable is not set"));
            match variable {
                Some((name, _)) => read.unset.push(name.to_owned()),
                None if warning.is_empty() || warning.contains("`version` is obsolete") => {}
                None => read.warnings.push(warning),
            }
        }
        read.unset.sort();
        read.unset.dedup();
        Ok(read)
    }

    /// Returns the model whose paths are still relative. Compose then looks for each `env_file` in its working
    /// directory, so it runs in the project's.
    fn with_paths_as_written(&self) -> Result<Value, Failure> {
        let absolute = |paths: &[PathBuf]| {
            let paths: io::Result<_> = paths.iter().map(std::path::absolute).collect();
            paths.map_err(|error| Failure::because("there is no working directory", &error))
        };
        let project = Self {
            files: absolute(&self.named_files())?,
            env_files: absolute(&self.env_files)?,
            ..self.clone()
        };
        let mut command = project.config(&["--format=json", "--no-path-resolution"]);
        parse(&run(command.current_dir(self.directory()?).env("PWD", "."))?.0)
    }

    /// Returns the files that the flags or `COMPOSE_FILE` name.
    fn named_files(&self) -> Vec<PathBuf> {
        match std::env::var_os("COMPOSE_FILE") {
            Some(listed) if self.files.is_empty() && !listed.is_empty() => {
                std::env::split_paths(&listed).collect()
            }
            _ => self.files.clone(),
        }
    }

    fn translate(&self, model: &str, as_written: Value) -> Result<Deployment, Failure> {
        let directory = self.directory()?;
        let workstation = Workstation { project: self, directory: &directory };
        let mut options = Options::new(directory.clone(), as_written);
        options.restarts_by_default = self.restarts_by_default;
        compose_core::translate(&parse(model)?, &workstation, &options)
            .map_err(|problems| refusal(problems.iter().map(ToString::to_string).collect()))
    }

    fn config(&self, flags: &[&str]) -> Command {
        let mut command = neutral_client();
        command.arg("compose").args(self.arguments()).arg("config").args(flags);
        command
    }

    /// Returns the directory of the first Compose file.
    fn directory(&self) -> Result<PathBuf, Failure> {
        let failed = |error| Failure::because("there is no working directory", &error);
        if let Some(first) = self.named_files().first() {
            let mut directory = std::path::absolute(first).map_err(failed)?;
            directory.pop();
            return Ok(directory);
        }
        let here = std::env::current_dir().map_err(failed)?;
        let found = here.ancestors().find(|it| DEFAULT_FILES.iter().any(|name| it.join(name).exists()));
        Ok(found.unwrap_or(&here).to_owned())
    }
}

/// Returns the failure that lists all reasons why a stack cannot be deployed.
pub(crate) fn refusal(problems: Vec<String>) -> Failure {
    let count =
        if problems.len() == 1 { "a problem".to_owned() } else { format!("{} problems", problems.len()) };
    let mut failure = Failure::new(format!("the stack has {count}, so it was not changed"));
    failure.evidence = problems;
    failure
}

fn parse(model: &str) -> Result<Value, Failure> {
    serde_json::from_str(model).map_err(|error| {
        Failure::because("the output of `docker compose config` is not JSON", &error)
            .hint("update the Compose plugin")
    })
}

/// Runs a command, and returns what it has written to stdout and to stderr.
fn run(command: &mut Command) -> Result<(String, String), Failure> {
    let mut attempt = || -> io::Result<_> {
        // Files take any amount of output, whereas a pipe would fill up before the command exits.
        let mut out = tempfile::tempfile()?;
        let mut err = tempfile::tempfile()?;
        let mut child =
            command.stdin(Stdio::null()).stdout(out.try_clone()?).stderr(err.try_clone()?).spawn()?;
        let status = wait(&mut child, TIMEOUT)?;
        out.rewind()?;
        err.rewind()?;
        Ok((status, io::read_to_string(out)?, io::read_to_string(err)?))
    };
    let (status, out, err) =
        attempt().map_err(|error| Failure::because("could not run `docker compose`", &error))?;
    if status.success() {
        return Ok((out, err));
    }
    let mut failure = Failure::new("Compose could not read the project");
    failure.evidence = err.trim().lines().map(without_log_fields).collect();
    if err.contains("no configuration file provided") {
        failure.hint = "run the command in the directory of compose.yaml, or name the file with `-f`".into();
    }
    Err(failure)
}

/// Returns the message of a line such as `time="…" level=warning msg="…"`.
fn without_log_fields(line: &str) -> String {
    let message = line.strip_prefix("time=").and_then(|rest| rest.split_once(" msg="));
    message.and_then(|(_, quoted)| serde_json::from_str(quoted).ok()).unwrap_or_else(|| line.to_owned())
}

struct Workstation<'a> {
    project: &'a Project,
    directory: &'a Path,
}

impl Files for Workstation<'_> {
    fn entry(&self, path: &Path) -> Result<Entry, String> {
        match std::fs::metadata(path) {
            Ok(it) if it.is_dir() => Ok(Entry::Directory),
            Ok(it) if it.is_file() => {
                Ok(Entry::File { size: it.len(), mode: it.mode() & 0o7777, uid: it.uid(), gid: it.gid() })
            }
            Ok(_) => Ok(Entry::Other),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Entry::Missing),
            Err(error) => Err(error.to_string()),
        }
    }

    fn read(&self, path: &Path) -> Result<Vec<u8>, String> {
        std::fs::read(path).map_err(|error| error.to_string())
    }

    fn sample(&self, directory: &Path) -> Vec<PathBuf> {
        let mut found = vec![directory.to_owned()];
        let mut next = 0;
        while next < found.len() && found.len() < SAMPLE_SIZE {
            let entries = found[next].read_dir().into_iter().flatten().flatten();
            found.extend(entries.take(SAMPLE_SIZE).map(|entry| entry.path()));
            next += 1;
        }
        found.retain(|path| path.is_file());
        found
    }

    fn variable(&self, name: &str) -> Option<String> {
        if let Ok(value) = std::env::var(name) {
            return Some(value);
        }
        // After an error, the translation reports the variable as unset.
        self.interpolate(name).unwrap_or_else(|failure| {
            failure.report();
            None
        })
    }
}

impl Workstation<'_> {
    /// Lets Compose expand a variable, which may come from `.env`. Its list of variables would not do, because line
    /// breaks are not quoted there.
    fn interpolate(&self, name: &str) -> Result<Option<String>, Failure> {
        let failed = |error| Failure::because("could not write a temporary file", &error);
        let file = tempfile::NamedTempFile::new().map_err(failed)?;
        let content = json!({ "services": {}, "x-set": format!("${{{name}+yes}}"), "x-value": format!("${{{name}-}}") });
        std::fs::write(&file, content.to_string()).map_err(failed)?;
        let project = Project {
            files: vec![file.path().to_owned()],
            project_name: Some("variable".into()),
            ..self.project.clone()
        };
        let mut command = neutral_client();
        command.args(["compose", "--project-directory"]).arg(self.directory).args(project.arguments());
        let model = parse(&run(command.args(["config", "--format=json"]))?.0)?;
        Ok((model["x-set"] == "yes")
            .then(|| model["x-value"].as_str().unwrap_or_default().replace("$$", "$")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_loses_its_log_fields() {
        let line = r#"time="2027-01-04T12:00:00Z" level=warning msg="The \"A\" variable is not set.""#;
        assert_eq!(without_log_fields(line), "The \"A\" variable is not set.");
        assert_eq!(without_log_fields("yaml: line 3: wrong"), "yaml: line 3: wrong");
    }
}
