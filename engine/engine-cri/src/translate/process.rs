//! A container's process: command line, environment, capabilities, system call filter and stop signal.

use engine_core::signal;
use engine_core::spec::{DEFAULT_PATH, override_env};
use engine_types::spec::Process;
use engine_types::{RunConfig, caps};

use crate::proto::{ContainerConfig, LinuxContainerSecurityContext, LinuxContainerUser, ProfileType};
use crate::{Result, failure, invalid};

/// The Linux signal numbers for positions 1 to 34 of CRI's signal list. That part of the list is alphabetical, from
/// SIGABRT to SIGXFSZ. CRI's list continues with the real-time signals, which are not in this table.
const SIGNALS: [u8; 34] = [
    6, 14, 7, 17, 17, 18, 8, 1, 4, 2, 29, 6, 9, 13, 29, 27, 30, 3, 11, 16, 19, 31, 15, 5, 20, 21, 22, 23, 10,
    12, 26, 28, 24, 25,
];

/// Which system call filter a container gets.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Filter<'a> {
    Unconfined,
    Default,
    /// The path of a profile on the host.
    File(&'a str),
}

pub(super) fn process(
    config: &ContainerConfig,
    security: &LinuxContainerSecurityContext,
    image: &RunConfig,
    user: &LinuxContainerUser,
    hostname: &str,
) -> Result<Process> {
    let mut env = vec![DEFAULT_PATH.to_owned(), format!("HOSTNAME={hostname}")];
    env.extend(config.tty.then(|| "TERM=xterm".to_owned()));
    override_env(&mut env, image.env.as_deref().unwrap_or_default());
    let own: Vec<String> = config.envs.iter().map(|pair| format!("{}={}", pair.key, pair.value)).collect();
    override_env(&mut env, &own);
    let score =
        config.linux.as_ref().and_then(|linux| linux.resources.as_ref()).map_or(0, |it| it.oom_score_adj);
    Ok(Process {
        args: command_line(config, image)?,
        env,
        cwd: if config.working_dir.is_empty() { &image.working_dir } else { &config.working_dir }.clone(),
        user: format!("{}:{}", user.uid, user.gid),
        groups: user.supplemental_groups.iter().map(i64::to_string).collect(),
        tty: config.tty,
        capabilities: capabilities(security)?,
        no_new_privileges: security.no_new_privs,
        oom_score_adj: Some(score.clamp(-1000, 1000) as i32),
        ..Process::default()
    })
}

/// Builds the command line. `command` replaces the image's entrypoint and drops the image's arguments. `args` replaces
/// only the arguments.
fn command_line(config: &ContainerConfig, image: &RunConfig) -> Result<Vec<String>> {
    let entrypoint = image.entrypoint.as_deref().filter(|words| *words != [""]).unwrap_or_default();
    let words = match (config.command.as_slice(), config.args.as_slice()) {
        ([], []) => [entrypoint, image.cmd.as_deref().unwrap_or_default()],
        ([], args) => [entrypoint, args],
        (command, args) => [command, args],
    };
    let words = words.concat();
    if words.is_empty() {
        Err(invalid("neither the container nor its image has a command"))
    } else {
        Ok(words)
    }
}

/// Computes a container's capabilities. `ALL` is applied before single names, and dropping wins over adding.
fn capabilities(security: &LinuxContainerSecurityContext) -> Result<Vec<String>> {
    if security.privileged {
        return Ok(caps::all().collect());
    }
    let wanted = security.capabilities.clone().unwrap_or_default();
    if !wanted.add_ambient_capabilities.is_empty() {
        return Err(invalid("ambient capabilities are not supported"));
    }
    let is = |text: &str, name: &str| text.to_ascii_uppercase().trim_start_matches("CAP_") == name;
    let has = |list: &[String], name: &str| list.iter().any(|text| is(text, name));
    let added = wanted.add_capabilities.as_slice();
    let dropped = wanted.drop_capabilities.as_slice();
    let is_known = |text: &String| is(text, "ALL") || caps::NAMES.iter().any(|name| is(text, name));
    // Only added capabilities are validated. Dropping an unknown capability is harmless, because no container has it.
    if let Some(unknown) = added.iter().find(|text| !is_known(text)) {
        return Err(invalid(format!("{unknown:?} is not a capability")));
    }
    let is_base = |name: &str| !has(dropped, "ALL") && (has(added, "ALL") || caps::DEFAULT.contains(&name));
    let kept = caps::NAMES.iter().filter(|name| (is_base(name) || has(added, name)) && !has(dropped, name));
    Ok(kept.map(|name| format!("CAP_{name}")).collect())
}

/// Chooses the system call filter. A container that is privileged or has no profile is unconfined.
pub(crate) fn filter(security: &LinuxContainerSecurityContext) -> Result<Filter<'_>> {
    let filter = match (&security.seccomp, security.seccomp_profile_path.as_str()) {
        _ if security.privileged => Filter::Unconfined,
        (Some(profile), _) => match profile.profile_type() {
            ProfileType::RuntimeDefault => Filter::Default,
            ProfileType::Unconfined => Filter::Unconfined,
            ProfileType::Localhost => Filter::File(profile.localhost_ref.trim_start_matches("localhost/")),
        },
        (None, "" | "unconfined") => Filter::Unconfined,
        (None, "runtime/default" | "docker/default") => Filter::Default,
        (None, other) => {
            let path = other.strip_prefix("localhost/");
            Filter::File(path.ok_or_else(|| invalid(format!("{other:?} is not a seccomp profile")))?)
        }
    };
    match filter {
        Filter::File(path) if !path.starts_with('/') => {
            Err(invalid(format!("the path of the seccomp profile {path:?} is not absolute")))
        }
        filter => Ok(filter),
    }
}

/// Converts a position in CRI's signal list to a signal number. Position 0 selects the image's stop signal.
pub(crate) fn stop_signal(position: i32, of_image: &str) -> Result<i32> {
    match position {
        0 if of_image.is_empty() => Ok(signal::TERM),
        0 => signal::parse(of_image).map_err(failure),
        1..=34 => Ok(SIGNALS[position as usize - 1].into()),
        35..=65 => Ok(position - 1),
        _ => Err(invalid(format!("the stop signal {position} is unknown"))),
    }
}

/// Converts a signal number to its position in CRI's signal list.
pub(crate) fn signal_position(number: i32) -> i32 {
    (1..=65).find(|position| stop_signal(*position, "") == Ok(number)).unwrap_or(0)
}
