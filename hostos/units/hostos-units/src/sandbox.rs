//! What a child does to itself to see and be able to do less: mounts, network, capabilities.
#![allow(unsafe_code, reason = "capabilities and recursive mount flags have no safe form")]

use std::os::fd::AsRawFd as _;
use std::path::Path;

use nix::fcntl::{OFlag, open};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::sys::stat::Mode;
use units_core::config::sandbox::Sandbox;
use units_core::exit;

const NONE: Option<&str> = None;

/// Namespaces and mounts. Errors are exit codes.
pub(crate) fn enter(sandbox: &Sandbox, private_tmp: Option<&Path>, _uid: u32) -> Result<(), i32> {
    let failed = |_| exit::NAMESPACE;
    if sandbox.private_network {
        unshare(CloneFlags::CLONE_NEWNET).map_err(|_| exit::NETWORK)?;
        bring_loopback_up();
    }
    if sandbox.private_ipc {
        unshare(CloneFlags::CLONE_NEWIPC).map_err(failed)?;
    }
    if sandbox.private_host_name {
        unshare(CloneFlags::CLONE_NEWUTS).map_err(failed)?;
    }
    if !sandbox.needs_mounts() {
        return Ok(());
    }
    unshare(CloneFlags::CLONE_NEWNS).map_err(failed)?;
    mount(NONE, "/", NONE, MsFlags::MS_REC | MsFlags::MS_SLAVE, NONE).map_err(failed)?;
    if !sandbox.proc.is_empty() {
        let options = sandbox.proc.join(",");
        let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
        mount(Some("proc"), "/proc", Some("proc"), flags, Some(options.as_str())).map_err(failed)?;
    }
    if sandbox.private_devices {
        replace_devices()?;
    }
    for (path, options, optional) in &sandbox.temporary {
        empty(path, options, *optional)?;
    }
    for (from, to, _, optional) in &sandbox.binds {
        match bind(from, to) {
            Err(_) if *optional => {}
            other => other?,
        }
    }
    for (path, access, optional) in rules(sandbox) {
        apply(path, access, optional)?;
    }
    if let Some(dir) = private_tmp {
        // The directory is in /tmp itself, so that one is covered last.
        for (own, place) in [("var-tmp", "/var/tmp"), ("tmp", "/tmp")] {
            bind(&dir.join(own).display().to_string(), place)?;
            set_read_only(place, false)?;
        }
    }
    Ok(())
}

/// A /dev with what every program expects and nothing that is hardware.
fn replace_devices() -> Result<(), i32> {
    const KEPT: [&str; 12] = [
        "null",
        "zero",
        "full",
        "random",
        "urandom",
        "tty",
        "pts",
        "shm",
        "mqueue",
        "hugepages",
        "log",
        "console",
    ];
    let failed = |_| exit::NAMESPACE;
    // Held open, as the old /dev is out of sight once the new one is there.
    let old: Vec<_> = KEPT
        .iter()
        .filter_map(|name| {
            let path = Path::new("/dev").join(name);
            let flags = OFlag::O_PATH | OFlag::O_CLOEXEC;
            Some((path.clone(), path.is_dir(), open(&path, flags, Mode::empty()).ok()?))
        })
        .collect();
    let links: Vec<_> = ["fd", "stdin", "stdout", "stderr", "ptmx"]
        .iter()
        .filter_map(|name| {
            Some((Path::new("/dev").join(name), std::fs::read_link(Path::new("/dev").join(name)).ok()?))
        })
        .collect();
    mount(
        Some("tmpfs"),
        "/dev",
        Some("tmpfs"),
        MsFlags::MS_NOSUID | MsFlags::MS_NOEXEC,
        Some("mode=0755,size=4m"),
    )
    .map_err(failed)?;
    for (path, is_directory, fd) in old {
        match is_directory {
            true => std::fs::create_dir(&path),
            false => std::fs::File::create(&path).map(drop),
        }
        .map_err(|_| exit::NAMESPACE)?;
        let source = format!("/proc/self/fd/{}", fd.as_raw_fd());
        mount(Some(source.as_str()), &path, NONE, MsFlags::MS_BIND | MsFlags::MS_REC, NONE)
            .map_err(failed)?;
    }
    for (path, target) in links {
        std::os::unix::fs::symlink(target, path).map_err(|_| exit::NAMESPACE)?;
    }
    Ok(())
}

/// What may be done below a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Access {
    ReadOnly,
    ReadWrite,
    None,
}

/// All paths with a rule, each behind those above it: the closest rule counts.
fn rules(sandbox: &Sandbox) -> Vec<(&str, Access, bool)> {
    let of = |paths: &'static [&'static str]| paths.iter().map(|path| (*path, Access::ReadWrite, true));
    // The kernel's own filesystems stay as they are, unless there is a rule for them.
    let strict = sandbox.read_only.iter().any(|(path, _)| path == "/");
    let usual = if strict { of(&["/dev", "/proc", "/sys"]) } else { of(&[]) };
    let mut rules: Vec<_> = usual.collect();
    for (paths, access) in [
        (&sandbox.read_only, Access::ReadOnly),
        (&sandbox.read_write, Access::ReadWrite),
        (&sandbox.inaccessible, Access::None),
    ] {
        rules.extend(paths.iter().map(|(path, optional)| (path.as_str(), access, *optional)));
    }
    // What was mounted for this unit is as it says, whatever holds above it.
    let access = |read_only: bool| if read_only { Access::ReadOnly } else { Access::ReadWrite };
    rules.extend(sandbox.binds.iter().map(|(_, to, read_only, _)| (to.as_str(), access(*read_only), true)));
    rules.extend(sandbox.temporary.iter().map(|(path, options, _)| {
        (path.as_str(), access(options.split(',').any(|option| option == "ro")), true)
    }));
    rules.sort_by_key(|(path, access, _)| (path.split('/').filter(|part| !part.is_empty()).count(), *access));
    rules
}

fn apply(path: &str, access: Access, optional: bool) -> Result<(), i32> {
    if !Path::new(path).exists() {
        return if optional { Ok(()) } else { Err(exit::NAMESPACE) };
    }
    match access {
        Access::None => hide(path),
        // The root of this process cannot be covered, but it is a mount itself.
        _ if path == "/" => set_read_only(path, access == Access::ReadOnly),
        _ => {
            bind(path, path)?;
            set_read_only(path, access == Access::ReadOnly)
        }
    }
}

fn bind(from: &str, to: &str) -> Result<(), i32> {
    mount(Some(from), to, NONE, MsFlags::MS_BIND | MsFlags::MS_REC, NONE).map_err(|_| exit::NAMESPACE)
}

/// Forbids or allows writing to a mount and all that is mounted below it.
fn set_read_only(path: &str, read_only: bool) -> Result<(), i32> {
    const RECURSIVE: libc::c_uint = 0x8000;
    const READ_ONLY: u64 = 1;
    let path_c = std::ffi::CString::new(path).map_err(|_| exit::NAMESPACE)?;
    // What to set, what to clear, propagation, user namespace.
    let attributes: [u64; 4] = if read_only { [READ_ONLY, 0, 0, 0] } else { [0, READ_ONLY, 0, 0] };
    // SAFETY: the path ends in NUL, the structure has the size that is given, and both outlive the call.
    let result = unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            libc::AT_FDCWD,
            path_c.as_ptr(),
            RECURSIVE,
            attributes.as_ptr(),
            size_of_val(&attributes),
        )
    };
    if result == 0 {
        return Ok(());
    }
    // Kernels before 5.12 change one mount at a time.
    let flag = if read_only { MsFlags::MS_RDONLY } else { MsFlags::empty() };
    mount(NONE, path, NONE, MsFlags::MS_BIND | MsFlags::MS_REMOUNT | flag, NONE).map_err(|_| exit::NAMESPACE)
}

fn empty(path: &str, options: &str, optional: bool) -> Result<(), i32> {
    if !Path::new(path).exists() {
        if optional {
            return Ok(());
        }
        std::fs::create_dir_all(path).map_err(|_| exit::NAMESPACE)?;
    }
    let (mut flags, mut data) = (MsFlags::MS_NOSUID | MsFlags::MS_NODEV, Vec::new());
    for option in options.split(',') {
        match option {
            "ro" => flags |= MsFlags::MS_RDONLY,
            "noexec" => flags |= MsFlags::MS_NOEXEC,
            "rw" | "nosuid" | "nodev" | "exec" => {}
            other => data.push(other),
        }
    }
    mount(Some("tmpfs"), path, Some("tmpfs"), flags, Some(data.join(",").as_str()))
        .map_err(|_| exit::NAMESPACE)
}

fn hide(path: &str) -> Result<(), i32> {
    let target = Path::new(path);
    if !target.exists() {
        return Ok(());
    }
    if target.is_dir() {
        let flags = MsFlags::MS_RDONLY | MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
        return mount(Some("tmpfs"), path, Some("tmpfs"), flags, Some("mode=000,size=0k,nr_inodes=1"))
            .or_else(|_| mount(Some("tmpfs"), path, Some("tmpfs"), flags, Some("mode=000")))
            .map_err(|_| exit::NAMESPACE);
    }
    bind("/dev/null", path)
}

/// A network of its own has a loopback interface that is down.
fn bring_loopback_up() {
    // SAFETY: plain system calls; the request is zeroed before it is filled.
    unsafe {
        let socket = libc::socket(libc::AF_INET, libc::SOCK_DGRAM | libc::SOCK_CLOEXEC, 0);
        if socket < 0 {
            return;
        }
        let mut request: libc::ifreq = std::mem::zeroed();
        request.ifr_name[0] = libc::c_char::from_ne_bytes(*b"l");
        request.ifr_name[1] = libc::c_char::from_ne_bytes(*b"o");
        request.ifr_ifru.ifru_flags = i16::try_from(libc::IFF_UP | libc::IFF_RUNNING).unwrap_or(1);
        libc::ioctl(socket, libc::SIOCSIFFLAGS, &raw mut request);
        libc::close(socket);
    }
}

/// Drops all capabilities that are not in the set from the bounding set.
pub(crate) fn limit_capabilities(set: u64) -> Result<(), i32> {
    for capability in 0..64 {
        if set & (1 << capability) == 0 {
            // SAFETY: plain system call on this process; unknown numbers are refused with EINVAL.
            let result = unsafe { libc::prctl(libc::PR_CAPBSET_DROP, capability, 0, 0, 0) };
            if result < 0 && std::io::Error::last_os_error().raw_os_error() != Some(libc::EINVAL) {
                return Err(exit::CAPABILITIES);
            }
        }
    }
    Ok(())
}

/// Capabilities survive the change of the user.
pub(crate) fn keep_capabilities() {
    // SAFETY: plain system call on this process.
    unsafe { libc::prctl(libc::PR_SET_KEEPCAPS, 1, 0, 0, 0) };
}

#[repr(C)]
struct Header {
    version: u32,
    pid: i32,
}

#[repr(C)]
#[derive(Clone, Copy)]
struct Data {
    effective: u32,
    permitted: u32,
    inheritable: u32,
}

/// Gives the program these capabilities although it is not root.
pub(crate) fn raise_ambient(set: u64) -> Result<(), i32> {
    const VERSION_3: u32 = 0x2008_0522;
    let header = Header { version: VERSION_3, pid: 0 };
    let mut data = [Data { effective: 0, permitted: 0, inheritable: 0 }; 2];
    // SAFETY: both structures have the layout the kernel expects for this version.
    unsafe {
        if libc::syscall(libc::SYS_capget, &raw const header, data.as_mut_ptr()) < 0 {
            return Err(exit::CAPABILITIES);
        }
        for (half, data) in (0u32..).zip(&mut data) {
            let wanted = u32::try_from((set >> (32 * half)) & 0xffff_ffff).unwrap_or(0);
            data.inheritable |= wanted & data.permitted;
            data.effective |= wanted & data.permitted;
        }
        if libc::syscall(libc::SYS_capset, &raw const header, data.as_ptr()) < 0 {
            return Err(exit::CAPABILITIES);
        }
        for capability in (0..64).filter(|capability| set & (1 << capability) != 0) {
            if libc::prctl(libc::PR_CAP_AMBIENT, libc::PR_CAP_AMBIENT_RAISE, capability, 0, 0) < 0 {
                return Err(exit::CAPABILITIES);
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_closest_rule_comes_last() {
        let path = |path: &str| (path.to_owned(), true);
        let sandbox = Sandbox {
            read_only: vec![path("/var/lib/a/fixed"), path("/"), path("/proc/sys")],
            read_write: vec![path("/var/lib/a")],
            inaccessible: vec![path("/home")],
            ..Sandbox::default()
        };
        let order: Vec<_> = rules(&sandbox).into_iter().map(|(path, access, _)| (path, access)).collect();
        assert_eq!(
            order,
            [
                ("/", Access::ReadOnly),
                ("/dev", Access::ReadWrite),
                ("/proc", Access::ReadWrite),
                ("/sys", Access::ReadWrite),
                ("/home", Access::None),
                ("/proc/sys", Access::ReadOnly),
                ("/var/lib/a", Access::ReadWrite),
                ("/var/lib/a/fixed", Access::ReadOnly),
            ]
        );
    }
}
