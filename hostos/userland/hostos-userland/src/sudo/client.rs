//! The caller's side of `sudo`: sends the call, passes signals on, and waits for the reply.

use std::io::{self, IoSlice, Write as _};
use std::mem::MaybeUninit;
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;

use nix::sys::signal::SigSet;
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};

use super::service::SIGNALS;
use super::{Call, Reply, SOCKET, caller};

pub(super) fn send(mut call: Call) -> io::Result<Reply> {
    let text = |(name, value): (std::ffi::OsString, std::ffi::OsString)| {
        name.into_string().ok().zip(value.into_string().ok())
    };
    call.environment = std::env::vars_os().filter_map(text).collect();
    let mut stream = UnixStream::connect(SOCKET)?;
    // Block the signals before spawning the thread below, so that it inherits the mask.
    let signals: SigSet = SIGNALS.into_iter().filter(|signal| !caller::ignores(*signal)).collect();
    signals.thread_block()?;
    let sent = send_descriptors(&stream)
        .and_then(|()| stream.write_all(format!("{}\n", serde_json::to_string(&call)?).as_bytes()));
    let mut writer = stream.try_clone()?;
    std::thread::spawn(move || while signals.wait().is_ok_and(|it| writer.write_all(&[it as u8]).is_ok()) {});
    // A refusal may come before the service has read the call.
    let reply = serde_json::Deserializer::from_reader(io::BufReader::new(stream)).into_iter().next();
    match reply {
        Some(reply) => Ok(reply?),
        None => sent.and(Err(io::Error::other("the service ended before the command"))),
    }
}

fn send_descriptors(stream: &UnixStream) -> io::Result<()> {
    let stdin = io::stdin();
    let stdout = io::stdout();
    let stderr = io::stderr();
    let descriptors = [stdin.as_fd(), stdout.as_fd(), stderr.as_fd()];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(3))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&descriptors));
    sendmsg(stream, &[IoSlice::new(&[0])], &mut control, SendFlags::NOSIGNAL)?;
    Ok(())
}
