//! Builds the process spec of a container or exec session, including its environment, privileges and limits.

use engine_api::container::ExecConfig;
use engine_api::host_config::HostConfig;
use engine_options::Config;
use engine_types::Result;
use engine_types::spec::{Process, Rlimit};

use crate::network::links::KnownLink;
use crate::record::Record;
use crate::{caps, settings};

/// The `PATH` for an image that does not set one.
pub const DEFAULT_PATH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Which system call filter a process gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Seccomp<'a> {
    Unconfined,
    Builtin,
    /// A profile as JSON.
    Profile(&'a str),
    /// The engine's `--seccomp-profile`, or else the built-in profile.
    EngineDefault,
}

impl<'a> Seccomp<'a> {
    /// Chooses the filter. The last `--security-opt seccomp=` wins. A privileged container gets a filter only if its
    /// options provide a profile.
    pub fn of(host: &'a HostConfig, config: &Config) -> Seccomp<'a> {
        let mut options = host.security_opt.iter().flatten().rev();
        match options
            .find_map(|option| option.strip_prefix("seccomp")?.strip_prefix(['=', ':']))
            .unwrap_or_default()
        {
            "unconfined" => Seccomp::Unconfined,
            "" | "builtin" if host.privileged => Seccomp::Unconfined,
            "" if config.seccomp_unconfined => Seccomp::Unconfined,
            "" => Seccomp::EngineDefault,
            "builtin" => Seccomp::Builtin,
            profile => Seccomp::Profile(profile),
        }
    }
}

/// What a process depends on besides its container's record.
pub struct ProcessContext<'a> {
    pub config: &'a Config,
    pub links: &'a [KnownLink],
    /// Compiles the filter for a process with these capabilities.
    pub compile: &'a dyn Fn(Seccomp<'_>, &[String]) -> Result<Vec<u64>>,
}

impl ProcessContext<'_> {
    /// Builds the container's main process.
    pub fn main(&self, record: &Record) -> Result<Process> {
        let cmd = std::iter::once(&record.path).chain(&record.args).cloned().collect();
        let [rows, columns] = record.host.console_size.map(|size| u16::try_from(size).unwrap_or(0));
        self.exec(
            record,
            &ExecConfig { cmd, tty: record.config.tty, ..ExecConfig::default() },
            Some([rows, columns]),
        )
    }

    /// Builds an exec process, which inherits every setting that the request leaves unset.
    pub fn exec(
        &self,
        record: &Record,
        exec: &ExecConfig,
        console_size: Option<[u16; 2]>,
    ) -> Result<Process> {
        let mut env = environment(record, exec.tty);
        override_env(&mut env, exec.env.as_deref().unwrap_or_default());
        crate::network::links::add_environment(&mut env, &record.name, self.links);
        let host = &record.host;
        let mut capabilities = caps::of(host)?;
        // A privileged exec gains capabilities, and keeps the container's seccomp filter.
        let seccomp = (self.compile)(Seccomp::of(host, self.config), &capabilities)?;
        if exec.privileged {
            capabilities = caps::of(&HostConfig { privileged: true, ..HostConfig::default() })?;
        }
        let pick =
            |own: &str, inherited: &str| if own.is_empty() { inherited.to_owned() } else { own.to_owned() };
        Ok(Process {
            args: exec.cmd.clone(),
            env,
            cwd: pick(&exec.working_dir, &record.config.working_dir),
            user: pick(&exec.user, &record.config.user),
            groups: host.group_add.clone().unwrap_or_default(),
            tty: exec.tty,
            console_size: console_size.filter(|size| !size.contains(&0)).map(Into::into),
            seccomp,
            capabilities,
            no_new_privileges: no_new_privileges(host, self.config),
            rlimits: rlimits(host, self.config),
            // Set the score even when it is 0, so that the process does not inherit the engine's score.
            oom_score_adj: Some(host.oom_score_adj),
            apparmor: None,
        })
    }
}

/// Whether `no-new-privileges` applies. The container's last option wins, and the engine's setting is the default.
fn no_new_privileges(host: &HostConfig, config: &Config) -> bool {
    let own = host.security_opt.iter().flatten().rev().find_map(|option| settings::no_new_privileges(option));
    own.unwrap_or(config.no_new_privileges)
}

/// Builds the environment, with defaults for `PATH`, `HOSTNAME` and `TERM`.
fn environment(record: &Record, tty: bool) -> Vec<String> {
    let own = record.config.env.clone().unwrap_or_default();
    let mut env = vec![DEFAULT_PATH.to_owned(), format!("HOSTNAME={}", record.config.hostname)];
    if tty {
        env.push("TERM=xterm".into());
    }
    override_env(&mut env, &own);
    env
}

/// Applies `own` to an environment: `KEY=value` sets a variable, and a bare `KEY` removes it.
pub fn override_env(env: &mut Vec<String>, own: &[String]) {
    for entry in own {
        let (key, value) = entry.split_once('=').map_or((entry.as_str(), None), |(k, v)| (k, Some(v)));
        let index = env.iter().position(|e| e.split('=').next() == Some(key));
        match (index, value) {
            (Some(i), Some(_)) => env[i].clone_from(entry),
            (Some(i), None) => drop(env.remove(i)),
            (None, Some(_)) => env.push(entry.clone()),
            (None, None) => {}
        }
    }
}

fn rlimits(host: &HostConfig, config: &Config) -> Vec<Rlimit> {
    let own = host.ulimits.iter().flatten();
    let mut limits: Vec<Rlimit> =
        own.map(|u| Rlimit { name: u.name.clone(), soft: u.soft, hard: u.hard }).collect();
    for default in &config.ulimits {
        if !limits.iter().any(|l| l.name == default.name) {
            limits.push(Rlimit { name: default.name.clone(), soft: default.soft, hard: default.hard });
        }
    }
    limits
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn environments() {
        let mut record = Record::default();
        record.config.hostname = "h".into();
        record.config.tty = true;
        record.config.env = Some(vec!["PATH=/bin".into(), "A=b=c".into(), "TERM".into()]);
        assert_eq!(environment(&record, false), ["PATH=/bin", "HOSTNAME=h", "A=b=c"]);
    }
}
