//! The `systemctl` applet. It talks to the supervisor's socket, and has the same subcommands, output and exit codes as
//! systemd's.
//!
//! `is-active` and `status` exit with 0 if the unit is active, 3 if it is not, and 4 if it does not exist. `is-enabled`
//! exits with 0 or 1.

mod changes;
mod lists;
mod states;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use units_api::{Client, ClientError, Method};

use crate::arguments::{Argument, split};

/// The parsed command line.
#[derive(Debug, Default)]
struct Call {
    subcommand: String,
    units: Vec<String>,
    socket: PathBuf,
    quiet: bool,
    no_block: bool,
    wait: bool,
    now: bool,
    runtime: bool,
    all: bool,
    no_legend: bool,
    plain: bool,
    value_only: bool,
    lines: Option<usize>,
    properties: Vec<String>,
    types: Vec<String>,
    states: Vec<String>,
    signal: i32,
    whom: String,
    mode: units_api::JobMode,
    journal: PathBuf,
    json: bool,
}

/// How often `--wait` queries the supervisor.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

const TAKE_VALUE: [&str; 18] = [
    "-t",
    "--type",
    "--state",
    "-p",
    "--property",
    "-P",
    "-n",
    "--lines",
    "-s",
    "--signal",
    "--kill-whom",
    "--kill-who",
    "-o",
    "--output",
    "--socket",
    "--job-mode",
    "--root",
    "-M",
];

const HELP: &str = "\
systemctl COMMAND [UNIT...]

  start stop restart try-restart reload reload-or-restart try-reload-or-restart UNIT...
  isolate kill UNIT...
  status is-active is-failed is-enabled show cat list-dependencies [UNIT...]
  enable disable mask unmask reenable preset UNIT...
  list-units list-unit-files list-timers list-jobs list-sockets
  daemon-reload reset-failed is-system-running show-environment
  set-environment unset-environment poweroff reboot halt

  -q --quiet  --no-block  --wait  --now  --runtime  -a --all  --no-legend  --no-pager
  -p --property=NAME  --value  -n --lines=N  -t --type=KIND  --state=STATE  --failed
  -s --signal=SIGNAL  -o --output=json
";

/// Runs the applet. `args[0]` is the program's name; a name such as `reboot` selects that subcommand.
pub fn systemctl(args: &[OsString]) -> ExitCode {
    let program =
        args.first().map(|arg| arg.to_string_lossy().rsplit('/').next().unwrap_or_default().to_owned());
    let call = match parse(args.get(1..).unwrap_or_default()) {
        Ok(Some(call)) => call,
        Ok(None) => {
            out(HELP);
            return ExitCode::SUCCESS;
        }
        Err(message) => {
            err(&format!("systemctl: {message}"));
            return ExitCode::FAILURE;
        }
    };
    let subcommand = match program.as_deref() {
        Some(name @ ("poweroff" | "reboot" | "halt")) => name.to_owned(),
        _ => call.subcommand.clone(),
    };
    match call.run(&subcommand) {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            err(&call.explain(&subcommand, &error));
            ExitCode::from(match &error {
                ClientError::Refused(error)
                    if error.kind == units_api::ErrorKind::NotFound && subcommand != "enable" =>
                {
                    5
                }
                _ => 1,
            })
        }
    }
}

fn parse(args: &[OsString]) -> Result<Option<Call>, String> {
    let mut call = Call {
        socket: std::env::var_os("UNITS_SOCKET").map_or_else(|| units_api::SOCKET.into(), PathBuf::from),
        journal: crate::journalctl::default_dir(),
        signal: 15,
        whom: "all".into(),
        ..Call::default()
    };
    let list = |value: Option<String>| -> Vec<String> {
        value.unwrap_or_default().split(',').filter(|word| !word.is_empty()).map(str::to_owned).collect()
    };
    for argument in split(args, &TAKE_VALUE)? {
        match argument {
            Argument::Word(word) if call.subcommand.is_empty() => call.subcommand = word,
            Argument::Word(word) => call.units.push(word),
            Argument::Option(name, value) => match name.as_str() {
                "-h" | "--help" => return Ok(None),
                "--version" => call.subcommand = "version".into(),
                "-q" | "--quiet" => call.quiet = true,
                "--no-block" => call.no_block = true,
                "--wait" => call.wait = true,
                "--now" => call.now = true,
                "--runtime" => call.runtime = true,
                "-a" | "--all" => call.all = true,
                "--no-legend" => call.no_legend = true,
                "--legend" => call.no_legend = matches!(value.as_deref(), Some("false" | "no" | "off" | "0")),
                "--plain" => call.plain = true,
                "--value" => call.value_only = true,
                "-P" => {
                    call.value_only = true;
                    call.properties.extend(list(value));
                }
                "-p" | "--property" => call.properties.extend(list(value)),
                "-t" | "--type" => call.types.extend(list(value)),
                "--state" => call.states.extend(list(value)),
                "--failed" => call.states.push("failed".into()),
                "-n" | "--lines" => {
                    let text = value.unwrap_or_default();
                    call.lines = Some(text.parse().map_err(|_| format!("Failed to parse lines '{text}'"))?);
                }
                "-s" | "--signal" => {
                    let value = value.unwrap_or_default();
                    call.signal =
                        unit_file::signal_from_name(&value).ok_or(format!("unknown signal `{value}`"))?;
                }
                "--kill-whom" | "--kill-who" => {
                    call.whom = value.unwrap_or_default();
                    if !["main", "control", "all"].contains(&call.whom.as_str()) {
                        return Err(format!("Invalid whom argument: {}", call.whom));
                    }
                }
                "-o" | "--output" => call.json = value.is_some_and(|value| value.starts_with("json")),
                "--socket" => call.socket = value.unwrap_or_default().into(),
                "--job-mode" => {
                    call.mode = match value.unwrap_or_default().as_str() {
                        "fail" => units_api::JobMode::Fail,
                        "isolate" => units_api::JobMode::Isolate,
                        "ignore-dependencies" | "ignore-requirements" => {
                            units_api::JobMode::IgnoreDependencies
                        }
                        "replace" | "replace-irreversibly" => units_api::JobMode::Replace,
                        other => return Err(format!("Job mode {other} is not supported.")),
                    };
                }
                "--no-pager" | "-l" | "--full" | "-f" | "--force" | "--no-ask-password" | "--system"
                | "--no-reload" | "--no-wall" => {}
                other => return Err(format!("unrecognized option '{other}'")),
            },
        }
    }
    if call.subcommand.is_empty() {
        call.subcommand = "list-units".into();
    }
    Ok(Some(call))
}

impl Call {
    fn connect(&self) -> Result<Client, ClientError> {
        // Jobs may take as long as their units allow.
        Client::connect(&self.socket, Some(Duration::from_secs(24 * 3600)))
    }

    fn run(&self, subcommand: &str) -> Result<u8, ClientError> {
        if self.units.is_empty() && matches!(subcommand, "is-active" | "is-enabled" | "cat" | "kill") {
            err("Too few arguments.");
            return Ok(1);
        }
        match subcommand {
            "start"
            | "stop"
            | "restart"
            | "try-restart"
            | "condrestart"
            | "reload"
            | "reload-or-restart"
            | "force-reload"
            | "reload-or-try-restart"
            | "try-reload-or-restart"
            | "isolate" => self.jobs(subcommand),
            "kill" => self.simple(Method::Kill {
                units: self.units.clone(),
                signal: self.signal,
                whom: self.whom.clone(),
            }),
            "reset-failed" => self.simple(Method::ResetFailed { units: self.units.clone() }),
            "daemon-reload" | "daemon-reexec" => self.simple(Method::DaemonReload),
            "enable" | "disable" | "mask" | "unmask" | "reenable" => self.install(subcommand, &self.units),
            "preset" => self.preset(),
            "set-environment" | "unset-environment" | "import-environment" => self.environment(subcommand),
            "show-environment" => self.show_environment(),
            "poweroff" | "reboot" | "halt" | "kexec" | "exit" => self.shutdown(subcommand),
            "is-active" => self.is_active(),
            "is-failed" => self.is_failed(),
            "is-enabled" => self.is_enabled(),
            "is-system-running" => self.is_system_running(),
            "status" => self.status(),
            "show" => self.show(),
            "cat" => self.cat(),
            "list-units" => self.list_units(),
            "list-unit-files" => self.list_unit_files(),
            "list-timers" => self.list_timers(),
            "list-jobs" => self.list_jobs(),
            "list-sockets" => self.list_sockets(),
            "list-dependencies" => self.list_dependencies(),
            "get-default" => {
                out("multi-user.target\n");
                Ok(0)
            }
            "version" => {
                out(&format!(
                    "rmachine units {} (in the manner of systemd 252)\n",
                    env!("CARGO_PKG_VERSION")
                ));
                Ok(0)
            }
            "help" => {
                out(HELP);
                Ok(0)
            }
            other => {
                err(&format!("Unknown command verb {other}."));
                Ok(1)
            }
        }
    }

    fn simple(&self, method: Method) -> Result<u8, ClientError> {
        self.connect()?.call(method).map(|_| 0)
    }

    fn explain(&self, subcommand: &str, error: &ClientError) -> String {
        match error {
            ClientError::Refused(refused) => {
                let units = self.units.join(", ");
                match subcommand {
                    "start" | "stop" | "restart" | "reload" | "kill" => {
                        format!("Failed to {subcommand} {units}: {refused}")
                    }
                    _ => refused.to_string(),
                }
            }
            other => {
                let source =
                    std::error::Error::source(other).map(|source| format!(": {source}")).unwrap_or_default();
                format!("{other}{source}")
            }
        }
    }
}

/// Writes text to standard output. A closed pipe is not an error.
fn out(text: &str) {
    use std::io::Write as _;
    let _ = std::io::stdout().write_all(text.as_bytes());
}

fn err(text: &str) {
    use std::io::Write as _;
    let _ = std::io::stderr().write_all(format!("{text}\n").as_bytes());
}
