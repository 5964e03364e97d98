//! Unpacks a Debian package without dpkg. A package is an `ar` archive, with its files in the member `data.tar.*`.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::Path;

use super::PackageError;

pub(super) fn unpack(archive: &Path, into: &Path) -> Result<(), PackageError> {
    data(archive).and_then(|data| tar::Archive::new(data).unpack(into)).map_err(|error| {
        // tar's own message only names the file.
        PackageError::Unpack { archive: archive.to_owned(), reason: format!("{error} ({})", error.kind()) }
    })
}

fn data(archive: &Path) -> io::Result<Box<dyn Read>> {
    let mut file = BufReader::new(File::open(archive)?);
    file.read_exact(&mut [0; b"!<arch>\n".len()])?;
    loop {
        let mut header = [0; 60];
        file.read_exact(&mut header)?;
        let size =
            String::from_utf8_lossy(&header[48..58]).trim().parse::<u64>().map_err(io::Error::other)?;
        let name = String::from_utf8_lossy(&header[..16]);
        let Some(compression) = name.trim_end_matches([' ', '/']).strip_prefix("data.tar") else {
            io::copy(&mut file.by_ref().take(size.next_multiple_of(2)), &mut io::sink())?;
            continue;
        };
        let member = file.take(size);
        return Ok(match compression {
            "" => Box::new(member),
            ".xz" => Box::new(lzma_rust2::XzReader::new(member, true)),
            ".gz" => Box::new(flate2::read::MultiGzDecoder::new(member)),
            ".zst" => Box::new(zstd::stream::Decoder::new(member)?),
            other => return Err(io::Error::other(format!("the compression `{other}` is not supported"))),
        });
    }
}
