//! Emulates file owners and modes for the machine. On the workstation, every file belongs to the user who runs the
//! server, cannot be given another owner, and must not become set-uid. Any other owner or mode that a container sets is
//! recorded in an extended attribute, so that a database, for example, finds its directory unchanged.
//!
//! Symbolic links, sockets and pipes cannot have such attributes, so their owners are listed in an attribute of their
//! directory. Where neither attribute can be set, the record is kept in memory until the server exits.

use std::collections::HashMap;

use rustix::fs::{FileType, XattrFlags, getxattr, setxattr};
use rustix::io::{Errno, Result};

use crate::object::{Identity, Object, Stat, link, overriding};

/// The extended attribute that holds a file's `UID:GID` or `UID:GID:MODE`.
const ATTRIBUTE: &str = "user.rmachine.owner";
/// The extended attribute in which a directory lists owners, as lines of `INODE.BIRTH=UID:GID`.
const LIST: &str = "user.rmachine.owners";
/// The size at which a directory's list drops its oldest lines. ext4 has 4 KiB for all attributes of a file.
const LIST_BYTES: usize = 3000;
const MAX_IN_MEMORY: usize = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    /// The mode that the machine set. It is recorded only if the file on the workstation must have a different mode
    /// (see `real_mode`).
    pub(crate) mode: Option<u32>,
}

impl Record {
    pub(crate) fn new(uid: u32, gid: u32, kind: FileType, mode: u32) -> Self {
        Self { uid, gid, mode: Some(mode & 0o7777).filter(|mode| *mode != real_mode(kind, *mode)) }
    }

    /// Applies the record to `stat`. A `chmod` on the workstation overrides the recorded mode.
    pub(crate) fn apply(self, stat: &mut Stat) {
        stat.uid = self.uid;
        stat.gid = self.gid;
        stat.has_recorded_owner = true;
        if let Some(mode) = self.mode.filter(|mode| real_mode(stat.kind(), *mode) == stat.mode & 0o1777) {
            stat.mode = stat.mode & !0o7777 | mode & 0o7777;
        }
    }

    fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split(':');
        let uid = parts.next()?.parse().ok()?;
        let gid = parts.next()?.parse().ok()?;
        Some(Self { uid, gid, mode: parts.next().and_then(|mode| u32::from_str_radix(mode, 8).ok()) })
    }

    fn text(self) -> String {
        format!("{}:{}{}", self.uid, self.gid, self.mode.map(|mode| format!(":{mode:o}")).unwrap_or_default())
    }
}

/// Returns the mode that a file gets on the workstation. It is never set-uid or set-gid. A regular file or directory is
/// always readable by its owner, because the server could not read the file's record otherwise.
pub(crate) fn real_mode(kind: FileType, mode: u32) -> u32 {
    let readable = match kind {
        FileType::Directory => 0o500,
        FileType::RegularFile => 0o400,
        _ => 0,
    };
    mode & 0o1777 | readable
}

#[derive(Debug, Default)]
pub(crate) struct Owners {
    memory: HashMap<Identity, Record>,
}

impl Owners {
    pub(crate) fn read(&self, object: &Object) -> Option<Record> {
        if let Some(record) = self.memory.get(&object.stat.identity) {
            return Some(*record);
        }
        if has_attributes(object) {
            return Record::parse(&attribute::<40>(&object.link(), ATTRIBUTE)?);
        }
        let list = attribute::<LIST_BYTES>(&link(object.parent.as_ref()?), LIST)?;
        let label = label(object);
        Record::parse(list.lines().find_map(|line| line.strip_prefix(&label))?)
    }

    pub(crate) fn write(&mut self, object: &Object, record: Record) -> Result<()> {
        if has_attributes(object) {
            let link = object.link();
            let text = record.text();
            match overriding(&[object], || setxattr(&link, ATTRIBUTE, text.as_bytes(), XattrFlags::empty())) {
                Ok(()) => {
                    self.memory.remove(&object.stat.identity);
                    return Ok(());
                }
                Err(Errno::OPNOTSUPP | Errno::NOSPC) => {}
                // The file belongs to another user of the workstation.
                Err(Errno::ACCESS) => return Err(Errno::PERM),
                Err(error) => return Err(error),
            }
        } else {
            relist(object, Some(record));
        }
        if self.memory.len() >= MAX_IN_MEMORY {
            return Err(Errno::NOSPC);
        }
        self.memory.insert(object.stat.identity, record);
        Ok(())
    }

    /// Updates the records after the machine has removed a name of this file.
    pub(crate) fn removed(&mut self, object: &Object) {
        if object.stat.links == 1 || object.stat.is_dir() {
            self.memory.remove(&object.stat.identity);
            if !has_attributes(object) {
                relist(object, None);
            }
        }
    }

    /// Updates the records after the machine has given a file a name in another directory.
    pub(crate) fn moved(&mut self, old: &Object, new_dir: &Object) {
        if let Some(record) = Some(old).filter(|old| !has_attributes(old)).and_then(|old| self.read(old)) {
            relist(&Object { parent: Some(new_dir.fd.clone()), ..old.clone() }, Some(record));
        }
    }
}

fn has_attributes(object: &Object) -> bool {
    object.stat.is_file() || object.stat.is_dir()
}

fn attribute<const LONGEST: usize>(path: &str, name: &str) -> Option<String> {
    let mut value = [0; LONGEST];
    let length = getxattr(path, name, &mut value[..]).ok()?;
    String::from_utf8(value.get(..length)?.to_vec()).ok()
}

fn label(object: &Object) -> String {
    format!("{:x}.{:x}=", object.stat.identity.inode, object.stat.identity.born.1)
}

/// Updates a file's line in its directory's list, as far as that is possible.
fn relist(object: &Object, record: Option<Record>) {
    let Some(Ok(dir)) = object.parent.clone().map(|fd| Object::new(fd, &object.export, Default::default()))
    else {
        return;
    };
    let old = attribute::<LIST_BYTES>(&dir.link(), LIST).unwrap_or_default();
    let label = label(object);
    let added = record.map(|record| format!("{label}{}\n", record.text()));
    let all: String =
        old.split_inclusive('\n').filter(|line| !line.starts_with(&label)).chain(added.as_deref()).collect();
    let mut list = all.as_str();
    while list.len() > LIST_BYTES {
        list = list.split_once('\n').map_or("", |(_, rest)| rest);
    }
    if list != old {
        let _ = overriding(&[&dir], || setxattr(dir.link(), LIST, list.as_bytes(), XattrFlags::empty()));
    }
}
