//! `--xattrs`: extended attributes, in the pax records that GNU tar uses for them.

use std::io::{self, Read};
use std::path::Path;

use rustix::fs::{XattrFlags, lgetxattr, llistxattr, lsetxattr};
use rustix::io::Errno;
use unit_file::glob;

const PREFIX: &str = "SCHILY.xattr.";
/// The kernel's size limit for the value of an extended attribute, and for a file's list of attribute names.
const MAX_ATTRIBUTE_BYTES: usize = 64 * 1024;

type Attributes = Vec<(String, Vec<u8>)>;

/// The options that select the extended attributes to pack or unpack.
#[derive(Debug, clap::Args)]
pub(super) struct Selection {
    /// Pack all extended attributes, and unpack those named user.*
    #[arg(long, overrides_with = "no_xattrs")]
    xattrs: bool,
    /// Do not pack or unpack extended attributes (the default)
    #[arg(long)]
    no_xattrs: bool,
    /// Pack and unpack the attributes that match this pattern
    #[arg(long, value_name = "PATTERN")]
    xattrs_include: Vec<String>,
    /// Leave out the attributes that match this pattern
    #[arg(long, value_name = "PATTERN")]
    xattrs_exclude: Vec<String>,
}

impl Selection {
    /// Returns the pax records for a file.
    pub(super) fn records(&self, path: &Path) -> io::Result<Attributes> {
        if !self.is_on() {
            return Ok(Vec::new());
        }
        let mut buffer = vec![0_u8; MAX_ATTRIBUTE_BYTES];
        let length = match llistxattr(path, &mut buffer[..]) {
            Err(Errno::NOTSUP) => 0,
            length => length?,
        };
        let names = String::from_utf8_lossy(&buffer[..length]).into_owned();
        let record = |name: &str| -> io::Result<_> {
            let length = lgetxattr(path, name, &mut buffer[..])?;
            Ok((format!("{PREFIX}{name}"), buffer[..length].to_vec()))
        };
        names.split_terminator('\0').filter(|name| self.selects(name, "*")).map(record).collect()
    }

    /// Returns the attributes of an entry that are to be restored.
    pub(super) fn stored(&self, entry: &mut tar::Entry<'_, impl Read>) -> io::Result<Attributes> {
        let mut attributes = Vec::new();
        if self.is_on() {
            let path = entry.path()?.into_owned();
            for record in entry.pax_extensions()?.into_iter().flatten() {
                // The crate ends a record at a line break, and cannot find the next one.
                let Ok(record) = record else {
                    eprintln!(
                        "tar: {}: cannot restore attributes from one that contains a line break",
                        path.display()
                    );
                    break;
                };
                let name = record.key().ok().and_then(|key| key.strip_prefix(PREFIX));
                let name = name.filter(|name| self.selects(name, "user.*"));
                attributes.extend(name.map(|name| (name.to_owned(), record.value_bytes().to_vec())));
            }
        }
        Ok(attributes)
    }

    fn is_on(&self) -> bool {
        !self.no_xattrs && (self.xattrs || !self.xattrs_include.is_empty() || !self.xattrs_exclude.is_empty())
    }

    fn selects(&self, name: &str, default: &str) -> bool {
        let matches = |patterns: &[String]| patterns.iter().any(|pattern| glob::matches(pattern, name));
        (matches(&self.xattrs_include) || self.xattrs_include.is_empty() && glob::matches(default, name))
            && !matches(&self.xattrs_exclude)
    }
}

/// Sets a file's extended attributes. As in GNU tar, a failure is only a warning.
pub(super) fn restore(path: &Path, attributes: &[(String, Vec<u8>)]) {
    for (name, value) in attributes {
        if let Err(error) = lsetxattr(path, name.as_str(), value, XattrFlags::empty()) {
            eprintln!("tar: {}: cannot set the attribute {name}: {error}", path.display());
        }
    }
}
