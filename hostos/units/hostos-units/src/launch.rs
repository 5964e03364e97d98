//! Launches a unit's command: prepares its environment, arguments, output, user and directories.

use std::collections::BTreeMap;
use std::ffi::CString;
use std::fs::{self, OpenOptions};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use passwd_file::User;
use unit_file::{ExecCommand, UnitName, expand_arguments, parse_environment_file};
use units_core::config::exec::{ExecConfig, Input, Output};
use units_core::config::service::{ServiceConfig, Step};
use units_core::exit;
use units_core::host::Launch;
use units_core::mount_plan::Request;

use crate::directories::Owner;
use crate::host::has_shell;
use crate::identity::{Identity, names_user};
use crate::poll::Source;
use crate::sandbox::Namespace;
use crate::spawn::{Plan, find_program, pipe};
use crate::system::System;

impl System {
    /// Starts the command and returns its process id.
    pub(crate) fn launch(&mut self, launch: &Launch<'_>) -> Result<i32, String> {
        let (watch, report) = launch.reports_exec().then(pipe).and_then(Result::ok).unzip();
        let pid = self.prepare(launch).and_then(|mut plan| {
            plan.report = report;
            plan.spawn().map_err(|error| format!("could not fork: {error}"))
        });
        self.captures.adopt(pid.as_ref().ok(), &mut self.poller);
        if let Some(watch) = watch
            && pid.is_ok()
            && self.poller.add(&watch, Source::ExecReport(launch.id)).is_ok()
        {
            self.exec_reports.insert(launch.id, watch);
        }
        pid
    }

    fn prepare(&mut self, launch: &Launch<'_>) -> Result<Plan, String> {
        let unit = launch.name;
        let exec = &launch.config.exec;
        let step = launch.step;
        let command = launch.command;
        let mut plan = Plan::default();
        let start_only = launch.config.permissions_start_only && step != Step::Start;
        let privileged = command.full_privileges || start_only;
        plan.apply(exec, privileged);
        self.open_files.apply(&mut plan.limits, crate::host::open_files_maximum());
        self.log.set_rate(unit.as_str(), launch.config.log_rate);
        let identity = Identity::of(unit, exec, &mut self.dynamic_users).unwrap_or_else(|(code, message)| {
            // A privileged command may be the one that creates the user.
            if !privileged {
                self.fail(unit, &mut plan, code, &message);
            }
            None
        });
        let user = match &identity {
            Some(identity) if names_user(exec) && !privileged => Some(&identity.user),
            _ => None,
        };
        if !privileged && !command.keep_user {
            plan.identity = identity.as_ref().map(|it| (it.user.uid, it.gid, it.groups.clone()));
        }
        let mut environment = self.environment_of(launch, user)?;
        plan.cgroup = launch.cgroup.map(|path| path.join("cgroup.procs"));
        // Files belong to the unit's user, also while one of its commands runs as root.
        self.make_directories(launch, identity.as_ref(), &mut plan, &mut environment);
        self.make_credentials(launch, identity.as_ref(), &mut plan, &mut environment);
        if !privileged {
            self.request_isolation(launch, &mut plan);
        }
        if plan.needs_setup_log() {
            plan.setup_log = self.captures.open(unit, "units", None, false);
        }
        plan.working_directory = exec.working_directory.as_ref().map(|(text, optional)| {
            let home = user.map_or("/root", |user| user.home.as_str());
            (PathBuf::from(if text == "~" { home } else { text.as_str() }), *optional)
        });
        if matches!(step, Step::Start) {
            let (names, fds) = self.sockets.passed_to(launch);
            if !fds.is_empty() {
                environment.insert("LISTEN_FDS".into(), fds.len().to_string());
                environment.insert("LISTEN_FDNAMES".into(), names.join(":"));
            }
            plan.passed = fds;
            plan.non_blocking = launch.config.non_blocking;
        }
        self.set_streams(unit, exec, command, &mut plan, &mut environment);
        let lookup = |name: &str| environment.get(name).cloned();
        let argv = expand_arguments(command, &lookup);
        let own = exec.search_path.join(":");
        let path = match own.as_str() {
            "" => environment.get("PATH").map_or("/usr/bin:/bin", String::as_str),
            own => own,
        };
        match find_program(&command.path, path) {
            Some(program) => plan.program = Some(text_to_c(&program.display().to_string())),
            None => plan.fails = plan.fails.or(Some(exit::EXEC)),
        }
        plan.argv = argv.iter().map(|word| text_to_c(word)).collect();
        plan.environment =
            environment.iter().map(|(name, value)| text_to_c(&format!("{name}={value}"))).collect();
        Ok(plan)
    }

    /// Logs why a command cannot run, and makes its process exit with `code`.
    fn fail(&mut self, unit: &UnitName, plan: &mut Plan, code: i32, message: &str) {
        self.log.write(3, unit.as_str(), message);
        plan.fails = plan.fails.or(Some(code));
    }

    fn environment_of(
        &self,
        launch: &Launch<'_>,
        user: Option<&User>,
    ) -> Result<BTreeMap<String, String>, String> {
        let exec = &launch.config.exec;
        let mut environment = self.environment.clone();
        let mut set = |name: &str, value: String| environment.insert(name.to_owned(), value);
        if let Some(user) = user {
            set("LOGNAME", user.name.clone());
            set("USER", user.name.clone());
            if !matches!(user.home.as_str(), "" | "/") {
                set("HOME", user.home.clone());
            }
            if has_shell(user) {
                set("SHELL", user.shell.clone());
            }
        }
        for (name, value) in launch.variables() {
            set(name, value);
        }
        for name in &exec.pass_environment {
            if let Ok(value) = std::env::var(name) {
                set(name, value);
            }
        }
        environment.extend(exec.environment.iter().cloned());
        for (path, optional) in &exec.environment_files {
            environment.extend(environment_file(path, *optional)?);
        }
        for word in &exec.unset_environment {
            match word.split_once('=') {
                Some((name, value)) if environment.get(name).is_none_or(|known| known != value) => {}
                Some((name, _)) => drop(environment.remove(name)),
                None => drop(environment.remove(word)),
            }
        }
        Ok(environment)
    }

    fn make_directories(
        &mut self,
        launch: &Launch<'_>,
        identity: Option<&Identity>,
        plan: &mut Plan,
        environment: &mut BTreeMap<String, String>,
    ) {
        let exec = &launch.config.exec;
        let owner = identity.map_or_else(Owner::default, |identity| Owner {
            uid: names_user(exec).then_some(identity.user.uid),
            gid: (names_user(exec) || exec.group.is_some()).then_some(identity.gid),
        });
        let mut errors = Vec::new();
        for (directories, base, variable) in exec.directories(&self.options) {
            let owner = if variable == "CONFIGURATION_DIRECTORY" { Owner::default() } else { owner };
            // A dynamic user's directories are protected by their mode. systemd instead moves them below a private
            // directory, but an earlier image could not reach them there after a rollback.
            let is_private =
                exec.dynamic_user && !matches!(variable, "CONFIGURATION_DIRECTORY" | "RUNTIME_DIRECTORY");
            let mode = if is_private { directories.mode & !0o077 } else { directories.mode };
            if is_private
                && !directories.names.is_empty()
                && let Err(error) = self.dynamic_users.keep(launch.name)
            {
                self.log.write(
                    4,
                    launch.name.as_str(),
                    &format!("Failed to reserve the number of its user: {error}"),
                );
            }
            let mut made = Vec::new();
            for name in &directories.names {
                let path = base.join(name);
                made.push(path.display().to_string());
                match crate::directories::create(base, name, mode, owner) {
                    Ok(foreign) => plan.hand_over.extend(foreign.map(|directory| (path, directory, owner))),
                    Err(error) => errors.push(format!("Failed to set up {}: {error}", path.display())),
                }
            }
            if !made.is_empty() {
                environment.insert(variable.to_owned(), made.join(":"));
            }
        }
        for message in errors {
            self.fail(launch.name, plan, exit::RUNTIME_DIRECTORY, &message);
        }
    }

    fn make_credentials(
        &mut self,
        launch: &Launch<'_>,
        identity: Option<&Identity>,
        plan: &mut Plan,
        environment: &mut BTreeMap<String, String>,
    ) {
        let credentials = &launch.config.exec.credentials;
        if credentials.is_empty() {
            return;
        }
        let into = crate::credentials::directory(&self.options.runtime_dir, launch.name.as_str());
        environment.insert("CREDENTIALS_DIRECTORY".into(), into.display().to_string());
        // Do not recreate the directory for later commands, because the main process has it mounted and may be reading
        // it.
        if launch.step > Step::Start && into.exists() {
            return;
        }
        let owner = identity.map(|identity| (identity.user.uid, identity.gid));
        if let Err(error) = crate::credentials::write(credentials, &into, owner) {
            self.fail(
                launch.name,
                plan,
                exit::CREDENTIALS,
                &format!("Failed to set up credentials: {error}"),
            );
        }
    }

    fn request_isolation(&mut self, launch: &Launch<'_>, plan: &mut Plan) {
        let unit = launch.name;
        let private_tmp = PathBuf::from(format!("/tmp/units-private-{}-{unit}", crate::host::boot_id()));
        let credentials = crate::credentials::directory(&self.options.runtime_dir, unit.as_str());
        plan.namespaces = Namespace::all_of(launch.config);
        plan.mounts = Request::new(launch.config, &self.options, &private_tmp, &credentials)
            .map(|request| (request, self.options.runtime_dir.join("units-sandbox")));
        if launch.config.exec.sandbox.private_tmp {
            if let Err(error) = make_private_tmp(&private_tmp) {
                self.fail(
                    unit,
                    plan,
                    exit::NAMESPACE,
                    &format!("Failed to set up {}: {error}", private_tmp.display()),
                );
            }
            self.private_tmp.insert(unit.clone(), private_tmp);
        }
    }

    fn set_streams(
        &mut self,
        unit: &UnitName,
        exec: &ExecConfig,
        command: &ExecCommand,
        plan: &mut Plan,
        environment: &mut BTreeMap<String, String>,
    ) {
        plan.stdin = match &exec.input {
            Input::Null => open_null(),
            Input::Tty => {
                plan.controlling_tty = true;
                OpenOptions::new().read(true).write(true).open(&exec.tty).ok().map(OwnedFd::from)
            }
            Input::Data(data) => data_file(data),
            Input::File(path) => {
                descriptor_of_process(path).or_else(|| fs::File::open(path).ok().map(OwnedFd::from))
            }
            Input::Socket => plan.passed.first().and_then(|fd| fd.try_clone().ok()),
        };
        if plan.stdin.is_none() {
            plan.fails = plan.fails.or(Some(exit::STDIN));
        }
        let output = match (&exec.output, &exec.input) {
            (Output::Inherit, Input::Tty) => Output::Tty,
            (Output::Inherit, Input::Socket) => Output::Socket,
            (Output::Inherit, Input::Null | Input::Data(_)) => Output::Null,
            (Output::Inherit, Input::File(_)) => Output::Journal,
            (output, _) => output.clone(),
        };
        let identifier = exec
            .identifier
            .clone()
            .unwrap_or_else(|| command.path.rsplit('/').next().unwrap_or_default().to_owned());
        plan.stdout = self.open_output(unit, &output, exec, &identifier, plan);
        plan.stderr = match &exec.error {
            Output::Inherit => plan.stdout.as_ref().and_then(|fd| fd.try_clone().ok()),
            error if *error == output => plan.stdout.as_ref().and_then(|fd| fd.try_clone().ok()),
            error => self.open_output(unit, error, exec, &identifier, plan),
        };
        if plan.stdout.is_none() || plan.stderr.is_none() {
            plan.fails = plan.fails.or(Some(exit::STDOUT));
        }
        if matches!(exec.input, Input::Tty) || output == Output::Tty {
            environment.entry("TERM".to_owned()).or_insert_with(|| "linux".to_owned());
        }
    }

    fn open_output(
        &mut self,
        unit: &UnitName,
        output: &Output,
        exec: &ExecConfig,
        identifier: &str,
        plan: &Plan,
    ) -> Option<OwnedFd> {
        let open = |path: &Path, append: bool, truncate: bool| {
            let mut options = OpenOptions::new();
            options.create(true).mode(0o644).custom_flags(libc::O_NOCTTY);
            let options = if append { options.append(true) } else { options.write(true).truncate(truncate) };
            options.open(path).ok().map(OwnedFd::from)
        };
        match output {
            Output::Null => open_null(),
            Output::Inherit | Output::Journal => self.captures.open(unit, identifier, Some(exec), false),
            Output::JournalAndConsole => self.captures.open(unit, identifier, Some(exec), true),
            Output::Kmsg => open(Path::new("/dev/kmsg"), false, false),
            Output::Tty => open(&exec.tty, false, false),
            Output::File(path) => descriptor_of_process(path).or_else(|| open(path, false, false)),
            Output::Append(path) => open(path, true, false),
            Output::Truncate(path) => open(path, false, true),
            Output::Socket => plan.passed.first().and_then(|fd| fd.try_clone().ok()),
        }
    }

    /// Removes the files that a stopped service leaves behind.
    pub(crate) fn remove_service_files(&mut self, unit: &UnitName, config: &ServiceConfig, restarts: bool) {
        if !config.exec.keep_runtime && !restarts {
            for name in &config.exec.runtime.names {
                let _ = fs::remove_dir_all(self.options.runtime_dir.join(name));
            }
        }
        if !config.exec.credentials.is_empty() {
            crate::credentials::remove(&crate::credentials::directory(
                &self.options.runtime_dir,
                unit.as_str(),
            ));
        }
        if !restarts {
            self.dynamic_users.release(unit);
        }
        if let Some(path) = &config.pid_file {
            let _ = fs::remove_file(path);
        }
        if !restarts && let Some(dir) = self.private_tmp.remove(unit) {
            let _ = fs::remove_dir_all(dir);
        }
    }
}

fn environment_file(pattern: &str, optional: bool) -> Result<Vec<(String, String)>, String> {
    if unit_file::glob::is_pattern(pattern) {
        let path = Path::new(pattern);
        let (Some(dir), Some(name)) = (path.parent(), path.file_name().and_then(|name| name.to_str())) else {
            return Ok(Vec::new());
        };
        let entries = fs::read_dir(dir).into_iter().flatten().flatten();
        let mut paths: Vec<_> = entries
            .filter(|entry| unit_file::glob::matches(name, &entry.file_name().to_string_lossy()))
            .map(|entry| entry.path())
            .collect();
        paths.sort();
        if paths.is_empty() && !optional {
            return Err(format!("no environment file matches {pattern}"));
        }
        let mut found = Vec::new();
        for path in paths {
            found.extend(environment_of_file(&path, optional)?);
        }
        return Ok(found);
    }
    environment_of_file(Path::new(pattern), optional)
}

fn environment_of_file(path: &Path, optional: bool) -> Result<Vec<(String, String)>, String> {
    match text_input::read(path) {
        Ok(text) => Ok(parse_environment_file(&text)),
        Err(error) if optional && error.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(format!("could not read environment file {}: {error}", path.display())),
    }
}

fn make_private_tmp(dir: &Path) -> std::io::Result<()> {
    for name in ["tmp", "var-tmp"] {
        let path = dir.join(name);
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&path)?;
        fs::set_permissions(&path, std::os::unix::fs::PermissionsExt::from_mode(0o1777))?;
    }
    Ok(())
}

fn open_null() -> Option<OwnedFd> {
    OpenOptions::new().read(true).write(true).open("/dev/null").ok().map(OwnedFd::from)
}

/// Duplicates a process's descriptor, given a path of the form `/proc/PID/fd/N`. Reopening the path would fail for a
/// socket, and would lose the position in a file.
fn descriptor_of_process(path: &Path) -> Option<OwnedFd> {
    use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};
    let (pid, number) = path.to_str()?.strip_prefix("/proc/")?.split_once("/fd/")?;
    let process =
        pidfd_open(Pid::from_raw(pid.parse::<u32>().ok()?.try_into().ok()?)?, PidfdFlags::empty()).ok()?;
    pidfd_getfd(process, number.parse().ok()?, PidfdGetfdFlags::empty()).ok()
}

fn data_file(data: &[u8]) -> Option<OwnedFd> {
    use std::io::{Seek as _, Write as _};
    let file = nix::sys::memfd::memfd_create(c"stdin", nix::sys::memfd::MFdFlags::MFD_CLOEXEC).ok()?;
    let mut file = fs::File::from(file);
    file.write_all(data).ok()?;
    file.rewind().ok()?;
    Some(file.into())
}

fn text_to_c(text: &str) -> CString {
    CString::new(text.replace('\0', "")).expect("has no NUL any more")
}
