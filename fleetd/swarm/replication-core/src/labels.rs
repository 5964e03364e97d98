//! Reads the two labels that ask for a replicated volume.

use std::collections::BTreeMap;

/// The label with the number of copies.
pub const COPIES: &str = "rmachine.copies";
/// The label with the size of the volume's filesystem.
pub const SIZE: &str = "rmachine.size";

const MIB: u64 = 1 << 20;
const MIN_SIZE: u64 = 32 * MIB;
const MAX_SIZE: u64 = 8 << 40;

/// Why a volume's labels are not valid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LabelError {
    #[error("{0:?} is not a valid value of the label {COPIES}: use 2, or 1 for a local volume")]
    Copies(String),
    #[error("the label {COPIES}=2 needs the label {SIZE}, such as {SIZE}=10G")]
    NoSize,
    #[error("{0:?} is not a valid value of the label {SIZE}: use a size from 32M to 8T, such as 10G")]
    Size(String),
    #[error("the label {SIZE} needs the label {COPIES}=2, because a local volume has no size limit")]
    NoCopies,
}

/// Returns whether the labels ask for more than one copy, validly or not.
pub fn asks_for_copies(labels: &BTreeMap<String, String>) -> bool {
    labels.get(COPIES).is_some_and(|copies| copies != "1")
}

/// Returns the size of a replicated volume in bytes, rounded up to whole mebibytes, or `None` for a local volume.
pub fn size(labels: &BTreeMap<String, String>) -> Result<Option<u64>, LabelError> {
    let text = match (labels.get(COPIES).map(String::as_str), labels.get(SIZE)) {
        (None | Some("1"), None) => return Ok(None),
        (None | Some("1"), Some(_)) => return Err(LabelError::NoCopies),
        (Some("2"), text) => text.ok_or(LabelError::NoSize)?,
        (Some(other), _) => return Err(LabelError::Copies(other.to_owned())),
    };
    // Docker reads 10g, 10GB and 10GiB all as powers of 1024, and Kubernetes writes 10Gi.
    let upper = text.to_ascii_uppercase();
    let short = upper.strip_suffix('B').unwrap_or(&upper);
    let short = short.strip_suffix('I').unwrap_or(short);
    let size = unit_file::parse_size(short).filter(|size| (MIN_SIZE..=MAX_SIZE).contains(size));
    Ok(Some(size.ok_or_else(|| LabelError::Size(text.clone()))?.next_multiple_of(MIB)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(copies: Option<&str>, size: Option<&str>) -> Result<Option<u64>, LabelError> {
        let labels = [(COPIES, copies), (SIZE, size)].into_iter();
        super::size(&labels.filter_map(|(key, value)| Some((key.to_owned(), value?.to_owned()))).collect())
    }

    #[test]
    fn sizes_are_read_as_docker_reads_them() {
        for text in ["10G", "10g", "10GB", "10GiB", "10Gi", "10240m", "10737418240"] {
            assert_eq!(read(Some("2"), Some(text)), Ok(Some(10 << 30)), "{text}");
        }
        assert_eq!(read(Some("2"), Some("32.5M")), Ok(Some(33 * MIB)));
        assert_eq!(read(Some("1"), None), Ok(None));
    }

    #[test]
    fn labels_that_would_have_no_effect_are_refused() {
        for text in ["", "10", "31M", "9T", "-1G", "ten"] {
            assert_eq!(read(Some("2"), Some(text)), Err(LabelError::Size(text.into())));
        }
        assert_eq!(read(Some("3"), Some("1G")), Err(LabelError::Copies("3".into())));
        assert_eq!(read(Some("2"), None), Err(LabelError::NoSize));
        assert_eq!(read(None, Some("1G")), Err(LabelError::NoCopies));
    }
}
