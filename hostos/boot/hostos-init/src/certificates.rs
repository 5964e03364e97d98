//! Writes `/etc/ssl/certs/ca-certificates.crt` for containers and third-party programs. The file holds the image's
//! public root CAs and the machine's own CAs. It is written at every boot, after the config is applied, and by
//! `update-ca-certificates`.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use hostos_trust::{WORKSTATION_CERTS, bundle, files_in};
use replace_file::Durability;

const PUBLIC_ROOTS: &str = "usr/share/ca-certificates/mozilla.crt";
const DIRECTORY: &str = "etc/ssl/certs";
const BUNDLE: &str = "etc/ssl/certs/ca-certificates.crt";

/// Where Debian's and Fedora's instructions put a CA.
const ANCHORS: [&str; 2] = ["usr/local/share/ca-certificates", "etc/pki/ca-trust/source/anchors"];

const USAGE: &str = "Usage: update-ca-certificates [--fresh]\n\n\
                     Writes /etc/ssl/certs/ca-certificates.crt from the public roots and the certificates in\n\
                     /etc/ssl/certs, /usr/local/share/ca-certificates and /etc/pki/ca-trust/source/anchors.";

/// Runs `update-ca-certificates`. The first argument is the program name.
pub fn update_ca_certificates(args: Vec<OsString>) -> ExitCode {
    match args.iter().skip(1).find(|word| *word != "-f" && *word != "--fresh") {
        Some(word) if word == "-h" || word == "--help" => println!("{USAGE}"),
        Some(word) => {
            eprintln!("update-ca-certificates: unknown argument {}\n{USAGE}", word.display());
            return ExitCode::from(2);
        }
        None => match update(Path::new("/"), &|warning| eprintln!("update-ca-certificates: {warning}")) {
            Ok(Some((added, removed))) => println!("{added} added, {removed} removed; done."),
            Ok(None) => {
                eprintln!("/{BUNDLE} is your own file and stays as it is; rename it to have it included")
            }
            Err(error) => {
                eprintln!("update-ca-certificates: cannot write /{BUNDLE}: {error}");
                return ExitCode::FAILURE;
            }
        },
    }
    ExitCode::SUCCESS
}

/// Updates the CA bundle, and returns how many certificates were added and removed. If the administrator supplied the
/// bundle, leaves it unchanged and returns `None`.
pub(crate) fn update(root: &Path, warn: &dyn Fn(String)) -> io::Result<Option<(usize, usize)>> {
    let directory = root.join(DIRECTORY);
    let path = root.join(BUNDLE);
    fs::create_dir_all(&directory)?;
    fs::create_dir_all(root.join(ANCHORS[0]))?;
    let lock = File::open(&directory)?;
    lock.lock()?;
    link_anchors(root, warn)?;
    // OpenSSL's default.
    let alias = root.join("etc/ssl/cert.pem");
    if alias.symlink_metadata().is_err() {
        symlink("certs/ca-certificates.crt", alias)?;
    }
    let old = if path.exists() { fs::read(&path)? } else { Vec::new() };
    let Some(appended) = bundle::appended(&old).or(old.is_empty().then_some(&[])) else { return Ok(None) };

    let sources = [DIRECTORY, "etc/pki/tls/certs", WORKSTATION_CERTS.trim_start_matches('/')];
    let files = sources.into_iter().flat_map(|source| files_in(&root.join(source)));
    let is_bundle = |file: &PathBuf| file.canonicalize().ok() == path.canonicalize().ok();
    let own =
        files.filter(|file| !is_bundle(file)).flat_map(|file| hostos_trust::read(&file).unwrap_or_default());
    let mut pem = fs::read_to_string(root.join(PUBLIC_ROOTS))?;
    pem.extend(own.map(|certificate| hostos_trust::to_pem(&certificate)).collect::<BTreeSet<_>>());
    let new = bundle::compose(&pem, appended);
    if new == old {
        return Ok(Some((0, 0)));
    }
    // The temporary file is outside the certificate directory, because every file in that directory is trusted.
    replace_file::replace_via(
        &directory.with_extension("new"),
        &path,
        0o644,
        Durability::OldOrNew,
        |file| {
            file.set_permissions(Permissions::from_mode(0o644))?;
            file.write_all(&new)
        },
    )?;
    Ok(Some(changes(&String::from_utf8_lossy(&old), &String::from_utf8_lossy(&new))))
}

fn changes(old: &str, new: &str) -> (usize, usize) {
    // Between the dashes, every fourth piece is the body of a certificate.
    let [old, new] = [old, new].map(|pem| pem.split("-----").skip(2).step_by(4).collect::<BTreeSet<_>>());
    (new.difference(&old).count(), old.difference(&new).count())
}

/// Links each trust anchor into the directory that our programs read, and removes the links of deleted anchors.
fn link_anchors(root: &Path, warn: &dyn Fn(String)) -> io::Result<()> {
    let directory = root.join(DIRECTORY);
    let anchors = ANCHORS.map(|anchors| root.join(anchors));
    let mut linked = BTreeSet::new();
    for link in files_in(&directory) {
        let Ok(target) = fs::read_link(&link) else { continue };
        if !target.exists() && anchors.iter().any(|anchors| target.starts_with(anchors)) {
            fs::remove_file(link)?;
        }
        linked.insert(target);
    }
    let entries = anchors.iter().flat_map(|anchors| files_in(anchors));
    for file in entries.flat_map(|entry| if entry.is_dir() { files_in(&entry) } else { vec![entry] }) {
        if file.starts_with(&anchors[0]) && file.extension().is_none_or(|extension| extension != "crt") {
            warn(format!("{} is skipped: its name does not end in .crt", file.display()));
        } else if hostos_trust::read(&file).unwrap_or_default().is_empty() {
            warn(format!("{} is skipped: it holds no certificate", file.display()));
        } else if !linked.contains(&file) {
            let mut link = directory.join(file.file_name().unwrap_or_default()).with_extension("pem");
            while link.symlink_metadata().is_ok() {
                link.set_extension("other.pem");
            }
            symlink(file, link)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bundle_follows_its_sources_and_keeps_what_is_the_administrators() {
        let root = tempfile::tempdir().unwrap();
        let at = |path: &str| root.path().join(path);
        let pem = |name: &str| hostos_trust::to_pem(&name.as_bytes().into());
        let put = |path: &str, text: String| {
            fs::create_dir_all(at(path).parent().unwrap()).unwrap();
            fs::write(at(path), text).unwrap();
        };
        let update = || update(root.path(), &|warning| panic!("{warning}")).unwrap();
        put(PUBLIC_ROOTS, pem("public"));
        put("etc/ssl/certs/corp.pem", pem("first"));
        put("usr/local/share/ca-certificates/corp.crt", pem("second"));
        assert_eq!([update(), update()], [Some((3, 0)), Some((0, 0))]);

        put(BUNDLE, fs::read_to_string(at(BUNDLE)).unwrap() + &pem("appended"));
        fs::remove_file(at("usr/local/share/ca-certificates/corp.crt")).unwrap();
        assert_eq!(update(), Some((0, 1)));
        let held = hostos_trust::read(&at("etc/ssl/cert.pem")).unwrap();
        assert_eq!(held, ["public", "first", "appended"].map(|name| name.as_bytes().into()));

        put(BUNDLE, pem("own"));
        assert_eq!((update(), fs::read_to_string(at(BUNDLE)).unwrap()), (None, pem("own")));
    }
}
