//! A cursor is the position of a record, as text that a log shipper can store.
//!
//! Records of one boot are ordered by file number and offset, which works even if the clock jumps. A cursor also holds
//! the boot ID and time, as a fallback when its file is gone. The file number alone is not enough then, because a
//! diskless machine numbers its files from 1 at every boot.

use std::fmt;
use std::str::FromStr;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Cursor {
    pub(crate) file: u64,
    pub(crate) offset: u64,
    pub(crate) boot: String,
    pub(crate) realtime: u64,
}

impl Cursor {
    /// Returns the position between this record and the next.
    pub(crate) fn behind(self) -> Self {
        Self { offset: self.offset.saturating_add(1), ..self }
    }

    /// Returns whether the record at `other` comes before this position.
    pub(super) fn has_passed(&self, other: &Self) -> bool {
        if self.boot == other.boot {
            (other.file, other.offset) < (self.file, self.offset)
        } else {
            other.file < self.file && other.realtime <= self.realtime
        }
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "s={:032x};i={:x};b={};t={:x}", self.file, self.offset, self.boot, self.realtime)
    }
}

impl FromStr for Cursor {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid = || format!("Failed to seek to cursor: `{text}` is not a cursor of this journal");
        let field = |name| text.split(';').find_map(|field| field.strip_prefix(name)).ok_or_else(invalid);
        let number = |name| u64::from_str_radix(field(name)?, 16).map_err(|_| invalid());
        Ok(Self {
            file: number("s=")?,
            offset: number("i=")?,
            boot: field("b=")?.into(),
            realtime: number("t=")?,
        })
    }
}
