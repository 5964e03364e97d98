//! Applies the kernel settings that the machine's owner put in `sysctl.d`, `modules-load.d` and `modprobe.d`.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use kernel_settings::{ModuleOptions, Parameters, modules_to_load};

use crate::report::Reporter;

const ROOT: &str = "/";
const PARAMETERS: &str = "/proc/sys";

/// How long to keep retrying sysctl parameters that do not exist yet. Many appear only with a module or an interface,
/// after the machine is ready.
const APPEAR_WITHIN: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Applies the settings from earlier boots, before the network starts. [`apply`] later applies the settings of a new
/// config.
pub(crate) fn apply_early() {
    // Errors are ignored here, because this module's `apply` reports them later.
    drop(Parameters::read(Path::new(ROOT)).apply(Path::new(PARAMETERS), |_| {}));
}

/// Loads modules and sets parameters, before the first unit starts.
pub(crate) fn apply(reporter: &Reporter) {
    load_modules(reporter);
    let parameters = Parameters::read(Path::new(ROOT));
    for problem in &parameters.problems {
        reporter.warn(problem.to_string());
    }
    let failed = parameters.apply(Path::new(PARAMETERS), |_| {});
    let (missing, refused): (Vec<_>, Vec<_>) =
        failed.into_iter().partition(kernel_settings::ParameterError::is_missing);
    for error in refused {
        reporter.warn(error.to_string());
    }
    if !missing.is_empty() {
        let missing = Parameters::only(missing);
        let reporter = reporter.clone();
        let waiting = thread::Builder::new().name("settings".to_owned()).stack_size(128 * 1024);
        // If the thread cannot start, the user can still set the missing parameters with `sysctl --system`.
        let _ = waiting.spawn(move || apply_when_there(missing, &reporter));
    }
}

fn apply_when_there(mut missing: Parameters, reporter: &Reporter) {
    let end = Instant::now() + APPEAR_WITHIN;
    loop {
        thread::sleep(POLL_INTERVAL);
        let failed = missing.apply(Path::new(PARAMETERS), |_| {});
        if failed.is_empty() {
            return;
        }
        if Instant::now() > end {
            for error in failed {
                reporter.warn(error.to_string());
            }
            return;
        }
        missing = Parameters::only(failed);
    }
}

fn load_modules(reporter: &Reporter) {
    let command_line = fs::read_to_string("/proc/cmdline").unwrap_or_default();
    let (names, mut problems) = modules_to_load(Path::new(ROOT), &command_line);
    let options = ModuleOptions::read(Path::new(ROOT));
    problems.extend(options.problems.iter().cloned());
    for name in names {
        if options.is_blacklisted(&name) {
            reporter
                .warn(format!("the kernel module {name} is not loaded: modprobe.d has it on the blacklist"));
        } else if let Err(why) = load(&name, &options.parameters(&name)) {
            reporter
                .warn(format!("the kernel module {name}, which modules-load.d names, is not loaded: {why}"));
        }
    }
    for problem in problems {
        reporter.warn(problem.to_string());
    }
    for name in options.modules() {
        for refused in set_loaded(Path::new("/sys/module"), name, &options.parameters(name)) {
            reporter.warn(format!(
                "the kernel module {name} was loaded without {refused}, and cannot change it now"
            ));
        }
    }
}

/// Loads a module. Waiting for the child is safe because the supervisor does not reap processes yet.
fn load(name: &str, parameters: &str) -> Result<(), String> {
    let mut modprobe = Command::new("/usr/bin/modprobe");
    modprobe.arg(name).args(parameters.split_ascii_whitespace()).stdin(Stdio::null());
    let output = modprobe.output().map_err(|error| format!("could not run modprobe: {error}"))?;
    match output.status.success() {
        true => Ok(()),
        false => Err(String::from_utf8_lossy(&output.stderr).trim().to_owned()),
    }
}

/// Sets the options of a module that is already loaded. Returns the options that can no longer be changed.
fn set_loaded(modules: &Path, name: &str, parameters: &str) -> Vec<String> {
    let own = modules.join(name).join("parameters");
    if !own.is_dir() {
        return Vec::new();
    }
    let refused = parameters.split_ascii_whitespace().filter(|option| {
        let (key, value) = option.split_once('=').unwrap_or((option, "1"));
        let file = own.join(key);
        let same =
            fs::read_to_string(&file).is_ok_and(|now| now.trim() == value || now.trim() == flag(value));
        // The image's own options, which modprobe passed on. The kernel does not show them.
        let is_default = matches!(*option, "max_bonds=0" | "numdummies=0");
        !same && !is_default && fs::write(file, value).is_err()
    });
    refused.map(str::to_owned).collect()
}

/// Converts a boolean value to the form that the kernel shows.
fn flag(value: &str) -> &str {
    match value {
        "1" | "y" | "Y" => "Y",
        "0" | "n" | "N" => "N",
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_of_loaded_modules_are_set_where_the_kernel_lets() {
        let modules = tempfile::tempdir().expect("a temporary directory");
        let own = modules.path().join("nf_conntrack/parameters");
        fs::create_dir_all(own.join("fixed")).expect("a directory");
        fs::write(own.join("hashsize"), "1\n").expect("a file");
        fs::write(own.join("acct"), "Y\n").expect("a file");
        let refused = set_loaded(modules.path(), "nf_conntrack", "hashsize=1000 acct=1 fixed=3 max_bonds=0");
        assert_eq!(refused, ["fixed=3"]);
        assert_eq!(fs::read_to_string(own.join("hashsize")).expect("readable"), "1000");
        assert!(set_loaded(modules.path(), "absent", "a=1").is_empty());
    }
}
