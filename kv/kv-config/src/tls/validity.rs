//! Detects, for the health check, whether this member's certificates have expired or are not valid yet. The files are
//! read at each check, so a renewal shows at once.

use std::path::Path;

use super::{TlsFiles, certificates};
use crate::Config;

/// Checks the certificates that this member uses. If peers or clients would reject any of them, returns a message with
/// the first problem and its remedy.
pub fn certificate_problem(config: &Config) -> Option<String> {
    let clients = [&config.listen_client[..], &config.listen_client_http].concat();
    let sides = [(&config.client_tls, &clients), (&config.peer_tls, &config.listen_peer)];
    let is_tls = |url: &String| url.starts_with("https") || url.starts_with("unixs");
    sides.into_iter().filter(|(_, urls)| urls.iter().any(is_tls)).find_map(|(files, _)| problem(files))
}

fn problem(files: &TlsFiles) -> Option<String> {
    // A self-signed certificate is not checked by anyone.
    let own = if files.self_signed.is_none() { files.cert.as_ref() } else { None };
    let mut own = own.into_iter().chain(files.client.as_ref().map(|(cert, _)| cert));
    own.find_map(|path| invalid(path, 1)).or_else(|| invalid(files.ca.as_ref()?, usize::MAX))
}

/// Returns a description of the problem if none of the first `count` certificates in a file is valid now.
fn invalid(path: &Path, count: usize) -> Option<String> {
    let mut problem = None;
    for certificate in certificates(path).ok()?.iter().take(count) {
        let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
        let validity = parsed.validity();
        if validity.is_valid() {
            return None;
        }
        problem = Some(if validity.not_after < x509_parser::time::ASN1Time::now() {
            format!("expired on {}; replace the file, which needs no restart", validity.not_after)
        } else {
            format!("is not valid before {}; check this machine's clock", validity.not_before)
        });
    }
    Some(format!("the certificate `{}` {}", path.display(), problem?))
}
