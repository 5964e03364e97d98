//! Writes sorted changes into the table.
//!
//! History and whole states arrive as long runs of new keys that fall between two existing keys. A cursor fills whole
//! pages with such a run, whereas single inserts would search the tree for each key and leave pages half empty.

use std::{iter::Peekable, ops::Bound};

use redb::{CursorError, Table};

/// The number of changes that are applied one by one before looking for another run of adjacent keys. For scattered
/// keys, single inserts are faster than a cursor.
const SINGLES: usize = 64;

type Bytes = &'static [u8];

/// Applies sorted changes to the table. A change without a value is a deletion.
pub(crate) fn merge<B: AsRef<[u8]>>(
    table: &mut Table<'_, Bytes, Bytes>,
    changes: impl Iterator<Item = (B, Option<B>)>,
) -> Result<(), redb::Error> {
    let mut changes = changes.peekable();
    while changes.peek().is_some() {
        insert_run(table, &mut changes)?;
        for (key, value) in changes.by_ref().take(SINGLES) {
            match value {
                Some(value) => table.insert(key.as_ref(), value.as_ref())?,
                None => table.remove(key.as_ref())?,
            };
        }
    }
    Ok(())
}

/// Inserts changes as long as they are new keys that are adjacent in the table.
fn insert_run<B: AsRef<[u8]>>(
    table: &mut Table<'_, Bytes, Bytes>,
    changes: &mut Peekable<impl Iterator<Item = (B, Option<B>)>>,
) -> Result<(), redb::Error> {
    let Some((first, Some(_))) = changes.peek() else { return Ok(()) };
    let mut cursor = table.lower_bound_mut(Bound::Included(first.as_ref()))?;
    while let Some((key, Some(value))) = changes.peek() {
        match cursor.insert_before(key.as_ref(), value.as_ref()) {
            Err(CursorError::UnorderedKey) => break,
            inserted => inserted?,
        }
        changes.next();
    }
    Ok(cursor.close()?)
}
