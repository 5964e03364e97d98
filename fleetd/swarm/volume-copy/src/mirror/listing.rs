//! The first stage of a pass: compares the source's listing with the index, deletes what is gone, and creates the
//! directories. A directory that has not changed costs no system call.

use std::collections::HashMap;
use std::collections::hash_map::Entry::{Occupied, Vacant};
use std::sync::Arc;

use rustix::fs::{FileType, Mode};
use rustix::io::Errno;

use super::{Directory, Entry, Location, Pass, State};
use crate::error::{Context as _, CopyError, Result};
use crate::metadata::{Kind, Stamp, status};
use crate::protocol::{Frame, Reader, Request, UNEXPECTED_FRAME, Version};
use crate::tree::{self, Budget};

/// The first name of each inode with several names, and whether its copy is current.
type FirstNames = HashMap<Stamp, (Location, bool)>;

impl Pass<'_> {
    pub(super) fn read_listing(&mut self) -> Result<()> {
        let mut reader = self.request(&Request::List);
        let mut budget = Budget::new();
        let mut first_names = FirstNames::new();
        let mut pending: Vec<Arc<[u8]>> = vec![Arc::default()];
        while let Some(path) = pending.pop() {
            let version = match reader.frame()? {
                Frame::Directory(version) => version,
                // The directory is emptied now, and deleted when its parent no longer lists it.
                Frame::Gone if !path.is_empty() => {
                    self.summary.unsettled += 1;
                    self.update_directory(&path, Directory::default(), &[], &mut first_names)?;
                    continue;
                }
                _ => return Err(UNEXPECTED_FRAME),
            };
            let (entries, linked) = read_entries(&mut reader, &mut budget)?;
            for entry in entries.iter().filter(|entry| entry.kind == Kind::Directory) {
                let child = tree::join(&path, &entry.name)?;
                budget.spend(child.len())?;
                pending.push(child.into());
            }
            let directory = Directory { version, is_current: false, entries };
            self.update_directory(&path, directory, &linked, &mut first_names)?;
        }
        Ok(())
    }

    /// Replaces a directory's record with its listing. If this fails, the directory has no record, so that the next
    /// pass trusts nothing in it.
    fn update_directory(
        &mut self,
        path: &Arc<[u8]>,
        mut listed: Directory,
        linked: &[usize],
        first_names: &mut FirstNames,
    ) -> Result<()> {
        let known = self.index.remove(path);
        let has_same_names = known.as_ref().is_some_and(|known| names(known).eq(names(&listed)));
        if !has_same_names {
            self.adjust_names(path, &listed.entries)?;
        }
        let known = known.unwrap_or_default();
        listed.is_current = has_same_names && known.is_current && is_unchanged(known.version, listed.version);
        carry_over(known.entries, &mut listed.entries);
        for position in linked {
            self.plan_link((Arc::clone(path), *position), &mut listed.entries[*position], first_names)?;
        }
        for (position, entry) in listed.entries.iter().enumerate() {
            listed.is_current &= entry.state == State::Current;
            self.digest_bytes += entry.digests.as_ref().map_or(0, |digests| digests.bytes());
            let is_further_name = linked.binary_search(&position).is_ok()
                && first_names[&entry.version.stamp].0 != (Arc::clone(path), position);
            let bytes = if is_further_name { 0 } else { entry.data_bytes };
            self.summary.entries += 1;
            self.summary.bytes = self.summary.bytes.saturating_add(bytes);
            if entry.state != State::Current {
                self.summary.changed_entries += 1;
                self.summary.changed_bytes = self.summary.changed_bytes.saturating_add(bytes);
            }
        }
        self.index.insert(Arc::clone(path), listed);
        Ok(())
    }

    /// Deletes the entries that are not listed, and creates the listed subdirectories.
    fn adjust_names(&mut self, path: &[u8], listed: &[Entry]) -> Result<()> {
        let directory = self.tree.directory(path).writing(path)?;
        for (name, mut file_type) in tree::names(&directory, path)? {
            if file_type == FileType::Unknown {
                file_type = FileType::from_raw_mode(status(&directory, &name).writing(path)?.stx_mode.into());
            }
            let position = listed.binary_search_by(|entry| (*entry.name).cmp(&name));
            let is_directory = file_type == FileType::Directory;
            if position.is_ok_and(|position| (listed[position].kind == Kind::Directory) == is_directory) {
                continue;
            }
            let child = tree::join(path, &name)?;
            self.forget_below(&child);
            self.tree.remove(&child, self.progress)?;
        }
        for entry in listed.iter().filter(|entry| entry.kind == Kind::Directory) {
            self.progress.check()?;
            match rustix::fs::mkdirat(&directory, &*entry.name, Mode::RWXU) {
                Err(Errno::EXIST) => {}
                other => other.writing(&tree::join(path, &entry.name)?)?,
            }
        }
        Ok(())
    }

    /// Removes the records of a directory and of all directories below it.
    fn forget_below(&mut self, path: &[u8]) {
        self.index.remove(path);
        // `0` is the character after `/`.
        let start: Arc<[u8]> = [path, b"/"].concat().into();
        let end: Arc<[u8]> = [path, b"0"].concat().into();
        self.index.extract_if(start..end, |_, _| true).for_each(drop);
    }

    /// Handles a name of an inode that has several. Only the first name is copied. The others are deleted now, so that
    /// the first can be updated in place, and are linked to it afterwards.
    fn plan_link(
        &mut self,
        location: Location,
        entry: &mut Entry,
        first_names: &mut FirstNames,
    ) -> Result<()> {
        let is_current = entry.state == State::Current;
        match first_names.entry(entry.version.stamp) {
            Vacant(vacant) => drop(vacant.insert((location, is_current))),
            Occupied(first) if is_current && first.get().1 => {}
            Occupied(first) => {
                entry.state = State::Unlinked;
                entry.digests = None;
                let path = tree::join(&location.0, &entry.name)?;
                self.tree
                    .parent(&path)
                    .and_then(|(parent, name)| tree::unlink(parent, name))
                    .writing(&path)?;
                self.links.push((first.get().0.clone(), location));
            }
        }
        Ok(())
    }
}

/// Reads the entries of one directory, and the positions of those whose inodes have several names.
fn read_entries(reader: &mut Reader<'_>, budget: &mut Budget) -> Result<(Vec<Entry>, Vec<usize>)> {
    let mut entries: Vec<Entry> = Vec::new();
    let mut linked = Vec::new();
    loop {
        let listed = match reader.frame()? {
            Frame::Entry(listed) => listed,
            Frame::End => break,
            _ => return Err(UNEXPECTED_FRAME),
        };
        if !tree::is_name(&listed.name) || entries.last().is_some_and(|last| *last.name >= *listed.name) {
            return Err(CopyError::Protocol("an invalid or repeated name"));
        }
        budget.spend(listed.name.len())?;
        let is_directory = listed.kind == Kind::Directory;
        if listed.is_linked && !is_directory {
            budget.spend(0)?;
            linked.push(entries.len());
        }
        entries.push(Entry {
            name: listed.name.into(),
            kind: listed.kind,
            version: listed.version,
            data_bytes: listed.data_bytes,
            state: if is_directory { State::Current } else { State::Wanted },
            digests: None,
        });
    }
    entries.shrink_to_fit();
    Ok((entries, linked))
}

/// Transfers what is known about the copies to the entries of a new listing.
fn carry_over(known: Vec<Entry>, listed: &mut [Entry]) {
    let mut known = known.into_iter().peekable();
    for entry in listed {
        while known.next_if(|old| old.name < entry.name).is_some() {}
        let Some(old) = known.next_if(|old| old.name == entry.name && old.kind == entry.kind) else {
            continue;
        };
        entry.digests = old.digests;
        if old.state == State::Current && is_unchanged(old.version, entry.version) {
            entry.state = State::Current;
        }
    }
}

fn is_unchanged(copied: Version, listed: Version) -> bool {
    copied.is_reliable && copied.stamp == listed.stamp
}

fn names(directory: &Directory) -> impl Iterator<Item = (&[u8], Kind)> {
    directory.entries.iter().map(|entry| (&*entry.name, entry.kind))
}
