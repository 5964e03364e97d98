//! The CAs that were added to this workstation, and the registry certificates of its Docker client.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use super::Variables;

/// Where administrators add CAs: Debian and Alpine, Fedora, Arch, openSUSE.
const ANCHORS: [&str; 4] = [
    "usr/local/share/ca-certificates",
    "etc/pki/ca-trust/source/anchors",
    "etc/ca-certificates/trust-source/anchors",
    "etc/pki/trust/anchors",
];

/// The paths of the public root CAs that the supported distributions ship. These CAs are not passed on, because
/// machines have their own list.
const DISTRIBUTED: [&str; 4] = [
    "usr/share/ca-certificates/mozilla",
    "usr/share/pki/ca-trust-source/ca-bundle.trust.p11-kit",
    "usr/share/ca-certificates/trust-source/mozilla.trust.p11-kit",
    "usr/share/pki/trust/ca-certificates-mozilla.trust.p11-kit",
];

/// The environment variables that name CA bundles. The last variable holds a list of directories.
const VARIABLES: [&str; 5] =
    ["SSL_CERT_FILE", "CURL_CA_BUNDLE", "REQUESTS_CA_BUNDLE", "NODE_EXTRA_CA_CERTS", "SSL_CERT_DIR"];

/// The maximum total size of the CAs, and separately of `certs.d`, in bytes.
const LIMIT: usize = 64 * 1024;
/// The maximum depth that is searched below a directory of CAs.
const DEPTH: u32 = 3;

/// Returns the custom CAs of the system at `root`, in PEM format. Public CAs and the CAs that the distribution ships
/// are left out.
pub(super) fn authorities(root: &Path, variable: Variables<'_>, warnings: &mut Vec<String>) -> String {
    let named: Vec<String> = VARIABLES.into_iter().filter_map(variable).collect();
    let places = ANCHORS.iter().map(|it| root.join(it)).chain(named.iter().flat_map(std::env::split_paths));
    let mut files: Vec<PathBuf> = places.flat_map(|place| files_below(&place, DEPTH)).collect();
    if files.is_empty() {
        return String::new();
    }
    let distributed: Vec<PathBuf> =
        DISTRIBUTED.iter().flat_map(|it| files_below(&root.join(it), 1)).collect();
    let mut seen_files: BTreeSet<PathBuf> = distributed.iter().cloned().collect();
    files.retain(|path| seen_files.insert(path.clone()));
    let distributed = distributed.iter().flat_map(|path| hostos_trust::read(path).unwrap_or_default());
    let mut seen: BTreeSet<Vec<u8>> = distributed.map(|it| it.to_vec()).collect();
    let mut bundle = String::new();
    for path in files {
        // A directory such as /etc/ssl/certs may hold files that only root can read.
        for certificate in hostos_trust::read(&path).unwrap_or_default() {
            if !seen.insert(certificate.to_vec()) || hostos_trust::is_public(&certificate) {
                continue;
            }
            let pem = hostos_trust::to_pem(&certificate);
            if bundle.len() + pem.len() > LIMIT {
                warnings.push(format!(
                    "only 64 KiB of CA certificates are passed to the machine; they end within {}",
                    path.display()
                ));
                return bundle;
            }
            bundle.push_str(&pem);
        }
    }
    bundle
}

/// Returns the real paths of the files at or below `path`.
fn files_below(path: &Path, depth: u32) -> Vec<PathBuf> {
    if !path.is_dir() {
        return fs::canonicalize(path).into_iter().collect();
    }
    let entries = if depth == 0 { Vec::new() } else { hostos_trust::files_in(path) };
    entries.iter().flat_map(|entry| files_below(entry, depth - 1)).collect()
}

/// Returns the contents of the certificate and key files in a `certs.d` directory, keyed by registry and then by file
/// name.
pub(super) fn of_registries(
    directory: &Path,
    warnings: &mut Vec<String>,
) -> BTreeMap<String, BTreeMap<String, String>> {
    let mut all = BTreeMap::<_, BTreeMap<_, _>>::new();
    let mut room = LIMIT;
    for (registry, path) in entries(directory) {
        for (name, path) in entries(&path) {
            let contents = match name.rsplit_once('.') {
                Some((_, "crt" | "cert")) => certificates(&path),
                Some((_, "key")) => key(&path),
                _ => continue,
            };
            let left_out = |why| format!("{} is not passed to the machine: {why}", path.display());
            match contents {
                Ok(text) if text.len() <= room => {
                    room -= text.len();
                    all.entry(registry.clone()).or_default().insert(name, text);
                }
                Ok(_) => warnings.push(left_out("certs.d holds more than 64 KiB".to_owned())),
                Err(error) => warnings.push(left_out(error.to_string())),
            }
        }
    }
    all
}

fn entries(directory: &Path) -> BTreeMap<String, PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter_map(|entry| Some((entry.file_name().into_string().ok()?, entry.path()))).collect()
}

fn certificates(path: &Path) -> std::io::Result<String> {
    let mut found = hostos_trust::read(path)?;
    if found.is_empty() {
        return Err(std::io::Error::other("it holds no certificate"));
    }
    // Some users put a whole CA bundle here, so leave out the public CAs.
    found.retain(|certificate| !hostos_trust::is_public(certificate));
    Ok(found.iter().map(hostos_trust::to_pem).collect())
}

fn key(path: &Path) -> std::io::Result<String> {
    let metadata = fs::metadata(path)?;
    if !metadata.is_file() || metadata.len() > LIMIT as u64 {
        return Err(std::io::Error::other("it is not a regular file of at most 64 KiB"));
    }
    text_input::read(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn certificate() -> String {
        machine_pki::authority("corp", time::OffsetDateTime::now_utc()).unwrap().cert
    }

    fn write(root: &Path, name: &str, text: &str) {
        fs::create_dir_all(root.join(name).parent().unwrap()).unwrap();
        fs::write(root.join(name), text).unwrap();
    }

    #[test]
    fn added_cas_are_passed_once_and_the_distributions_are_not() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        let mut warnings = Vec::new();
        let [debian, fedora, named, distributed] = [(); 4].map(|()| certificate());
        write(root, "usr/local/share/ca-certificates/corp/root.crt", &debian);
        write(root, "etc/pki/ca-trust/source/anchors/root.cer", &fedora);
        write(root, "usr/share/ca-certificates/mozilla/Old_Root.crt", &distributed);
        write(root, "bundle.pem", &format!("{distributed}{debian}{named}"));
        let variable =
            |name: &str| (name == "SSL_CERT_FILE").then(|| format!("{}/bundle.pem", root.display()));
        assert_eq!(authorities(root, &variable, &mut warnings), format!("{debian}{fedora}{named}"));
        assert!(warnings.is_empty());

        write(root, "bundle.pem", &(0..150).map(|_| certificate()).collect::<String>());
        let bundle = authorities(root, &variable, &mut warnings);
        assert!(bundle.starts_with(&debian) && bundle.len() <= LIMIT);
        assert!(warnings[0].ends_with("bundle.pem"), "{warnings:?}");
    }

    #[test]
    fn only_certificates_and_keys_of_certs_d_are_passed() {
        let dir = tempfile::tempdir().unwrap();
        let ca = certificate();
        let mut warnings = Vec::new();
        write(dir.path(), "r.test:5000/ca.crt", &format!("\u{feff}{}", ca.replace('\n', "\r\n")));
        for name in ["r.test:5000/client.key", "r.test:5000/notes.txt", "other/bad.crt", "stray.key"] {
            write(dir.path(), name, "text");
        }
        let files = BTreeMap::from([("ca.crt".to_owned(), ca), ("client.key".to_owned(), "text".to_owned())]);
        assert_eq!(
            of_registries(dir.path(), &mut warnings),
            BTreeMap::from([("r.test:5000".to_owned(), files)])
        );
        assert!(warnings.len() == 1 && warnings[0].contains("bad.crt"), "{warnings:?}");
    }
}
