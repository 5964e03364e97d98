//! Brings a directory tree up to date with another, on one machine or between two. All calls block.
//!
//! A [`Mirror`] owns the copy, and remembers what it has copied. The source remembers nothing: [`serve`] answers one
//! request at a time. Each *pass* has three stages:
//!
//! 1. The source lists the tree. The mirror deletes what is gone, and compares each entry's inode, size and ctime with
//!    those that it remembers. It checks that the changed files fit on its disk.
//! 2. The mirror requests the changed files. For a large file it sends the digests of the blocks that it has, and gets
//!    only the blocks that differ.
//! 3. The mirror creates the hard links, and requests the metadata of the directories that have changed.
//!
//! A pass tolerates a source that changes. After a pass during which the source did not change, the trees are equal in
//! contents, holes, hard links, owners, modes, mtimes, ACLs and extended attributes. Access times and the flags of
//! `chattr` are not copied. A mount point becomes an empty directory.
//!
//! A container controls the source, and so the names and symbolic links in the copy. Neither side follows a link, opens
//! a device or enters another mount; see `tree.rs`. The tests in `tests/it` let rsync compare the trees.

mod blocks;
mod error;
pub mod live;
mod metadata;
mod mirror;
mod progress;
mod protocol;
mod source;
mod tree;

pub use error::CopyError;
pub use mirror::{Mirror, Summary};
pub use progress::Progress;
pub use protocol::{LONGEST_REQUEST, Response};
pub use source::serve;
