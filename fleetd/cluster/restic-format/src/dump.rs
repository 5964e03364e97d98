//! Stores a command's output as a snapshot.
//!
//! Such a snapshot has no directory `_data`, so no program can mistake it for a volume's files.

use std::collections::HashSet;

use time::OffsetDateTime;

use crate::catalog::{Content, Entry, Listing, Status};
use crate::chunks::{Chunks, Known};
use crate::index::{BlobKind, Index};
use crate::pack::{Packer, Payload};
use crate::snapshot::{DUMP_TOP, Summary};
use crate::tree::NodeKind;
use crate::{Id, Result, Snapshot, Writer};

/// The file of a dump's snapshot that has the command's output.
pub const DUMP_FILE: &str = "dump";
/// The file of a dump's snapshot that says how to load the dump.
pub const RECIPE_FILE: &str = "recipe.json";

impl Writer<'_> {
    /// Backs up a dump that began at `time`. `next` returns its next part, or `None` once it has ended well. If the dump
    /// is silent, `next` must return an empty part every few minutes.
    pub fn back_up_dump(
        &self,
        next: &mut dyn FnMut() -> Result<Option<Vec<u8>>>,
        recipe: Vec<u8>,
        time: OffsetDateTime,
    ) -> Result<Snapshot> {
        let lock = self.lock(false)?;
        let mut known = Known::new(Index::load(self.repository)?);
        let entry =
            |name: &str, status, content| Entry { status, content, ..Entry::new(name.as_bytes().into()) };
        let file = |name, (chunks, size)| {
            entry(name, Status::invented(NodeKind::File, 0o444, size, time), Content::Chunks(chunks))
        };
        let (tree, size) = Packer::run(self.repository, |packer| {
            let mut output =
                |id: Id, chunk: &[u8]| packer.add(BlobKind::Data, id, Payload::Plain(chunk.to_vec()));
            let mut chunks = Chunks::new(&lock, &mut known, &mut output);
            let dump = file(DUMP_FILE, chunks.save_stream(next)?);
            let mut recipe = Some(recipe);
            let recipe = file(RECIPE_FILE, chunks.save_stream(&mut || Ok(recipe.take()))?);
            let size = dump.status.size;
            let files = Content::Directory(Box::new(Listing { entries: vec![dump, recipe], tree: None }));
            let top = entry(DUMP_TOP, Status::invented(NodeKind::Dir, 0o700, 0, time), files);
            let mut root = Listing { entries: vec![top], tree: None };
            Ok((root.save(&lock, &known.index, &mut HashSet::new(), packer)?, size))
        })?;
        let summary = Summary {
            total_files_processed: 1,
            total_bytes_processed: size,
            total_bytes_allocated: size,
            source: String::new(),
        };
        Snapshot::write(&lock, DUMP_TOP, tree, time, Vec::new(), summary)
    }
}
