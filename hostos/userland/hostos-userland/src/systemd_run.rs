//! `systemd-run`: runs a command as a transient service, either immediately or from a timer, or runs it in a scope.

mod scope;
mod units;

use std::ffi::OsString;
use std::io::{Error, Result};
use std::path::Path;
use std::process::ExitCode;

use clap::Parser;
use units_api::{Client, INVALID_SETTING_PREFIX, Method, SOCKET, TRANSIENT_KEY, UnitState};

/// The first line of every unit file that this program writes. The program recognises its own units by this line. The
/// file's location is not enough, because other units, such as fleet's, are below `/run` too.
const HEADER: &str = "# Created by systemd-run.\n";

/// Run a command as a service of its own
#[derive(Debug, Parser)]
#[command(name = "systemd-run", disable_version_flag = true, args_override_self = true)]
#[command(group = clap::ArgGroup::new("timer").multiple(true))]
struct Call {
    /// Name of the unit
    #[arg(short = 'u', long, value_name = "UNIT")]
    unit: Option<String>,
    /// Description of the unit
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// A setting of the service, such as MemoryMax=100M
    #[arg(short = 'p', long, value_name = "NAME=VALUE")]
    property: Vec<String>,
    /// Set an environment variable for the command
    #[arg(short = 'E', long, value_name = "NAME[=VALUE]")]
    setenv: Vec<String>,
    /// Run as this user
    #[arg(long, value_name = "USER")]
    uid: Option<String>,
    /// Run as this group
    #[arg(long, value_name = "GROUP")]
    gid: Option<String>,
    /// Slice to run the unit in
    #[arg(long, value_name = "SLICE")]
    slice: Option<String>,
    /// Working directory of the command
    #[arg(long, value_name = "DIR")]
    working_directory: Option<String>,
    /// Run in the current directory
    #[arg(short = 'd', long)]
    same_dir: bool,
    /// Keep the unit active after the command exits
    #[arg(short = 'r', long)]
    remain_after_exit: bool,
    /// Run the command in the foreground in its own cgroup, replacing this process
    #[arg(long, conflicts_with_all = ["wait", "pipe", "no_block", "remain_after_exit", "service_type", "timer"])]
    scope: bool,
    /// Wait for the command to finish, and exit with its status
    #[arg(long, conflicts_with_all = ["no_block", "timer"])]
    wait: bool,
    /// Like --wait, and pass on standard input and output
    #[arg(short = 'P', long, conflicts_with_all = ["no_block", "timer"])]
    pipe: bool,
    /// Type of the service, such as oneshot
    #[arg(long, value_name = "TYPE")]
    service_type: Option<String>,
    /// Nice level of the command
    #[arg(long, allow_negative_numbers = true)]
    nice: Option<i32>,
    /// Use the system's supervisor (always on)
    #[arg(long = "system", hide = true)]
    _system: bool,
    /// Ignored: there is no password prompt
    #[arg(long = "no-ask-password", hide = true)]
    _no_ask_password: bool,
    /// Do not wait for the unit to start
    #[arg(long)]
    no_block: bool,
    /// Print only errors
    #[arg(short = 'q', long)]
    quiet: bool,
    /// Remove the unit when it finishes, even if it failed
    #[arg(short = 'G', long)]
    collect: bool,
    /// Start the command after this delay
    #[arg(long, value_name = "TIME", group = "timer")]
    on_active: Option<String>,
    /// Start the command this long after boot
    #[arg(long, value_name = "TIME", group = "timer")]
    on_boot: Option<String>,
    /// Start the command again this long after its last start
    #[arg(long, value_name = "TIME", group = "timer")]
    on_unit_active: Option<String>,
    /// Start the command on this calendar schedule
    #[arg(long, value_name = "CALENDAR", group = "timer")]
    on_calendar: Option<String>,
    /// A setting of the timer, such as Persistent=yes
    #[arg(long, value_name = "NAME=VALUE", requires = "timer")]
    timer_property: Vec<String>,
    /// The command and its arguments
    #[arg(required = true, trailing_var_arg = true)]
    command: Vec<String>,
}

pub(crate) fn run(args: Vec<OsString>) -> ExitCode {
    let result = match &args[..] {
        [_, option, pid] if option == scope::ADOPT => scope::adopt(pid).map(|()| 0),
        _ => match Call::try_parse_from(args) {
            Ok(call) => start(call),
            Err(usage) => {
                let _ = usage.print();
                return ExitCode::from(u8::from(usage.use_stderr()));
            }
        },
    };
    result.map_or_else(|error| crate::failed("systemd-run", &error.to_string()), ExitCode::from)
}

fn start(mut call: Call) -> Result<u8> {
    if !call.property.iter().any(|it| it.starts_with("RootDirectory=") || it.starts_with("ExecSearchPath=")) {
        call.command[0] = find_program(&call.command[0])?;
    }
    if call.same_dir {
        call.working_directory = Some(std::env::current_dir()?.display().to_string());
    }
    let unit = call.name();
    let text = call.unit_text().map_err(Error::other)?;
    let timer = call.timer_text().map_err(Error::other)?;
    let mut client = connect()?;
    submit(&mut client, &unit, &text)?;
    if let Some(text) = timer {
        let timer = format!("{}.timer", unit.trim_end_matches(".service"));
        submit(&mut client, &timer, &text).inspect_err(|_| remove(&mut client, &unit))?;
        start_unit(&mut client, &timer, true)?;
        call.report(&format!("Running timer as unit: {timer}\nWill run service as unit: {unit}"));
        return Ok(0);
    }
    if call.wait || call.pipe {
        return run_to_the_end(&call, &mut client, &unit, &text);
    }
    start_unit(&mut client, &unit, !call.no_block)?;
    if call.scope {
        call.report(&format!("Running scope as unit: {unit}"));
        return Err(scope::execute(&call));
    }
    call.report(&format!("Running as unit: {unit}"));
    Ok(0)
}

impl Call {
    fn report(&self, text: &str) {
        if !self.quiet {
            eprintln!("{text}");
        }
    }
}

fn connect() -> Result<Client> {
    let socket = std::env::var_os("UNITS_SOCKET").unwrap_or_else(|| SOCKET.into());
    Client::connect(Path::new(&socket), None).map_err(Error::other)
}

fn find_program(name: &str) -> Result<String> {
    let path = std::env::var_os("PATH").unwrap_or_else(|| "/opt/bin:/usr/local/bin:/usr/bin".into());
    let found = crate::which::find(Path::new(name), &path).into_iter().next();
    let found = found.ok_or_else(|| Error::other(format!("Failed to find executable {name}")))?;
    Ok(std::path::absolute(found)?.display().to_string())
}

fn state(client: &mut Client, unit: &str) -> Result<UnitState> {
    Ok(client.status(&[unit]).map_err(Error::other)?.pop().unwrap_or_default())
}

fn is_down(state: &UnitState) -> bool {
    matches!(state.active.as_str(), "inactive" | "failed") && state.job.is_empty()
}

fn is_transient(state: &UnitState) -> bool {
    std::fs::read_to_string(&state.fragment).is_ok_and(|text| text.starts_with(HEADER))
}

/// Submits a unit to the supervisor. Fails if a unit of this name exists, unless that unit is transient and has
/// finished. Also fails if the new unit has an invalid setting.
fn submit(client: &mut Client, unit: &str, text: &str) -> Result<()> {
    let before = state(client, unit)?;
    if !is_down(&before) || !(before.fragment.is_empty() || is_transient(&before)) {
        return Err(Error::other(format!("Unit {unit} already exists; choose another name with --unit")));
    }
    client.submit(unit, &format!("{HEADER}{text}")).map_err(Error::other)?;
    for warning in state(client, unit)?.warnings {
        let message = warning.split_once(": ").map_or(warning.as_str(), |(_, message)| message);
        if message.starts_with(INVALID_SETTING_PREFIX) {
            remove(client, unit);
            return Err(Error::other(message.trim_end_matches(", ignoring").to_owned()));
        }
        eprintln!("systemd-run: warning: {message}");
    }
    Ok(())
}

fn remove(client: &mut Client, unit: &str) {
    // Errors are ignored, because a leftover unit is only a file below /run.
    let _ = client.call(Method::ResetFailed { units: vec![unit.to_owned()] });
    let _ = client.remove(unit);
}

fn start_unit(client: &mut Client, unit: &str, wait: bool) -> Result<()> {
    let jobs = client.start(unit, wait).map_err(Error::other).inspect_err(|_| remove(client, unit))?;
    match jobs.iter().find(|job| !matches!(job.result.as_str(), "" | "done" | "skipped")) {
        Some(job) => Err(Error::other(format!(
            "Job for {unit} ended with result '{}'; see `journalctl -u {unit}`",
            job.result
        ))),
        None => Ok(()),
    }
}

fn run_to_the_end(call: &Call, client: &mut Client, unit: &str, text: &str) -> Result<u8> {
    let mut events = connect()?;
    events.subscribe().map_err(Error::other)?;
    let begun = std::time::Instant::now();
    let started = start_unit(client, unit, true);
    let mut now = state(client, unit)?;
    // A command that has run, as that of a oneshot service has by now, is judged by its status.
    if now.exit_code.is_empty() {
        started?;
    }
    call.report(&format!("Running as unit: {unit}"));
    while !is_down(&now) {
        match events.next_event() {
            Ok(event) if event.name != unit => {}
            Ok(_) => now = state(client, unit)?,
            Err(error) => return Err(Error::other(error)),
        }
    }
    if call.wait {
        let runtime = unit_file::format_span(begun.elapsed(), std::time::Duration::from_millis(1));
        let status = match now.exit_code.as_str() {
            "killed" | "dumped" => unit_file::signal_name(now.exit_status).replace("SIG", ""),
            _ => now.exit_status.to_string(),
        };
        call.report(&format!(
            "Finished with result: {}\nMain processes terminated with: code={}/status={status}\nService runtime: {runtime}",
            now.result, now.exit_code
        ));
    }
    if call.collect || now.active == "inactive" {
        remove(client, unit);
    } else {
        // Mark the failed unit as transient, so that `reset-failed` removes it.
        let _ = client.submit(unit, &format!("{HEADER}{text}[Unit]\n{TRANSIENT_KEY}=inactive\n"));
    }
    Ok(match now.result.as_str() {
        "success" => 0,
        "exit-code" => u8::try_from(now.exit_status).unwrap_or(1).max(1),
        "signal" => 255,
        _ => 1,
    })
}
