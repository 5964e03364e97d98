//! Reads certificate files in the forms that administrators distribute: PEM in any text encoding, or a single
//! certificate in DER.

use std::path::Path;
use std::{fs, io};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;

const MAX_FILE: u64 = 4 << 20;
const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const END: &str = "-----END CERTIFICATE-----";

/// The certificates in a regular file of at most 4 MiB.
pub fn read(path: &Path) -> io::Result<Vec<CertificateDer<'static>>> {
    Ok(certificates(&contents(path)?))
}

pub(crate) fn contents(path: &Path) -> io::Result<Vec<u8>> {
    let metadata = fs::metadata(path)?;
    if !metadata.is_file() || metadata.len() > MAX_FILE {
        return Err(io::Error::other("it is not a regular file of at most 4 MiB"));
    }
    fs::read(path)
}

/// The certificates in the contents of a file. Keys, comments and damaged entries are skipped.
#[must_use]
pub fn certificates(bytes: &[u8]) -> Vec<CertificateDer<'static>> {
    let whole = CertificateDer::from(bytes);
    if RootCertStore::empty().add(whole.clone()).is_ok() {
        return vec![whole.into_owned()];
    }
    let text = text_input::decode(bytes).unwrap_or_else(|_| String::from_utf8_lossy(bytes));
    let decode = |entry: &str| {
        let body: String = entry.split_once(END)?.0.split_ascii_whitespace().collect();
        STANDARD.decode(body).ok().map(CertificateDer::from)
    };
    text.split(BEGIN).skip(1).filter_map(decode).collect()
}

/// Encodes a certificate as PEM.
#[must_use]
pub fn to_pem(certificate: &CertificateDer<'_>) -> String {
    let lines: Vec<String> = certificate.chunks(48).map(|chunk| STANDARD.encode(chunk)).collect();
    format!("{BEGIN}\n{}\n{END}\n", lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exports_of_windows_and_damaged_bundles_are_read() {
        let pem = crate::tests::certificate();
        let expected = certificates(pem.as_bytes());
        assert_eq!(to_pem(&expected[0]), pem);
        let windows = format!("\u{feff}{}", pem.replace('\n', "\r\n"));
        let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let damaged = [b"# caf\xe9\n", format!("{BEGIN}\n!\n{END}\n{BEGIN}\nAA\n{pem}").as_bytes()].concat();
        for bytes in [windows.as_bytes(), &utf16, &damaged, &expected[0]] {
            assert_eq!(certificates(bytes), expected);
        }
    }
}
