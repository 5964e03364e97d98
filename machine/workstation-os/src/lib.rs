//! Wraps the non-POSIX features that rmachine needs from the workstation's operating system, with one file per system.
//! Only Linux is implemented. A port to another system needs a file with the same items, and must pass the tests below.
//!
//! Inherently Linux-specific code stays in its own crate: the FUSE server (`machine-directories`), the virtiofs device
//! (`machine-virtiofs`), `kvm-probe`, and the DHCP sockets of `machine-pxe`. Socket flags and options that merely have
//! other names on other systems are not wrapped either.

#[cfg(target_os = "linux")]
mod linux;

use std::io;
use std::os::unix::net::UnixStream;
use std::path::Path;

#[cfg(target_os = "linux")]
pub use linux::*;

/// Connects to the socket `name` in `dir`, however long its path is.
pub fn connect_in(dir: &Path, name: &str) -> io::Result<UnixStream> {
    let dir = SocketDir::open(dir)?;
    UnixStream::connect(dir.path(name))
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::os::fd::{AsFd as _, BorrowedFd};
    use std::os::unix::net::UnixListener;
    use std::process::Command;

    use nix::poll::{PollFd, PollFlags, poll};

    use super::*;

    fn is_readable(fd: BorrowedFd<'_>, milliseconds: u16) -> bool {
        poll(&mut [PollFd::new(fd, PollFlags::POLLIN)], milliseconds).unwrap() == 1
    }

    #[test]
    fn a_socket_is_reached_by_a_long_path_and_names_its_process() {
        let dir = tempfile::Builder::new().prefix(&"long".repeat(30)).tempdir().unwrap();
        let sockets = SocketDir::open(dir.path()).unwrap();
        let _listener = UnixListener::bind(sockets.path("a.sock")).unwrap();
        let stream = connect_in(dir.path(), "a.sock").unwrap();
        assert_eq!(peer_pid(stream.as_fd()).unwrap(), i32::try_from(std::process::id()).ok());
    }

    #[test]
    fn a_udp_listener_is_found_with_its_address() {
        for address in ["127.0.0.1:0", "[::1]:0"] {
            let socket = std::net::UdpSocket::bind(address).unwrap();
            assert!(udp_listeners().contains(&socket.local_addr().unwrap()), "{address}");
        }
    }

    #[test]
    fn a_watch_is_readable_after_a_write_until_it_is_cleared() {
        let dir = tempfile::tempdir().unwrap();
        let watch = WriteWatch::new(dir.path()).unwrap();
        assert!(!is_readable(watch.as_fd(), 0));
        fs::write(dir.path().join("log"), "line").unwrap();
        assert!(is_readable(watch.as_fd(), 5000));
        watch.clear();
        assert!(!is_readable(watch.as_fd(), 0));
    }

    #[test]
    fn a_socket_is_displaced_by_a_rename_above_it_and_by_its_removal() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name| dir.path().join(name);
        fs::create_dir_all(path("a/b")).unwrap();
        let _listener = UnixListener::bind(path("a/b/socket")).unwrap();
        let displaced = Notifications::of_displacement(&path("a/b/socket")).unwrap();
        fs::write(path("a/b/other"), "text").unwrap();
        assert!(!displaced.clear());
        fs::rename(path("a"), path("c")).unwrap();
        assert!(displaced.clear());
        fs::remove_file(path("c/b/socket")).unwrap();
        assert!(displaced.clear());
    }

    #[test]
    fn a_process_that_has_ended_has_no_start_time_even_before_it_is_reaped() {
        let mut child = Command::new("sleep").arg("60").spawn().unwrap();
        let pid = i32::try_from(child.id()).unwrap();
        let exit = watch_exit(pid).unwrap().unwrap();
        assert!(start_time(pid).is_some() && !is_readable(exit.as_fd(), 0));
        child.kill().unwrap();
        assert!(is_readable(exit.as_fd(), 10_000));
        assert_eq!(start_time(pid), None);
        child.wait().unwrap();
    }

    #[test]
    fn a_deleted_file_is_found_with_the_process_that_holds_it() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().canonicalize().unwrap().join("disk");
        let _open = File::create(&path).unwrap();
        let own = (i32::try_from(std::process::id()).unwrap(), path.clone());
        let program = std::env::args().next().unwrap();
        assert!(!deleted_open_files(program.as_bytes()).contains(&own));
        fs::remove_file(&path).unwrap();
        assert!(deleted_open_files(program.as_bytes()).contains(&own));
        assert!(!deleted_open_files(b"\0no such argument\0").contains(&own));
    }
}
