//! Validates and compares listings of directory trees. No I/O.

use std::collections::{BTreeSet, HashMap};

use rustix::fs::FileType;

use crate::messages::session::Stat;

const MAX_PATH: usize = 4095;
/// The maximum number of symbolic links followed in one path, as in the kernel.
const MAX_LINKS: usize = 40;

/// The bits of Go's `FileMode` for each file type. A character device has two bits set.
const TYPES: [(u32, FileType); 5] = [
    (1 << 31, FileType::Directory),
    (1 << 27, FileType::Symlink),
    (1 << 26 | 1 << 21, FileType::CharacterDevice),
    (1 << 26, FileType::BlockDevice),
    (1 << 25, FileType::Fifo),
];
/// The setuid, setgid and sticky bits, each as a pair of Go's bit and the POSIX bit.
const SPECIAL_BITS: [(u32, u32); 3] = [(1 << 23, 0o4000), (1 << 22, 0o2000), (1 << 20, 0o1000)];

/// Go's `FileMode` for a POSIX mode. A socket becomes an empty file, as it does in BuildKit.
pub(super) fn go_mode(posix: u32) -> u32 {
    let kind = TYPES.iter().find(|(_, kind)| *kind == FileType::from_raw_mode(posix));
    let special = SPECIAL_BITS.iter().filter(|(_, bit)| posix & bit != 0).map(|(go, _)| go).sum::<u32>();
    kind.map_or(0, |(bits, _)| *bits) | special | posix & 0o777
}

impl Stat {
    pub(super) fn kind(&self) -> FileType {
        TYPES.iter().find(|(bits, _)| self.mode & bits == *bits).map_or(FileType::RegularFile, |row| row.1)
    }

    pub(super) fn permissions(&self) -> u32 {
        let special = SPECIAL_BITS.iter().filter(|(go, _)| self.mode & go != 0).map(|(_, bit)| bit);
        special.sum::<u32>() | self.mode & 0o777
    }

    pub(super) fn is_hard_link(&self) -> bool {
        self.kind() == FileType::RegularFile && !self.link.is_empty()
    }

    /// Returns the number of bytes to transfer for this entry.
    pub(super) fn content_size(&self) -> u64 {
        let has_content = self.kind() == FileType::RegularFile && self.link.is_empty();
        if has_content { u64::try_from(self.size).unwrap_or(0) } else { 0 }
    }

    pub(super) fn shown(&self) -> std::borrow::Cow<'_, str> {
        String::from_utf8_lossy(&self.path)
    }
}

pub(super) fn content_size<'a>(entries: impl IntoIterator<Item = &'a Stat>) -> u64 {
    entries.into_iter().map(Stat::content_size).fold(0, u64::saturating_add)
}

/// Checks that creating the listed entries in order never follows a symbolic link or leaves the root directory.
pub(super) fn validate(entries: &[Stat]) -> Result<(), String> {
    let mut seen: HashMap<&[u8], &Stat> = HashMap::with_capacity(entries.len());
    for entry in entries {
        let is_name = |name: &[u8]| !matches!(name, b"" | b"." | b"..") && !name.contains(&0);
        let is_directory = |path| seen.get(path).is_some_and(|stat| stat.kind() == FileType::Directory);
        let is_file = |stat: &&Stat| stat.kind() == FileType::RegularFile && stat.link.is_empty();
        let problem = if !entry.path.split(|&byte| byte == b'/').all(is_name) {
            "it is not a plain relative path"
        } else if entry.path.len() > MAX_PATH {
            "it is longer than 4095 bytes"
        } else if parent(&entry.path).is_some_and(|parent| !is_directory(parent)) {
            "its parent is not a directory of the context"
        } else if entry.is_hard_link() && !seen.get(&*entry.link).is_some_and(is_file) {
            "it is a hard link to something that is not a file of the context"
        } else if seen.insert(&entry.path, entry).is_some() {
            "it is listed twice"
        } else {
            continue;
        };
        return Err(format!("the client sent the invalid path {:?}: {problem}", entry.shown()));
    }
    Ok(())
}

/// The operations that update a tree from an old listing to a new listing.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Changes {
    /// The entries to remove, as indexes into the old listing, children first.
    pub(super) remove: Vec<usize>,
    /// The entries to create, as indexes into the new listing, parents first.
    pub(super) create: Vec<usize>,
    /// The existing directories whose permissions change, as indexes into the new listing.
    pub(super) chmod: Vec<usize>,
    /// The directories in the new listing whose modification time must be set after all other changes.
    pub(super) touch: BTreeSet<usize>,
}

/// Compares two valid listings. A file is unchanged if its size, time, mode and attributes are equal.
pub(super) fn changes(old: &[Stat], new: &[Stat]) -> Changes {
    let old_at = positions(old);
    let new_at = positions(new);
    let mut stays = vec![false; old.len()];
    let mut changes = Changes::default();
    for (position, entry) in new.iter().enumerate() {
        let is_directory = entry.kind() == FileType::Directory;
        let path_stays = |path: &[u8]| old_at.get(path).is_some_and(|&at| stays[at]);
        let same = old_at.get(&*entry.path).copied().filter(|&at| match is_directory {
            true => old[at].kind() == FileType::Directory && old[at].xattrs == entry.xattrs,
            false => old[at] == *entry && (!entry.is_hard_link() || path_stays(&entry.link)),
        });
        let same = if same.is_some() && parent(&entry.path).is_none_or(path_stays) { same } else { None };
        match same {
            Some(at) => stays[at] = true,
            None => changes.create.push(position),
        }
        if same.is_some_and(|at| old[at].mode != entry.mode) {
            changes.chmod.push(position);
        }
        if is_directory && same.is_none_or(|at| old[at].modified != entry.modified) {
            changes.touch.insert(position);
        }
    }
    changes.remove = (0..old.len()).rev().filter(|&at| !stays[at]).collect();
    let changed = changes.remove.iter().map(|&at| &old[at]).chain(changes.create.iter().map(|&at| &new[at]));
    let parents = changed.filter_map(|entry| new_at.get(parent(&entry.path)?).copied());
    changes.touch.extend(parents.filter(|&at| new[at].kind() == FileType::Directory));
    changes
}

/// Returns the index of the file at `path`, resolving symbolic links within the listing.
pub(super) fn find_file(entries: &[Stat], path: &[u8]) -> Option<usize> {
    let at = positions(entries);
    let mut ahead: Vec<&[u8]> = path.rsplit(|&byte| byte == b'/').collect();
    let mut behind: Vec<&[u8]> = Vec::new();
    let mut links = 0;
    while let Some(name) = ahead.pop() {
        match name {
            b"" | b"." => continue,
            b".." => {
                behind.pop();
                continue;
            }
            _ => behind.push(name),
        }
        let entry = &entries[*at.get(&*behind.join(&b'/'))?];
        if entry.kind() == FileType::Symlink || entry.is_hard_link() {
            links += 1;
            if links > MAX_LINKS {
                return None;
            }
            behind.pop();
            if entry.is_hard_link() || entry.link.starts_with(b"/") {
                behind.clear();
            }
            ahead.extend(entry.link.rsplit(|&byte| byte == b'/'));
        }
    }
    at.get(&*behind.join(&b'/')).copied().filter(|&found| entries[found].kind() == FileType::RegularFile)
}

fn positions(entries: &[Stat]) -> HashMap<&[u8], usize> {
    entries.iter().enumerate().map(|(position, entry)| (&*entry.path, position)).collect()
}

fn parent(path: &[u8]) -> Option<&[u8]> {
    path.iter().rposition(|&byte| byte == b'/').map(|slash| &path[..slash])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a listing from words of the form `dir/`, `link>target`, `hard=target`, `file` or `file:size`.
    fn listing(text: &str) -> Vec<Stat> {
        let entry = |word: &str| {
            let (path, rest) = word.split_once(['>', '=', ':']).unwrap_or((word, ""));
            let (path, mode) = match path.strip_suffix('/') {
                Some(directory) => (directory, 0o40755),
                None => (path, if word.contains('>') { 0o120777 } else { 0o100644 }),
            };
            let link = if word.contains(':') { "" } else { rest };
            let size = rest.parse().unwrap_or(0);
            Stat { path: path.into(), mode: go_mode(mode), link: link.into(), size, ..Stat::default() }
        };
        text.split_whitespace().map(entry).collect()
    }

    #[test]
    fn paths_cannot_leave_the_context() {
        assert_eq!(validate(&listing("a/ a/f a/g=a/f l>/etc up>../.. ..x")), Ok(()));
        for (text, problem) in [
            ("../x", "plain relative"),
            ("/etc/x", "plain relative"),
            ("a/ a/../../x", "plain relative"),
            ("a/ a//x", "plain relative"),
            ("./", "plain relative"),
            ("a\0b", "plain relative"),
            ("l>/etc l/x", "its parent"),
            ("f f/x", "its parent"),
            ("a/x a/", "its parent"),
            ("a/ a>/etc", "twice"),
            ("h=../x", "hard link"),
            ("l>/etc/passwd h=l", "hard link"),
            ("h=h", "hard link"),
            (&"x".repeat(4096), "longer"),
        ] {
            assert!(validate(&listing(text)).unwrap_err().contains(problem), "{text}");
        }
    }

    #[test]
    fn only_what_differs_is_replaced() {
        let between = |old, new| {
            let changes = changes(&listing(old), &listing(new));
            (changes.remove, changes.create)
        };
        assert_eq!(changes(&listing("a/ a/f g"), &listing("a/ a/f g")), Changes::default());
        assert_eq!(between("a/ a/f:1 a/g", "a/ a/f:2 a/g"), (vec![1], vec![1]));
        assert_eq!(between("a/ a/f b", "a>x b"), (vec![1, 0], vec![0]));
        assert_eq!(between("f:1 h=f", "f:2 h=f"), (vec![1, 0], vec![0, 1]));
    }

    #[test]
    fn links_resolve_inside_the_listing() {
        let entries = listing("d/ d/f d/up>../../d/./f abs>/d/f dir>d hard=d/f loop>loop out>/etc/passwd");
        for path in ["d/f", "./d/up", "abs", "dir/f", "hard"] {
            assert_eq!(find_file(&entries, path.as_bytes()), Some(1), "{path}");
        }
        for path in ["d", "loop", "out", "nosuch", ""] {
            assert_eq!(find_file(&entries, path.as_bytes()), None, "{path}");
        }
    }

    #[test]
    fn modes_are_gos() {
        assert_eq!(go_mode(0o41777), 0x8010_01ff);
        for mode in [0o104755, 0o42750, 0o20600, 0o60600, 0o10644, 0o120777] {
            let stat = Stat { mode: go_mode(mode), ..Stat::default() };
            assert_eq!(stat.kind().as_raw_mode() | stat.permissions(), mode);
        }
    }
}
