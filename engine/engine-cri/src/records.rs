//! Stores each sandbox and container in its own file, to which length-prefixed [`Entry`] messages are appended.
//!
//! A record is created first and removed last, so anything that a killed engine leaves behind can be found. Nothing is
//! synced while a container starts, because a power cut ends the pod anyway and kubelet recreates what is missing. An
//! exit is synced, so that a completed Job does not run again.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};

use prost::Message;

use crate::proto::Entry;
use crate::{Cri, Result, file_error};

impl Cri {
    pub(crate) fn create_record(&self, id: &str, first: &Entry) -> Result<()> {
        let directory = self.daemon.pod_records();
        let path = directory.join(id);
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&directory)
            .and_then(|()| File::options().write(true).create_new(true).mode(0o600).open(&path))
            .and_then(|mut file| file.write_all(&first.encode_length_delimited_to_vec()))
            .map_err(|error| file_error("write", &path, &error))
    }

    /// Appends an entry to a record. A failure is only logged, because pods must still stop and report their exits on a
    /// full disk.
    pub(crate) fn append_to_record(&self, id: &str, entry: &Entry) {
        let append = || -> io::Result<()> {
            let mut file = File::options().append(true).open(self.daemon.pod_records().join(id))?;
            let length = file.metadata()?.len();
            // Undo a failed write, because a partial entry would make all later entries unreadable.
            file.write_all(&entry.encode_length_delimited_to_vec())
                .inspect_err(|_| drop(file.set_len(length)))?;
            if entry.ending.is_some() {
                tokio::task::spawn_blocking(move || file.sync_all());
            }
            Ok(())
        };
        if let Err(error) = append() {
            tracing::warn!(id, %error, "could not update the record of a pod");
        }
    }

    pub(crate) fn remove_record(&self, id: &str) -> Result<()> {
        let path = self.daemon.pod_records().join(id);
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(file_error("remove", &path, &error)),
            _ => Ok(()),
        }
    }

    /// Reads all records with their IDs. Each record is merged into one entry that has the latest value of every field.
    pub(crate) fn read_records(&self) -> Vec<(String, Entry)> {
        let mut records = Vec::new();
        for file in fs::read_dir(self.daemon.pod_records()).into_iter().flatten().flatten() {
            let id = file.file_name().to_string_lossy().into_owned();
            match fs::read(file.path()) {
                Ok(bytes) => records.push((id, fold(&bytes))),
                Err(error) => tracing::error!(id, %error, "could not read the record of a pod"),
            }
        }
        records
    }
}

/// Merges the entries of a record, stopping at the first damaged entry.
fn fold(mut bytes: &[u8]) -> Entry {
    let mut record = Entry::decode_length_delimited(&mut bytes).unwrap_or_default();
    while let Ok(entry) = Entry::decode_length_delimited(&mut bytes) {
        record.started_at = record.started_at.max(entry.started_at);
        record.ending = entry.ending.or(record.ending);
        record.resources = entry.resources.or(record.resources);
        record.addresses.extend(entry.addresses);
    }
    record
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::{Creation, Ending, LinuxContainerResources};

    #[test]
    fn a_record_that_is_cut_off_anywhere_keeps_its_whole_entries() {
        let limit = |cpu_quota| Some(LinuxContainerResources { cpu_quota, ..Default::default() });
        let ending = Some(Ending { exit_code: 3, ..Ending::default() });
        let entries = [
            Entry { created_at: 1, container: Some(Creation::default()), ..Entry::default() },
            Entry { started_at: 2, resources: limit(5), ..Entry::default() },
            Entry { resources: limit(0), ..Entry::default() },
            Entry { ending: ending.clone(), ..Entry::default() },
        ];
        let bytes = entries.each_ref().map(Entry::encode_length_delimited_to_vec).concat();
        let whole = Entry { started_at: 2, resources: limit(0), ending, ..entries[0].clone() };
        assert_eq!(fold(&bytes), whole);
        assert_eq!(fold(&[bytes.as_slice(), &[0; 9]].concat()), whole, "zeros after a power cut");
        assert_eq!(fold(&bytes[..bytes.len() - 1]), Entry { ending: None, ..whole });
        assert_eq!(fold(&bytes[..2]), Entry::default());
    }
}
