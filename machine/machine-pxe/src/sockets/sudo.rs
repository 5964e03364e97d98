//! Opens the privileged ports for an ordinary user. `sudo rmachine pxe open-ports` binds them, sends them back and exits,
//! so nothing that reads the network or writes the storage path runs as root.
//!
//! The sockets come back through a Unix socket in a private directory, because sudo closes inherited descriptors and may
//! replace the standard ones by pipes.

use std::fs::Permissions;
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::net::Ipv4Addr;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, sendmsg,
};

use super::Sockets;

const MAX_SOCKETS: usize = 5;

impl Sockets {
    /// Like [`Self::bind`], but through sudo if this process lacks the privilege. sudo may prompt for a password.
    ///
    /// # Errors
    /// Returns a message for the user if the ports cannot be opened.
    pub fn open(address: Ipv4Addr, http_port: u16, proxy: bool) -> Result<Self, String> {
        Self::bind(address, http_port, proxy).or_else(|error| match error.source.kind() {
            io::ErrorKind::PermissionDenied => Self::through_sudo(address, http_port, proxy).map_err(|cause| {
                format!(
                    "{error} without privileges, nor through sudo: {cause}; instead of sudo, rmachine can use the \
                     capability CAP_NET_BIND_SERVICE"
                )
            }),
            io::ErrorKind::AddrInUse => Err(format!("{error}: another program uses it; see `sudo ss -lntup`")),
            _ => Err(format!("{error}: {}", error.source)),
        })
    }

    /// Sends the sockets to the process that waits in [`Self::open`].
    ///
    /// # Errors
    /// No process receives at `path`.
    pub fn hand_over(self, path: &Path) -> io::Result<()> {
        let mut descriptors = vec![self.dhcp.as_fd(), self.tftp.as_fd(), self.http.as_fd()];
        descriptors.extend(self.boot_server.iter().chain(&self.offers).map(AsFd::as_fd));
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_SOCKETS))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        control.push(SendAncillaryMessage::ScmRights(&descriptors));
        let channel = UnixDatagram::unbound()?;
        channel.connect(path)?;
        sendmsg(&channel, &[IoSlice::new(&[0])], &mut control, SendFlags::DONTWAIT)?;
        Ok(())
    }

    fn through_sudo(address: Ipv4Addr, http_port: u16, proxy: bool) -> io::Result<Self> {
        let dir = tempfile::Builder::new().permissions(Permissions::from_mode(0o700)).tempdir()?;
        let path = dir.path().join("ports");
        let channel = UnixDatagram::bind(&path)?;
        let mut sudo = Command::new("sudo");
        sudo.args(["-p", "[sudo] password for %p, to open the ports of DHCP and TFTP: "]);
        sudo.arg(std::env::current_exe()?).args(["pxe", "open-ports"]);
        sudo.args([address.to_string(), http_port.to_string()]).arg(&path).args(proxy.then_some("--proxy"));
        let output = sudo.stdin(Stdio::null()).output()?;
        if !output.status.success() {
            let message = String::from_utf8_lossy(&output.stderr);
            return Err(io::Error::other(message.trim().trim_start_matches("error: ")));
        }
        let mut received = receive(&channel)?.into_iter();
        let mut required = || received.next().ok_or_else(|| io::Error::other("a socket was not passed back"));
        Ok(Self {
            address,
            dhcp: required()?.into(),
            tftp: required()?.into(),
            http: required()?.into(),
            boot_server: received.next().map(Into::into),
            offers: received.next().map(Into::into),
        })
    }
}

fn receive(channel: &UnixDatagram) -> io::Result<Vec<OwnedFd>> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_SOCKETS))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let flags = RecvFlags::CMSG_CLOEXEC | RecvFlags::DONTWAIT;
    recvmsg(channel, &mut [IoSliceMut::new(&mut [0])], &mut control, flags)?;
    Ok(match control.drain().next() {
        Some(RecvAncillaryMessage::ScmRights(descriptors)) => descriptors.collect(),
        _ => Vec::new(),
    })
}
