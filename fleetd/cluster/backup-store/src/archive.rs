//! The archive format of an uploaded backup, which `age -d | tar -xz` can also unpack. Readers skip unknown entries.

use std::io::{self, Read, Seek, SeekFrom, Write};

use anyhow::{Result, ensure};
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;

use crate::encryption::{self, PrivateKeys};

const SNAPSHOT: &str = "store.db";
const AUTHORITY: &str = "ca.pem";
const KUBERNETES: &str = "store.db.kubernetes";
/// The maximum number of decompressed bytes that are read from an archive. It is larger than the store's quota.
const MAX_SIZE: u64 = 20 << 30;

/// The keys without which the secrets in a snapshot cannot be read.
#[derive(Default)]
#[non_exhaustive]
pub struct Keys {
    /// The certificate of the cluster's CA and then its key, in PEM.
    pub authority: String,
    /// Kubernetes' settings and keys, as `rmachine cluster backup` writes them.
    pub kubernetes: Option<Vec<u8>>,
}

pub(crate) fn pack<W: Write>(
    mut snapshot: impl Read + Seek,
    keys: &Keys,
    recipient: &str,
    output: W,
) -> Result<W> {
    let mut archive =
        tar::Builder::new(GzEncoder::new(encryption::encrypt(recipient, output)?, Compression::fast()));
    let mut append = |name: &str, size: u64, content: &mut dyn Read| {
        let mut header = tar::Header::new_gnu();
        header.set_size(size);
        header.set_mode(0o600);
        archive.append_data(&mut header, name, content)
    };
    append(AUTHORITY, keys.authority.len() as u64, &mut keys.authority.as_bytes())?;
    if let Some(kubernetes) = &keys.kubernetes {
        append(KUBERNETES, kubernetes.len() as u64, &mut kubernetes.as_slice())?;
    }
    let size = snapshot.seek(SeekFrom::End(0))?;
    snapshot.rewind()?;
    append(SNAPSHOT, size, &mut snapshot)?;
    Ok(archive.into_inner()?.finish()?.finish()?)
}

/// Decrypts an archive, and returns the snapshot and its keys.
pub fn unpack(input: impl Read, private: &PrivateKeys) -> Result<(Vec<u8>, Keys)> {
    let mut plain = private.decrypt(input)?;
    let mut snapshot = Vec::new();
    let mut keys = Keys::default();
    for member in tar::Archive::new(GzDecoder::new(&mut plain).take(MAX_SIZE)).entries()? {
        let mut member = member?;
        let name = String::from_utf8_lossy(&member.path_bytes()).into_owned();
        match name.as_str() {
            SNAPSHOT => member.read_to_end(&mut snapshot)?,
            AUTHORITY => member.read_to_string(&mut keys.authority)?,
            KUBERNETES => member.read_to_end(keys.kubernetes.insert(Vec::new()))?,
            _ => continue,
        };
    }
    io::copy(&mut plain, &mut io::sink())?;
    ensure!(!snapshot.is_empty() && !keys.authority.is_empty(), "it lacks {SNAPSHOT} or {AUTHORITY}");
    Ok((snapshot, keys))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_right_key_opens_an_archive_and_only_a_whole_one() {
        let (text, recipient) = encryption::generate();
        let private = PrivateKeys::parse(&text).unwrap();
        let keys = Keys { authority: "ca".into(), kubernetes: Some(b"{}".into()) };
        let mut packed = pack(io::Cursor::new("data"), &keys, &recipient, Vec::new()).unwrap();
        let (snapshot, found) = unpack(packed.as_slice(), &private).unwrap();
        assert_eq!(snapshot, b"data");
        assert_eq!((found.authority, found.kubernetes), (keys.authority, keys.kubernetes));

        let other = PrivateKeys::parse(&encryption::generate().0).unwrap();
        assert!(unpack(packed.as_slice(), &other).is_err());
        assert!(unpack(&packed[..packed.len() - 1], &private).is_err());
        *packed.last_mut().unwrap() ^= 1;
        assert!(unpack(packed.as_slice(), &private).is_err());
        assert!(PrivateKeys::parse(&recipient).is_err() && PrivateKeys::parse("").is_err());
        assert!(encryption::check_recipient(&recipient[..recipient.len() - 1]).is_err());
    }
}
