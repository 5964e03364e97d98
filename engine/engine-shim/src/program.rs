//! Performs the last steps of starting a program: switching the user, setting limits, dropping privileges and calling
//! exec.
//!
//! Both the first process and exec sessions run these steps inside the container's namespaces and root. Steps that need
//! privileges must come before the privileges are dropped.

use std::collections::BTreeMap;
use std::ffi::{CStr, CString};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use crate::caps;
use crate::failure::{During, Failure, NOT_EXECUTABLE, NOT_FOUND};
use crate::rootpath::SafeRoot;
use crate::spec::{Process, Rlimit};
use crate::sys;
use crate::user::{self, User};

/// Looks the user up in the files of this root.
pub(crate) fn find_user(root: &SafeRoot, process: &Process) -> Result<User, Failure> {
    root.read_accounts()
        .and_then(|[passwd, group]| user::resolve(&process.user, &process.groups, &passwd, &group))
        .map_err(|message| Failure::new(crate::failure::SETUP, message))
}

/// Sets resource limits. Raising a hard limit needs CAP_SYS_RESOURCE. Without that capability, the highest possible
/// value is used and a warning is returned.
pub(crate) fn set_limits(limits: &[Rlimit]) -> Result<Vec<String>, Failure> {
    let mut warnings = Vec::new();
    for limit in limits {
        let Some(resource) = rlimit_number(&limit.name) else {
            return Err(Failure::new(crate::failure::SETUP, format!("invalid rlimit {}", limit.name)));
        };
        let value = |number: i64| if number < 0 { libc::RLIM_INFINITY } else { number as u64 };
        let soft = value(limit.soft);
        let hard = value(limit.hard);
        let Err(error) = sys::set_rlimit(resource, soft, hard) else { continue };
        if error.raw_os_error() != Some(libc::EPERM) {
            return Err(Failure::io(format!("error setting rlimit {}", limit.name), &error));
        }
        let (_, hard_limit) = sys::get_rlimit(resource).during(|| "getrlimit".into())?;
        let soft = soft.min(hard_limit);
        let hard = hard.min(hard_limit);
        sys::set_rlimit(resource, soft, hard).during(|| format!("error setting rlimit {}", limit.name))?;
        warnings.push(format!(
            "ulimit {} lowered to {soft}:{hard}: the engine lacks CAP_SYS_RESOURCE to raise it",
            limit.name
        ));
    }
    Ok(warnings)
}

fn rlimit_number(name: &str) -> Option<u32> {
    let number = match name {
        "cpu" => libc::RLIMIT_CPU,
        "fsize" => libc::RLIMIT_FSIZE,
        "data" => libc::RLIMIT_DATA,
        "stack" => libc::RLIMIT_STACK,
        "core" => libc::RLIMIT_CORE,
        "rss" => libc::RLIMIT_RSS,
        "nproc" => libc::RLIMIT_NPROC,
        "nofile" => libc::RLIMIT_NOFILE,
        "memlock" => libc::RLIMIT_MEMLOCK,
        "locks" => libc::RLIMIT_LOCKS,
        "sigpending" => libc::RLIMIT_SIGPENDING,
        "msgqueue" => libc::RLIMIT_MSGQUEUE,
        "nice" => libc::RLIMIT_NICE,
        "rtprio" => libc::RLIMIT_RTPRIO,
        "rttime" => libc::RLIMIT_RTTIME,
        _ => return None,
    };
    Some(number)
}

/// Sets `oom_score_adj`. Returns a warning if the engine lacks the capability to set a score below its own.
pub(crate) fn set_oom_score(score: Option<i32>) -> Option<String> {
    const FILE: &str = "/proc/self/oom_score_adj";
    let score = score?;
    // Skip the write, which may need a capability, if the score is already correct.
    if std::fs::read_to_string(FILE).is_ok_and(|own| own.trim().parse() == Ok(score)) {
        return None;
    }
    let error = std::fs::write(FILE, score.to_string()).err()?;
    Some(format!("oom_score_adj {score} not set: {}", sys::errno_text(&error)))
}

/// What a process does once it has dropped its privileges.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Then {
    /// The process executes a program. It keeps the container's capabilities until `execve`, which clears them for
    /// non-root users. If they were dropped earlier, the program could not get its file capabilities under
    /// `no_new_privs`.
    Exec,
    /// The process continues in the shim's code without an exec.
    Stay,
}

/// Drops all privileges that the program must not have, and switches to the container's user.
///
/// `prepare` runs with the user's permissions, but before the seccomp filter is loaded. Of the system calls with which
/// the shim starts the program, a profile therefore needs to allow only `capset` and `execve`.
pub(crate) fn drop_privileges<T>(
    process: &Process,
    user: &User,
    then: Then,
    prepare: impl FnOnce() -> Result<T, Failure>,
) -> Result<T, Failure> {
    const SYS_ADMIN: u64 = 1 << 21;
    let allowed = caps::mask(&process.capabilities);
    for bit in (0..caps::COUNT).filter(|bit| allowed >> bit & 1 == 0) {
        match sys::prctl(libc::PR_CAPBSET_DROP, u64::from(bit)) {
            // A capability this kernel does not know is not there to drop.
            Err(error) if error.raw_os_error() != Some(libc::EINVAL) => {
                return Err(Failure::io("dropping capabilities", &error));
            }
            _ => {}
        }
    }

    sys::prctl(libc::PR_SET_KEEPCAPS, 1).during(|| "keeping capabilities".into())?;
    sys::set_groups(&user.groups).during(|| "setting supplementary groups".into())?;
    sys::set_gid(user.gid).during(|| "setting the group".into())?;
    sys::set_uid(user.uid).during(|| "setting the user".into())?;
    sys::prctl(libc::PR_SET_KEEPCAPS, 0).during(|| "keeping capabilities".into())?;
    let kept = if user.uid == 0 || then == Then::Exec { allowed & held()? } else { 0 };
    let filter = unpack_filter(&process.seccomp);
    // Without no_new_privs, loading a filter takes CAP_SYS_ADMIN. It is effective for that call only.
    let loading = if process.no_new_privileges || filter.is_empty() { kept } else { kept | SYS_ADMIN };
    let set = |effective, permitted| {
        sys::set_capabilities(effective, permitted, 0).during(|| "setting capabilities".into())
    };
    set(kept, loading)?;
    let prepared = prepare()?;
    if process.no_new_privileges {
        sys::prctl(libc::PR_SET_NO_NEW_PRIVS, 1).during(|| "setting no_new_privs".into())?;
    }
    if !filter.is_empty() {
        set(loading, loading)?;
        sys::load_seccomp(&filter).during(|| "loading the seccomp filter".into())?;
    }
    if loading != kept {
        set(kept, kept)?;
    }
    Ok(prepared)
}

/// Returns the capabilities that this process holds. It cannot pass on capabilities that the engine lacks.
fn held() -> Result<u64, Failure> {
    let mut held = 0;
    let header: [u32; 2] = [0x2008_0522, 0];
    let mut data = [0u32; 6];
    sys::get_capabilities(&header, &mut data).during(|| "reading capabilities".into())?;
    held |= u64::from(data[1]) | u64::from(data[4]) << 32;
    Ok(held)
}

fn unpack_filter(packed: &[u64]) -> Vec<libc::sock_filter> {
    packed
        .iter()
        .map(|word| libc::sock_filter {
            code: (word >> 48) as u16,
            jt: (word >> 40) as u8,
            jf: (word >> 32) as u8,
            k: *word as u32,
        })
        .collect()
}

/// Changes to the working directory, which must not lead outside the root.
pub(crate) fn enter_directory(root: BorrowedFd<'_>, cwd: &str) -> Result<(), Failure> {
    let cwd = if cwd.is_empty() { "/" } else { cwd };
    let failed = || format!("chdir to cwd (\"{cwd}\") set in config.json failed");
    let relative = Path::new(cwd).strip_prefix("/").unwrap_or(Path::new(cwd));
    let relative = if relative.as_os_str().is_empty() { Path::new(".") } else { relative };
    let flags = libc::O_PATH | libc::O_DIRECTORY;
    let dir = sys::openat2(root, relative, flags, 0, sys::RESOLVE_IN_ROOT | sys::RESOLVE_NO_MAGICLINKS)
        .during(failed)?;
    sys::fchdir(dir.as_fd()).during(failed)
}

/// A program ready to be executed.
pub(crate) struct Program {
    path: CString,
    args: Vec<CString>,
    env: Vec<CString>,
}

impl Program {
    /// Finds the program of `process`, searching as the current user in the current root.
    pub(crate) fn find(process: &Process, home: &str) -> Result<Self, Failure> {
        let name = process.args.first().map_or("", String::as_str);
        let env = environment(process, home);
        let search = env.iter().find_map(|entry| entry.strip_prefix("PATH=")).unwrap_or("");
        let path = look_up(name, search)?;
        let string = |bytes: &[u8]| {
            sys::c_string(std::ffi::OsStr::from_bytes(bytes)).during(|| "argument or environment".into())
        };
        let args = process.args.iter().map(|text| string(text.as_bytes())).collect::<Result<_, _>>()?;
        let env =
            env.iter().map(|text| string(&crate::binary_text::decode(text))).collect::<Result<_, _>>()?;
        Ok(Self { path, args, env })
    }

    /// Replaces this process with the program. Returns only on failure.
    pub(crate) fn exec(&self) -> Failure {
        self.failure(&sys::exec(&self.path, &self.args, &self.env))
    }

    /// Executes the program, or passes it to the shell if it is a script without `#!`. This matches `execvp`, which
    /// Docker's init uses.
    pub(crate) fn exec_or_interpret(&self) -> Failure {
        let error = sys::exec(&self.path, &self.args, &self.env);
        if error.raw_os_error() == Some(libc::ENOEXEC)
            && crate::foreign::explain(self.path.as_bytes()).is_none()
        {
            let mut args = vec![c"/bin/sh".to_owned(), self.path.clone()];
            args.extend(self.args.iter().skip(1).cloned());
            // If the shell cannot be executed either, the first error is the more useful one to report.
            let _ = sys::exec(&args[0], &args, &self.env);
        }
        self.failure(&error)
    }

    fn failure(&self, error: &std::io::Error) -> Failure {
        let code = if error.raw_os_error() == Some(libc::ENOENT) { NOT_FOUND } else { NOT_EXECUTABLE };
        let mut message = format!("exec {}: {}", self.path.to_string_lossy(), sys::errno_text(error));
        if error.raw_os_error() == Some(libc::ENOEXEC)
            && let Some(cause) = crate::foreign::explain(self.path.as_bytes())
        {
            message = format!("{message}: {cause}");
        }
        Failure::new(code, message)
    }
}

/// Builds the environment. A later entry overrides an earlier entry of the same name, and `HOME` is added if missing.
pub(crate) fn environment(process: &Process, home: &str) -> Vec<String> {
    fn key(entry: &str) -> &str {
        entry.split_once('=').map_or(entry, |(key, _)| key)
    }
    // A pod has seven variables for each Service of its namespace, so there may be thousands.
    let mut latest: BTreeMap<&str, &String> = process.env.iter().map(|entry| (key(entry), entry)).collect();
    let mut result: Vec<String> =
        process.env.iter().filter_map(|entry| latest.remove(key(entry))).cloned().collect();
    if !result.iter().any(|entry| entry.starts_with("HOME=") && entry.len() > 5) {
        result.retain(|entry| key(entry) != "HOME");
        result.push(format!("HOME={home}"));
    }
    result
}

/// Finds a program as Go's `exec.LookPath` does, with the same error messages.
fn look_up(name: &str, search: &str) -> Result<CString, Failure> {
    if name.is_empty() {
        return Err(Failure::new(NOT_FOUND, "exec: \"\": executable file not found in $PATH"));
    }
    if name.contains('/') {
        return executable(name).map_err(|error| explain(name, &error, true));
    }
    let mut denied = false;
    for dir in search.split(':') {
        let dir = if dir.is_empty() { "." } else { dir };
        match executable(&format!("{dir}/{name}")) {
            Ok(path) => return Ok(path),
            Err(error) => denied |= error.raw_os_error() == Some(libc::EACCES),
        }
    }
    let (code, reason) = if denied {
        (NOT_EXECUTABLE, "permission denied")
    } else {
        (NOT_FOUND, "executable file not found in $PATH")
    };
    Err(Failure::new(code, format!("exec: {name:?}: {reason}")))
}

fn explain(name: &str, error: &std::io::Error, stat: bool) -> Failure {
    let text = sys::errno_text(error);
    let missing = matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ENOTDIR | libc::ELOOP));
    let code = if error.raw_os_error() == Some(libc::ENOENT) { NOT_FOUND } else { NOT_EXECUTABLE };
    if stat && missing {
        Failure::new(code, format!("exec: {name:?}: stat {name}: {text}"))
    } else {
        Failure::new(code, format!("exec: {name:?}: {text}"))
    }
}

fn executable(path: &str) -> std::io::Result<CString> {
    let meta = std::fs::metadata(path)?;
    let c_path = sys::c_string(path)?;
    if meta.is_dir() {
        return Err(std::io::Error::from_raw_os_error(libc::EISDIR));
    }
    let any_x = std::os::unix::fs::MetadataExt::mode(&meta) & 0o111 != 0;
    if !any_x {
        return Err(std::io::Error::from_raw_os_error(libc::EACCES));
    }
    may(&c_path)?;
    Ok(c_path)
}

fn may(path: &CStr) -> std::io::Result<()> {
    sys::may_execute(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_program_is_reported_as_docker_reports_it() {
        let failure = look_up("nosuch", "/bin:/usr/bin").unwrap_err();
        assert_eq!(failure.code, 127);
        assert_eq!(failure.message, "exec: \"nosuch\": executable file not found in $PATH");
        let failure = look_up("/nosuch", "").unwrap_err();
        assert_eq!(failure.message, "exec: \"/nosuch\": stat /nosuch: no such file or directory");
        assert_eq!(failure.code, 127);
    }

    #[test]
    fn what_cannot_be_executed_is_126() {
        let failure = look_up("/etc", "").unwrap_err();
        assert_eq!((failure.code, failure.message.as_str()), (126, "exec: \"/etc\": is a directory"));
        let failure = look_up("/etc/passwd", "").unwrap_err();
        assert_eq!(
            (failure.code, failure.message.as_str()),
            (126, "exec: \"/etc/passwd\": permission denied")
        );
        assert_eq!(look_up("passwd", "/etc").unwrap_err().message, "exec: \"passwd\": permission denied");
    }

    #[test]
    fn later_variables_win_and_home_is_filled_in() {
        let process = Process { env: vec!["A=1".into(), "B=2".into(), "A=3".into()], ..Process::default() };
        assert_eq!(environment(&process, "/root"), ["A=3", "B=2", "HOME=/root"]);
        let process = Process { env: vec!["HOME=/x".into()], ..Process::default() };
        assert_eq!(environment(&process, "/root"), ["HOME=/x"]);
    }

    #[test]
    fn a_missing_passwd_is_empty_and_an_unreadable_one_is_an_error() {
        let directory = tempfile::tempdir().unwrap();
        let root = SafeRoot::open(directory.path()).unwrap();
        let process = Process { user: "33".into(), ..Process::default() };
        assert_eq!(find_user(&root, &process).unwrap().gid, 0);
        std::fs::create_dir(directory.path().join("etc")).unwrap();
        std::os::unix::fs::symlink("passwd", directory.path().join("etc/passwd")).unwrap();
        let message = find_user(&root, &process).unwrap_err().message;
        assert!(message.starts_with("could not read the container's /etc/passwd: "), "{message}");
    }
}
