//! Handles extended attributes. ACLs and `user.` attributes are stored on the workstation's file. The workstation's
//! kernel handles inheritance and keeps the ACL and the mode consistent, and the machine's kernel enforces them.
//!
//! Other namespaces are not passed through, because they could give a file privileges on the workstation. The
//! attributes of the `owner` module are private to the server.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;

use rustix::buffer::spare_capacity;
use rustix::fs::{XattrFlags, getxattr, getxattr_query, listxattr, removexattr, setxattr};
use rustix::io::Errno;

use super::{Done, Outcome, Session};
use crate::object::{Object, overriding};
use crate::owner::real_mode;
use crate::wire::{Reply, Request};

const ACCESS_ACL: &str = "system.posix_acl_access";
const DEFAULT_ACL: &str = "system.posix_acl_default";
/// Linux's limit for a value, and for a list of names.
const MAX_BYTES: usize = 64 << 10;

impl Session {
    pub(super) fn getxattr(&mut self, request: Request<'_>, reply: &mut Reply) -> Outcome {
        let mut body = request.body;
        let room = body.u32()?;
        let _padding = body.u32()?;
        let name = supported(body.text()?)?;
        let mut value = Vec::with_capacity(MAX_BYTES);
        let read = self.holder(request.node).and_then(|object| {
            overriding(&[&object], || getxattr(object.link(), name, spare_capacity(&mut value)))
        });
        match read {
            Ok(_) => reply_within(room, &value, reply),
            // Report "no ACL", because any other error would fail the kernel's permission check. This also covers files
            // that exist only on the machine, and filesystems without ACLs.
            Err(_) if is_acl(name) => Err(Errno::NODATA),
            Err(error) => Err(error),
        }
    }

    pub(super) fn listxattr(&mut self, request: Request<'_>, reply: &mut Reply) -> Outcome {
        let mut all = Vec::with_capacity(MAX_BYTES);
        if let Ok(object) = self.holder(request.node) {
            listxattr(object.link(), spare_capacity(&mut all))?;
        }
        let names = all.split(|byte| *byte == 0).filter(|name| supported(OsStr::from_bytes(name)).is_ok());
        let list: Vec<u8> = names.flat_map(|name| [name, &[0]].concat()).collect();
        reply_within({ request.body }.u32()?, &list, reply)
    }

    pub(super) fn setxattr(&mut self, request: Request<'_>) -> Outcome {
        let mut body = request.body;
        let size = body.u32()?;
        let flags = body.u32()?;
        let name = supported(body.text()?)?;
        let value = body.rest.get(..size as usize).ok_or(Errno::INVAL)?;
        let flags = XattrFlags::from_bits_retain(flags);
        self.change_xattr(request.node, |session, object| {
            let special_bits = session.tree.present(object).mode & !0o777;
            overriding(&[&*object], || setxattr(object.link(), name, value, flags))?;
            if name != ACCESS_ACL {
                return Ok(());
            }
            // Setting the access ACL also changes the mode, which may make the file's owner record unreadable.
            object.refresh()?;
            let mode = special_bits | object.stat.mode & 0o777;
            object.chmod(real_mode(object.stat.kind(), mode))?;
            session.set_rights(object, true, |stat| stat.mode = mode)
        })
    }

    pub(super) fn removexattr(&mut self, request: Request<'_>) -> Outcome {
        let name = supported({ request.body }.text()?)?;
        self.change_xattr(request.node, |_, object| {
            overriding(&[&*object], || removexattr(object.link(), name))
        })
    }

    fn change_xattr(
        &mut self,
        id: u64,
        change: impl FnOnce(&mut Self, &mut Object) -> Result<(), Errno>,
    ) -> Outcome {
        let mut object = self.holder(id)?.writable()?;
        let before = object.stat;
        self.own.nodes.push(id);
        self.own.nodes.extend(self.tree.nodes.ancestry(id).next().map(|(parent, _)| *parent));
        change(self, &mut object)?;
        object.refresh()?;
        self.changed_by_machine(id, &before, &object.stat);
        Ok(Done::Answered)
    }

    fn holder(&self, id: u64) -> Result<Object, Errno> {
        self.tree.resolve(id).or_else(|error| self.tree.successor(id).ok_or(error))
    }
}

/// The mode to create a file with. A default ACL takes the place of the umask.
pub(super) fn creation_mode(dir: &Object, mode: u32, umask: u32) -> u32 {
    let has_default = getxattr_query(dir.link(), DEFAULT_ACL).is_ok();
    if has_default { mode } else { mode & !(umask & 0o777) }
}

fn is_acl(name: &OsStr) -> bool {
    name == ACCESS_ACL || name == DEFAULT_ACL
}

fn supported(name: &OsStr) -> Result<&OsStr, Errno> {
    let is_users = name.as_bytes().strip_prefix(b"user.").is_some_and(|rest| !rest.starts_with(b"rmachine."));
    if is_users || is_acl(name) { Ok(name) } else { Err(Errno::OPNOTSUPP) }
}

/// Replies with `bytes` if they fit into `room`. A `room` of 0 requests only their size.
fn reply_within(room: u32, bytes: &[u8], reply: &mut Reply) -> Outcome {
    match room as usize {
        0 => reply.u64(bytes.len() as u64),
        room if room < bytes.len() => return Err(Errno::RANGE),
        _ => reply.bytes(bytes),
    }
    Ok(Done::Answered)
}
