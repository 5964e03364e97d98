//! The `sd_notify` socket. Each datagram carries the sender's process id, which the kernel verifies.

use std::io;
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd, OwnedFd};
use std::path::Path;

use nix::sys::socket::{
    AddressFamily, ControlMessageOwned, MsgFlags, SockFlag, SockType, UnixAddr, bind, recv, recvmsg,
    setsockopt, socket, sockopt::PassCred,
};

/// The size at which a message is truncated.
const MAX_MESSAGE_BYTES: usize = 128 * 1024;

#[derive(Debug)]
pub(crate) struct NotifySocket {
    fd: OwnedFd,
}

impl NotifySocket {
    pub(crate) fn bind(path: &Path) -> io::Result<Self> {
        if let Some(parent) = path.parent() {
            std::fs::create_dir_all(parent)?;
        }
        let _ = std::fs::remove_file(path);
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let fd = socket(AddressFamily::Unix, SockType::Datagram, flags, None)?;
        bind(fd.as_raw_fd(), &UnixAddr::new(path)?)?;
        // Every user may write to the socket, because services may run as any user. Messages are authorised by the
        // sender's PID.
        std::fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(0o777))?;
        setsockopt(&fd, PassCred, &true)?;
        Ok(Self { fd })
    }

    /// Receives the next message with the sender's PID. Closes any descriptors that were sent with the message.
    pub(crate) fn receive(&self) -> Option<(i32, String)> {
        let (pid, bytes) = self.receive_bytes()?;
        Some((pid, String::from_utf8_lossy(&bytes).into_owned()))
    }

    /// Receives the next message as raw bytes, with the sender's PID.
    pub(crate) fn receive_bytes(&self) -> Option<(i32, Vec<u8>)> {
        let peek = MsgFlags::MSG_DONTWAIT | MsgFlags::MSG_PEEK | MsgFlags::MSG_TRUNC;
        let mut buffer = vec![0; recv(self.fd.as_raw_fd(), &mut [], peek).ok()?.min(MAX_MESSAGE_BYTES)];
        let mut space = nix::cmsg_space!(nix::libc::ucred, [std::os::fd::RawFd; 16]);
        let mut slices = [io::IoSliceMut::new(&mut buffer)];
        let flags = MsgFlags::MSG_DONTWAIT | MsgFlags::MSG_CMSG_CLOEXEC;
        let message = recvmsg::<()>(self.fd.as_raw_fd(), &mut slices, Some(&mut space), flags).ok()?;
        let mut pid = 0;
        for control in message.cmsgs().ok()? {
            match control {
                ControlMessageOwned::ScmCredentials(credentials) => pid = credentials.pid(),
                ControlMessageOwned::ScmRights(fds) => crate::socket::close_all(&fds),
                _ => {}
            }
        }
        Some((pid, buffer))
    }
}

impl AsFd for NotifySocket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}
