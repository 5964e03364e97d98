//! Tests against a mirror that is served on loopback. Its contents are packed and signed with Debian's own tools.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;

use tempfile::TempDir;

use super::*;
use crate::package::{candidate, resolve, unpacked};

const TOOLS: [&str; 6] = ["curl", "dpkg-deb", "gpg", "gpg-agent", "gpgv", "xz"];
/// The shell functions `package ARCHIVE NAME VERSION COMPRESSION` and `publish ARCHIVE SUITE [FIELD]`.
const FUNCTIONS: &str = r#"
export GNUPGHOME=$PWD; umask 022; trap 'gpgconf --kill gpg-agent' EXIT
package() {
    mkdir -p $1 tree/DEBIAN; echo $3 >tree/version; ln -sf version tree/link; deb=$1/$2_$3.deb
    printf '%s\n' "Package: $2" "Version: $3" 'Architecture: all' 'Depends: base, linux-1 (>= 1)' >tree/DEBIAN/control
    dpkg-deb -Z$4 --build tree $deb
    cat tree/DEBIAN/control >>$1/list
    printf '%s\n' "Filename: ${deb#*/}" "Size: $(wc -c <$deb)" "SHA256: $(sha256sum $deb | cut -c-64)" '' >>$1/list
}
publish() (
    mkdir -p $1/dists/$2/{main,non-free-firmware}/{binary-amd64,source}; touch $1/sources; cd $1/dists/$2
    xz -0 <../../sources >main/source/Sources.xz; xz -0 </dev/null >non-free-firmware/source/Sources.xz
    xz -0 <../../list >main/binary-amd64/Packages.xz; xz -0 </dev/null >non-free-firmware/binary-amd64/Packages.xz
    printf '%s\n' "Codename: $2" "${3:-Origin: Debian}" SHA256: >Release
    for list in */*/*.xz; do echo " $(sha256sum $list | cut -c-64) $(wc -c <$list) $list"; done >>Release
    gpg -u unlisted -u archive --clearsign <Release >InRelease
)
"#;
const CONTENT: &str = "
for name in archive unlisted; do gpg --batch --passphrase '' --quick-generate-key $name ed25519; done
gpg --export archive >keys
package main linux-1 1.9-1 xz; package security linux-1 1.10-1 xz; package security linux-1 1.10-1~rc xz
package main linux 2 gzip; package security linux 1 zstd
publish main test; publish security test-security 'Valid-Until: Fri, 01 Jan 2100 00:00:00 UTC'";

struct Archive {
    dir: TempDir,
    mirrors: Mirrors,
}

impl Archive {
    fn serve() -> Option<Self> {
        if let Some(tool) = TOOLS.iter().find(|tool| Command::new(tool).arg("--version").output().is_err()) {
            must_run::skip(format!("there is no {tool}"));
            return None;
        }
        let dir = tempfile::tempdir().unwrap();
        shell(dir.path(), CONTENT);
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let [main, security] =
            ["main", "security"].map(|name| format!("http://{}/{name}", listener.local_addr().unwrap()));
        let root = dir.path().to_owned();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
                let response = match fs::read(root.join(&head[0].split(' ').nth(1).unwrap()[1..])) {
                    Ok(body) => [b"HTTP/1.0 200 OK\r\n\r\n".to_vec(), body].concat(),
                    Err(_) => b"HTTP/1.0 404 Not Found\r\n\r\n".to_vec(),
                };
                stream.write_all(&response).unwrap();
            }
        });
        let keys = fs::read(dir.path().join("keys")).unwrap();
        Some(Self { dir, mirrors: Mirrors { main, security, keys } })
    }

    fn cache(&self) -> PathBuf {
        self.dir.path().join("cache")
    }

    fn refresh_after(&self, change: &str, lists: Lists) -> Result<(), String> {
        shell(self.dir.path(), change);
        self.mirrors.refresh("test", "amd64", lists, &self.cache()).map_err(|error| error.to_string())
    }

    /// Fetches a package, and returns the version that a file in it states.
    fn fetched(&self, name: &str) -> Result<String, PackageError> {
        let dir = unpacked(&candidate(name, &self.cache())?, &self.cache(), &|_| {})?;
        Ok(fs::read_to_string(dir.join("link")).unwrap().trim().to_owned())
    }
}

fn shell(dir: &Path, script: &str) {
    let output =
        Command::new("bash").arg("-ec").arg([FUNCTIONS, script].concat()).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn the_newest_version_of_both_archives_is_taken_and_kept_for_an_outage() {
    let Some(archive) = Archive::serve() else { return };
    archive.refresh_after("", Lists::Current).unwrap();
    assert_eq!(resolve("linux", "linux-", &archive.cache()).unwrap().name, "linux-1");
    assert_eq!(["linux-1", "linux"].map(|name| archive.fetched(name).unwrap()), ["1.10-1", "2"]);
    assert!(matches!(archive.fetched("lin"), Err(PackageError::Unknown { .. })));

    archive
        .refresh_after("package security linux 3 zstd; publish security test-security", Lists::Current)
        .unwrap();
    assert_eq!(archive.fetched("linux").unwrap(), "3");

    assert!(archive.refresh_after("rm -r security", Lists::Current).unwrap_err().contains("404"));
    archive.refresh_after("", Lists::MayBeOld).unwrap();
    assert_eq!(archive.fetched("linux").unwrap(), "3");
    assert!(archive.refresh_after("rm -r cache", Lists::MayBeOld).unwrap_err().contains("404"));
}

#[test]
fn only_what_is_signed_and_current_is_accepted() {
    let Some(archive) = Archive::serve() else { return };
    archive.refresh_after("cp main/linux-1_1.9-1.deb main/linux_2.deb", Lists::Current).unwrap();
    assert!(archive.fetched("linux").unwrap_err().to_string().contains("does not have the digest"));
    for (change, expected) in [
        ("sed -i s/Debian/Other/ main/dists/test/InRelease", "no valid signature"),
        ("cd main/dists/test; gpg -u unlisted --clearsign <Release >InRelease", "no valid signature"),
        ("cp main/dists/test/{,In}Release", "is not signed"),
        ("cp security/dists/*/InRelease main/dists/test", "is for `test-security`"),
        ("publish main test 'Valid-Until: Sat, 01 Jan 2000 00:00:00 UTC'", "expired on Sat"),
        (
            "package main linux 9 xz; publish main test; echo >>main/dists/test/main/binary-amd64/Packages.xz",
            "the digest",
        ),
    ] {
        let error = archive.refresh_after(change, Lists::MayBeOld).unwrap_err();
        assert!(error.contains(expected), "{change}: {error}");
        assert_eq!(candidate("linux", &archive.cache()).unwrap().version, "2");
    }
}

#[test]
fn a_source_package_is_fetched_whole_in_its_exact_version() {
    let Some(archive) = Archive::serve() else { return };
    let add_sources = r#"
        mkdir main/pool
        for version in 1 2; do
            printf '%s\n' 'Package: linux' "Version: $version" Checksums-Sha256:
            for file in linux_$version.{tar.xz,dsc}; do
                echo $version >main/pool/$file; echo " $(sha256sum main/pool/$file | cut -c-64) 2 $file"
            done
            printf '%s\n' 'Directory: pool' ''
        done >main/sources
        publish main test; echo damaged >main/pool/linux_2.dsc"#;
    shell(archive.dir.path(), add_sources);
    archive.mirrors.refresh("test", source::ARCH, Lists::Current, &archive.cache()).unwrap();
    let file = archive.dir.path().join("source.tar");
    let download = |version: &str| {
        let wanted = Source { name: "linux".to_owned(), version: version.to_owned(), suite: None };
        source::download(&wanted, &archive.cache(), &file)
    };
    assert!(matches!(download("3"), Err(PackageError::Unknown { .. })));
    assert!(download("2").unwrap_err().to_string().contains("does not have the digest"));
    assert!(!file.exists());
    download("1").unwrap();
    let mut packed = tar::Archive::new(fs::File::open(&file).unwrap());
    let names = packed.entries().unwrap().map(|entry| entry.unwrap().path().unwrap().display().to_string());
    assert_eq!(Vec::from_iter(names), ["linux_1.dsc", "linux_1.tar.xz"]);
}
