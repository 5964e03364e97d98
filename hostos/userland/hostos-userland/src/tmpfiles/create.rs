//! Implements `systemd-tmpfiles --create`.

use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io::{Error, ErrorKind, Result, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _, chown, lchown, symlink};
use std::path::Path;

use etc_files::tmpfiles::Line;
use nix::sys::stat::{Mode, SFlag, makedev, mknod};

use super::node::{Node, Root};
use super::remove::remove_tree;

pub(super) fn create(root: &Root, line: &Line, path: &Path) -> Result<()> {
    let plus = line.modifiers.contains('+');
    let argument = line.argument.as_deref().unwrap_or_default();
    let factory = format!("/usr/share/factory{}", path.display());
    let source = Path::new(line.argument.as_ref().unwrap_or(&factory));
    let kind = match line.kind {
        'f' => SFlag::S_IFREG,
        'd' | 'D' => SFlag::S_IFDIR,
        'L' => SFlag::S_IFLNK,
        'p' => SFlag::S_IFIFO,
        'c' => SFlag::S_IFCHR,
        'b' => SFlag::S_IFBLK,
        'C' => return copy_line(root, line, source, path),
        'w' => {
            let Some(file) = root.follow(path, false)? else { return Ok(()) };
            File::options().write(true).append(plus).open(file.path())?.write_all(argument.as_bytes())?;
            return adjust(&file, line, false);
        }
        'e' | 'z' | 'Z' => {
            let Some((parent, name)) = root.parent(path, false)? else { return Ok(()) };
            return parent.child(name)?.map_or(Ok(()), |node| adjust_tree(&node, line));
        }
        _ => return Ok(()),
    };
    let (parent, name) = root.parent(path, true)?.ok_or(ErrorKind::NotFound)?;
    let at = parent.path().join(name);
    if let Some(old) = parent.child(name)? {
        let is_other = kind_of(&old) != kind;
        let is_wrong = is_other || line.kind == 'L' && fs::read_link(&at)? != source;
        if is_other && line.modifiers.contains('=') || is_wrong && plus && "Lpcb".contains(line.kind) {
            remove_tree(&parent, name)?;
        } else if is_other && line.kind == 'f' {
            return Err(Error::other("it exists and is not a regular file"));
        } else if is_other {
            // This happens for /opt and /srv, for example, which are symbolic links on this system.
            if line.kind != 'L' {
                eprintln!("{}: {} already exists as another kind of file", line.place, path.display());
            }
            return Ok(());
        }
    }
    let made = match line.kind {
        'd' | 'D' => fs::DirBuilder::new().mode(0o700).create(&at),
        'L' => symlink(source, &at),
        'c' | 'b' => {
            let numbers = argument.split_once(':').and_then(|(a, b)| a.parse().ok().zip(b.parse().ok()));
            let (major, minor) = numbers.ok_or(Error::other("a device is written as MAJOR:MINOR"))?;
            mknod(&at, kind, Mode::empty(), makedev(major, minor)).map_err(Error::from)
        }
        _ => mknod(&at, kind, Mode::S_IRUSR | Mode::S_IWUSR, 0).map_err(Error::from),
    };
    let is_new = match made {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => false,
        result => result.map(|()| true)?,
    };
    let node = parent.child(name)?.filter(|node| kind_of(node) == kind).ok_or(ErrorKind::NotFound)?;
    if line.kind == 'f' && (is_new || plus) {
        fs::write(node.path(), argument)?;
    }
    if is_new && line.kind != 'L' {
        fs::set_permissions(
            node.path(),
            Permissions::from_mode(if kind == SFlag::S_IFDIR { 0o755 } else { 0o644 }),
        )?;
    }
    adjust(&node, line, is_new)
}

fn kind_of(node: &Node) -> SFlag {
    SFlag::from_bits_truncate(node.metadata.mode()) & SFlag::S_IFMT
}

/// Applies a copy line: copies `source` to `path` if `path` is missing or is an empty directory.
fn copy_line(root: &Root, line: &Line, source: &Path, path: &Path) -> Result<()> {
    let Some(source) = root.follow(source, false)? else { return Ok(()) };
    let (parent, name) = root.parent(path, true)?.ok_or(ErrorKind::NotFound)?;
    let is_new = match parent.child(name)? {
        Some(old) => old.metadata.is_dir() && source.metadata.is_dir() && old.names()?.is_empty(),
        None => true,
    };
    if is_new {
        copy(&source, &parent, name, line)?;
    }
    parent.child(name)?.map_or(Ok(()), |node| adjust(&node, line, is_new))
}

fn copy(source: &Node, parent: &Node, name: &OsStr, line: &Line) -> Result<()> {
    let at = parent.path().join(name);
    if source.metadata.is_file() {
        let mut target = File::options();
        std::os::unix::fs::OpenOptionsExt::mode(&mut target, 0o600);
        std::io::copy(&mut File::open(source.path())?, &mut target.write(true).create_new(true).open(&at)?)?;
    } else if !source.metadata.is_dir() {
        mknod(&at, kind_of(source), Mode::empty(), source.metadata.rdev())?;
    } else if parent.child(name)?.is_none() {
        fs::DirBuilder::new().mode(0o700).create(&at)?;
    }
    let node =
        parent.child(name)?.filter(|node| kind_of(node) == kind_of(source)).ok_or(ErrorKind::NotFound)?;
    let owner =
        |of: &Node| (id(&line.user).or(Some(of.metadata.uid())), id(&line.group).or(Some(of.metadata.gid())));
    for name in source.names()? {
        match source.child(&name)? {
            Some(link) if link.metadata.is_symlink() => {
                symlink(fs::read_link(source.path().join(&name))?, node.path().join(&name))?;
                lchown(node.path().join(&name), owner(&link).0, owner(&link).1)?;
            }
            Some(child) => copy(&child, &node, &name, line)?,
            None => {}
        }
    }
    chown(node.path(), owner(source).0, owner(source).1)?;
    fs::set_permissions(node.path(), source.metadata.permissions())
}

fn adjust_tree(node: &Node, line: &Line) -> Result<()> {
    let mut result = adjust(node, line, false);
    for name in if line.kind == 'Z' { node.names()? } else { Vec::new() } {
        result = result.and(node.child(&name)?.map_or(Ok(()), |child| adjust_tree(&child, line)));
    }
    result
}

/// Sets the owner and the mode that the line names.
fn adjust(node: &Node, line: &Line, is_new: bool) -> Result<()> {
    let [sets_mode, sets_user, sets_group] = line.only_new.map(|only_new| is_new || !only_new);
    let user = if sets_user { id(&line.user) } else { None };
    let group = if sets_group { id(&line.group) } else { None };
    let mode = if sets_mode && !node.metadata.is_symlink() { line.mode } else { None };
    if user.or(group).or(mode).is_none() {
        return Ok(());
    }
    let links_are_safe =
        || fs::read("/proc/sys/fs/protected_hardlinks").is_ok_and(|value| value.starts_with(b"1"));
    if !node.metadata.is_dir() && node.metadata.nlink() > 1 && !links_are_safe() {
        return Err(Error::other("a file has several names, and fs.protected_hardlinks is off"));
    }
    if user.is_some_and(|id| id != node.metadata.uid()) || group.is_some_and(|id| id != node.metadata.gid()) {
        chown(node.path(), user, group)?;
    }
    let Some(mut mode) = mode else { return Ok(()) };
    if line.masked && !is_new {
        let lacking = [0o111, 0o222, 0o444].into_iter().filter(|kind| node.metadata.mode() & kind == 0);
        mode &= !lacking.sum::<u32>() & if node.metadata.is_dir() { 0o7777 } else { 0o777 };
    }
    fs::set_permissions(node.path(), Permissions::from_mode(mode))
}

fn id(number: &Option<String>) -> Option<u32> {
    number.as_ref()?.parse().ok()
}
