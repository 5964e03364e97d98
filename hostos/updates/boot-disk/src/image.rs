//! Writes a boot disk as an image file that hypervisors and clouds can import.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use flate2::Compression;
use flate2::write::GzEncoder;
use replace_file::Durability;

use crate::medium::CLUSTER;
use crate::{DiskError, InstallOptions, Installation, MINIMUM_SIZE, Medium, MemoryDisk, Release};

/// The file format of an image.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    /// The disk's bytes, as a sparse file.
    #[default]
    Raw,
    /// QEMU's format, version 3.
    Qcow2,
}

/// The options for writing an image.
#[derive(Clone, Debug, Default)]
pub struct ImageOptions {
    /// The image's file format.
    pub format: Format,
    /// Whether to compress the file with gzip.
    pub gzip: bool,
    /// The disk's size in bytes, for a disk that should be larger than [`MINIMUM_SIZE`]. If the image is later copied
    /// to a larger disk, the machine uses all of that disk.
    pub size: Option<u64>,
    /// Extra kernel arguments, which apply to every release.
    pub kernel_arguments: Vec<String>,
    /// An Ignition config for the first boot. The config may hold secrets, so an image file that contains one is
    /// readable only by its owner.
    pub config: Option<Vec<u8>>,
}

/// Atomically writes a disk image that boots `release` to the file `path`.
pub fn write_image(release: &Release, path: &Path, options: &ImageOptions) -> Result<(), DiskError> {
    let ImageOptions { kernel_arguments, config, .. } = options.clone();
    let mode = if config.is_some() { 0o600 } else { 0o666 };
    let install = InstallOptions { kernel_arguments, config, format_state: false };
    let blank = MemoryDisk::new(options.size.unwrap_or(MINIMUM_SIZE));
    let disk = Installation::begin(blank, release, &install)?.finish()?.into_medium();
    let fill = |file: &mut File| match (options.format, options.gzip) {
        (Format::Raw, false) => disk.write_sparse(file),
        (format, false) => stream(disk, format, file),
        (format, true) => {
            let mut encoder = GzEncoder::new(file, Compression::default());
            stream(disk, format, &mut encoder)?;
            encoder.finish().map(drop)
        }
    };
    Ok(replace_file::replace_via(
        &replace_file::unique_temporary(path),
        path,
        mode,
        Durability::OldOrNew,
        fill,
    )?)
}

fn stream(disk: MemoryDisk, format: Format, out: &mut impl Write) -> io::Result<()> {
    match format {
        Format::Qcow2 => out.write_all(&disk.into_qcow2()?),
        Format::Raw => (0..disk.size()).step_by(CLUSTER).try_for_each(|offset| {
            out.write_all(&disk.read_at(CLUSTER.min((disk.size() - offset) as usize), offset)?)
        }),
    }
}

impl MemoryDisk {
    /// Writes the disk's bytes to an empty file, with holes where nothing was written.
    pub fn write_sparse(&self, file: &File) -> io::Result<()> {
        for (number, cluster) in &self.written {
            file.write_all_at(cluster, (number * CLUSTER) as u64)?;
        }
        file.set_len(self.size())
    }
}
