//! Packs and extracts tar archives relative to directory descriptors.

mod compression;
mod extract;
mod header;
mod pack;
mod reader;
mod size;
mod split;
mod writer;

pub(crate) use compression::peek;
pub use compression::{Compression, decompress};
pub use extract::{ExtractOptions, Extracted, extract, extract_strictly};
pub use header::{Entry, Kind};
pub use pack::{PackMode, check_depth, pack, pack_entry};
pub(crate) use pack::{Precision, pack_announcing};
pub use reader::{Content, NoWatch, Reader, Watch};
pub use size::{disk_usage, tree_size};
pub use split::{Recorder, assemble};
pub use writer::Writer;
