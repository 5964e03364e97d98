//! CLI plugins: `docker NAME` runs the program `docker-NAME` from the directories that the stock client searches.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::auth;
use crate::display::text;
use crate::http::reason;

const SYSTEM_DIRECTORIES: [&str; 4] = [
    "/usr/local/lib/docker/cli-plugins",
    "/usr/local/libexec/docker/cli-plugins",
    "/usr/lib/docker/cli-plugins",
    "/usr/libexec/docker/cli-plugins",
];
/// The stock client's global flags that take a value. Plugins parse these flags themselves.
const TAKE_VALUE: &str = "--config -c --context -H --host -l --log-level --tlscacert --tlscert --tlskey";

/// Replaces this process with the plugin that the command line names. Returns the error if that fails, or `None` if no
/// plugin is named.
pub(crate) fn run(docker: &clap::Command, args: &[OsString], words: &[String]) -> Option<String> {
    let (name, config) = requested(words)?;
    let is_name = name.starts_with(|c: char| c.is_ascii_lowercase())
        && name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit());
    if !is_name || docker.find_subcommand(name).is_some() {
        return None;
    }
    let config = config.map_or_else(auth::directory, PathBuf::from);
    let settings = match auth::load_from(&config) {
        Ok(settings) => settings,
        Err(error) => return Some(error.to_string()),
    };
    let extra =
        crate::spec::items(&settings["cliPluginsExtraDirs"]).iter().map(|dir| PathBuf::from(text(dir)));
    let directories = extra.chain([config.join("cli-plugins")]).chain(SYSTEM_DIRECTORIES.map(PathBuf::from));
    let Some(plugin) = directories.map(|dir| dir.join(format!("docker-{name}"))).find(|path| path.is_file())
    else {
        return matches!(name, "compose" | "buildx").then(|| {
            format!(
                "docker: unknown command: docker {name}\n\nIt is a plugin that this host does not have. Download it from \
                 https://github.com/docker/{name}/releases\nto {}/docker-{name} and make it executable, by hand \
                 or in the machine's config.",
                SYSTEM_DIRECTORIES[0]
            )
        });
    };
    let problem = check(&plugin).err().unwrap_or_else(|| {
        // Replace this process with the plugin, so that signals sent to a unit reach the plugin directly.
        let mut command = Command::new(&plugin);
        reason(&command.args(&args[1..]).env("DOCKER_CLI_PLUGIN_ORIGINAL_CLI_COMMAND", &args[0]).exec())
    });
    Some(format!("docker: the plugin {} cannot be used: {problem}", plugin.display()))
}

/// Returns the first word that is not a global flag, and the value of `--config`.
fn requested(words: &[String]) -> Option<(&str, Option<&str>)> {
    let mut rest = words.iter().skip(1).map(String::as_str);
    let mut config = None;
    loop {
        match rest.next()? {
            "--config" => config = rest.next(),
            word if TAKE_VALUE.split(' ').any(|flag| flag == word) => _ = rest.next(),
            word if word.starts_with('-') => config = word.strip_prefix("--config=").or(config),
            name => return Some((name, config)),
        }
    }
}

/// Checks a plugin's metadata before the plugin is run.
fn check(plugin: &Path) -> Result<(), String> {
    let answer = Command::new(plugin).arg("docker-cli-plugin-metadata").stdin(Stdio::null()).output();
    let answer = answer.map_err(|error| match error.kind() {
        std::io::ErrorKind::NotFound => {
            "its interpreter or C library is missing; use a static build".to_owned()
        }
        std::io::ErrorKind::PermissionDenied => "it is not executable; give it mode 0755".to_owned(),
        _ => reason(&error),
    })?;
    if !answer.status.success() {
        let said = String::from_utf8_lossy(&answer.stderr);
        return Err(format!("failed to fetch metadata: {} {}", answer.status, said.trim()));
    }
    let metadata: Value =
        serde_json::from_slice(&answer.stdout).map_err(|error| format!("invalid metadata: {error}"))?;
    let version = text(&metadata["SchemaVersion"]);
    if !["0.", "1.", "2."].iter().any(|major| version.starts_with(major)) {
        return Err(format!("its SchemaVersion \"{version}\" is not supported"));
    }
    if text(&metadata["Vendor"]).is_empty() { Err("its metadata names no vendor".into()) } else { Ok(()) }
}
