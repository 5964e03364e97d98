//! Downloads and verifies the files of a release.

use std::io;
use std::path::Path;
use std::time::Duration;

use hostos_api::manifest::{FORMAT, MANIFEST_FILE, Manifest, ReleaseFile, SIGNATURE_FILE};
use net_tls::ServerCheck;
use reqwest::header::{CONTENT_RANGE, RANGE};
use reqwest::{Client, Response, StatusCode};
use sha2::{Digest, Sha256};
use tokio::fs::{self, OpenOptions};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::{PublicKey, ReleaseError, file_url};

/// A callback that gets the bytes received and the bytes expected.
pub type Progress<'a> = &'a dyn Fn(u64, u64);

const CONNECT_LIMIT: Duration = Duration::from_secs(20);
/// How long a server may send nothing before the connection counts as lost.
const STALL_LIMIT: Duration = Duration::from_secs(30);
/// How many times in a row a download may be resumed without making progress.
const TRIES: u32 = 5;
/// The size limit of manifests and indexes. A manifest has about a kilobyte, and an index has 250 bytes per release.
const MANIFEST_LIMIT: usize = 512 << 10;

/// Fetches the release at `url` into `dir`, resuming any earlier download, and returns the manifest. As in
/// [`file_url`], `url` names the image's directory or manifest.
///
/// # Errors
/// Fails if the release is unavailable, signed by another key, or damaged. The manifest is written last, so `dir` never
/// looks complete after a failure.
pub async fn fetch(
    url: &str,
    key: &PublicKey,
    dir: &Path,
    progress: Progress<'_>,
) -> Result<Manifest, ReleaseError> {
    fetch_if(url, key, dir, progress, &|_| true).await
}

/// Like [`fetch`], but writes nothing unless `is_wanted` accepts the verified manifest. The manifest is returned either
/// way.
pub async fn fetch_if(
    url: &str,
    key: &PublicKey,
    dir: &Path,
    progress: Progress<'_>,
    is_wanted: &dyn Fn(&Manifest) -> bool,
) -> Result<Manifest, ReleaseError> {
    let base = url.trim_end_matches('/');
    let client = client()?;
    let bytes = fetch_small(&client, &file_url(url, MANIFEST_FILE)).await?;
    let signature = fetch_small(&client, &file_url(url, SIGNATURE_FILE)).await?;
    let not_a_release = |reason: String| ReleaseError::NotARelease { url: base.to_owned(), reason };
    if !key.signed(&bytes, &String::from_utf8_lossy(&signature)) {
        // The response may be a proxy's web page, for which a signature error would be misleading.
        let looks_like_one = serde_json::from_slice::<serde_json::Value>(&bytes).is_ok();
        return Err(if looks_like_one {
            ReleaseError::Signature(base.to_owned())
        } else {
            not_a_release("its manifest is not JSON".into())
        });
    }
    let manifest: Manifest =
        serde_json::from_slice(&bytes).map_err(|error| not_a_release(error.to_string()))?;
    if manifest.format != FORMAT {
        return Err(not_a_release(format!("it has format {}, this program reads {FORMAT}", manifest.format)));
    }
    if !is_wanted(&manifest) {
        return Ok(manifest);
    }
    let total = manifest.files.values().map(|file| file.size).sum();
    let mut done = 0;
    for (name, file) in &manifest.files {
        if name.is_empty() || name.starts_with('.') || name.contains('/') {
            return Err(not_a_release(format!("it lists the file name `{name}`")));
        }
        let report = |bytes: u64| progress(done + bytes, total);
        fetch_file(&client, &file_url(url, name), file, &dir.join(name), &report).await?;
        done += file.size;
    }
    write(&dir.join(SIGNATURE_FILE), &signature).await?;
    write(&dir.join(MANIFEST_FILE), &bytes).await?;
    Ok(manifest)
}

fn client() -> Result<Client, ReleaseError> {
    let mut roots = rustls::RootCertStore { roots: webpki_roots::TLS_SERVER_ROOTS.to_vec() };
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    client_builder(roots).build().map_err(ReleaseError::Setup)
}

/// Returns a builder for an HTTP client that trusts `roots`, has connect and read timeouts, and works in a statically
/// linked program.
pub fn client_builder(roots: rustls::RootCertStore) -> reqwest::ClientBuilder {
    internet_client::builder(net_tls::client(ServerCheck::Roots(roots.into())).with_no_client_auth())
        .user_agent(concat!("rmachine/", env!("CARGO_PKG_VERSION")))
        .connect_timeout(CONNECT_LIMIT)
        .read_timeout(STALL_LIMIT)
}

/// Fetches a manifest, an index or a signature into memory.
pub async fn fetch_small(client: &Client, url: &str) -> Result<Vec<u8>, ReleaseError> {
    let mut response = request(client, url, 0).await?;
    let mut bytes = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(|source| unreachable(url, source))? {
        bytes.extend_from_slice(&chunk);
        if bytes.len() > MANIFEST_LIMIT {
            let reason = "its manifest is too long".to_owned();
            return Err(ReleaseError::NotARelease { url: url.to_owned(), reason });
        }
    }
    Ok(bytes)
}

async fn request(client: &Client, url: &str, from: u64) -> Result<Response, ReleaseError> {
    let mut request = client.get(url);
    if from > 0 {
        request = request.header(RANGE, format!("bytes={from}-"));
    }
    let response = request.send().await.map_err(|source| unreachable(url, source))?;
    match response.status() {
        status if status.is_success() => Ok(response),
        status => Err(ReleaseError::Refused { url: url.to_owned(), status: status.as_u16() }),
    }
}

fn unreachable(url: &str, source: reqwest::Error) -> ReleaseError {
    ReleaseError::Unreachable { url: url.to_owned(), source: source.without_url() }
}

/// Fetches one file, resuming an earlier download. If the resumed file fails verification, for example because its
/// first part came from another release, downloads the whole file again.
pub async fn fetch_file(
    client: &Client,
    url: &str,
    file: &ReleaseFile,
    path: &Path,
    report: &dyn Fn(u64),
) -> Result<(), ReleaseError> {
    let had_some = fs::metadata(path).await.is_ok_and(|metadata| metadata.len() > 0);
    match whole(client, url, file, path, report).await {
        Err(ReleaseError::Damaged(_)) if had_some => whole(client, url, file, path, report).await,
        other => other,
    }
}

/// Completes and verifies one file. A damaged file is removed, since the next attempt could not resume it.
async fn whole(
    client: &Client,
    url: &str,
    file: &ReleaseFile,
    path: &Path,
    report: &dyn Fn(u64),
) -> Result<(), ReleaseError> {
    let mut furthest = 0;
    let mut failures = 0;
    loop {
        let appended = append(client, url, file, path, report).await;
        let there = fs::metadata(path).await.map_or(0, |metadata| metadata.len());
        if there > furthest {
            furthest = there;
            failures = 0;
        }
        match appended {
            Ok(there) if there >= file.size || failures == TRIES => break,
            Err(error) if failures == TRIES || !is_transient(&error) => return Err(error),
            Ok(_) | Err(_) => tokio::time::sleep(Duration::from_millis(200 << failures)).await,
        }
        failures += 1;
    }
    if digest(path).await.map_err(|source| cannot_write(path, source))? == file.sha256 {
        return Ok(());
    }
    fs::remove_file(path).await.map_err(|source| cannot_write(path, source))?;
    Err(ReleaseError::Damaged(url.to_owned()))
}

fn is_transient(error: &ReleaseError) -> bool {
    matches!(error, ReleaseError::Unreachable { .. } | ReleaseError::Refused { status: 502..=504, .. })
}

/// Appends the missing bytes, and returns the file's new size. The file is still incomplete if the server ended its
/// response early.
async fn append(
    client: &Client,
    url: &str,
    file: &ReleaseFile,
    path: &Path,
    report: &dyn Fn(u64),
) -> Result<u64, ReleaseError> {
    let failed = |source| cannot_write(path, source);
    let mut there = fs::metadata(path).await.map_or(0, |metadata| metadata.len());
    if there == file.size {
        return Ok(there);
    }
    if there > file.size {
        there = 0;
    }
    let mut response = request(client, url, there).await?;
    // A server that knows no ranges sends the whole file again.
    let resumed = response.status() == StatusCode::PARTIAL_CONTENT
        && response.headers().get(CONTENT_RANGE).and_then(|range| range.to_str().ok()).is_some_and(|range| {
            range.strip_prefix("bytes ").and_then(|range| range.split('-').next()) == Some(&there.to_string())
        });
    if !resumed {
        there = 0;
    }
    let mut options = OpenOptions::new();
    let mut out = options
        .create(true)
        .write(true)
        .truncate(!resumed)
        .append(resumed)
        .open(path)
        .await
        .map_err(failed)?;
    while let Some(chunk) = response.chunk().await.map_err(|source| unreachable(url, source))? {
        there += chunk.len() as u64;
        if there > file.size {
            break;
        }
        out.write_all(&chunk).await.map_err(failed)?;
        // If the next read fails, the size of the file decides where to resume.
        out.flush().await.map_err(failed)?;
        report(there);
    }
    Ok(there)
}

async fn digest(path: &Path) -> io::Result<String> {
    let mut file = fs::File::open(path).await?;
    let mut digest = Sha256::new();
    let mut buffer = vec![0; 1 << 18];
    loop {
        match file.read(&mut buffer).await? {
            0 => return Ok(hex::encode(digest.finalize())),
            count => digest.update(&buffer[..count]),
        }
    }
}

async fn write(path: &Path, bytes: &[u8]) -> Result<(), ReleaseError> {
    fs::write(path, bytes).await.map_err(|source| cannot_write(path, source))
}

fn cannot_write(path: &Path, source: io::Error) -> ReleaseError {
    ReleaseError::Write { path: path.to_owned(), source }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;
    use std::sync::{Arc, Mutex};

    use base64::Engine as _;
    use hostos_api::manifest::Flavor;

    use super::*;
    use crate::key::tests::pair;

    const KERNEL: &[u8] = &[7; 300_000];

    /// A web server for tests. It interrupts a response if the response exceeds a size limit, and it records the
    /// requested ranges.
    struct Server {
        url: String,
        ranges: Arc<Mutex<Vec<String>>>,
    }

    fn serve(files: BTreeMap<String, Vec<u8>>) -> Server {
        serve_at_most(200_000, files)
    }

    /// Starts a test server that breaks each connection after `max_bytes` bytes.
    fn serve_at_most(max_bytes: usize, files: BTreeMap<String, Vec<u8>>) -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let url = format!("http://{}/1.2.3/", listener.local_addr().expect("an address"));
        let ranges = Arc::new(Mutex::new(Vec::new()));
        let seen = Arc::clone(&ranges);
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let mut stream = stream.expect("a connection");
                let mut lines =
                    BufReader::new(stream.try_clone().expect("a copy")).lines().map_while(Result::ok);
                let path = lines.next().unwrap_or_default().split(' ').nth(1).unwrap_or_default().to_owned();
                let range = lines
                    .take_while(|line| !line.is_empty())
                    .find_map(|line| line.to_lowercase().strip_prefix("range: ").map(str::to_owned));
                if let Some(name) = path.strip_prefix("/v1.2.3/vm-") {
                    let head =
                        format!("HTTP/1.1 302 Found\r\nlocation: /1.2.3/{name}\r\nconnection: close\r\n\r\n");
                    let _ = stream.write_all(head.as_bytes());
                    continue;
                }
                let Some(body) = path.strip_prefix("/1.2.3/").and_then(|name| files.get(name)) else {
                    let _ = stream.write_all(
                        b"HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\nconnection: close\r\n\r\n",
                    );
                    continue;
                };
                let from = range
                    .as_deref()
                    .and_then(|range| range.strip_prefix("bytes=")?.strip_suffix('-')?.parse::<usize>().ok());
                let status = from.map_or("200 OK\r\n".to_owned(), |from| {
                    let last = body.len() - 1;
                    format!("206 Partial Content\r\ncontent-range: bytes {from}-{last}/{}\r\n", body.len())
                });
                seen.lock().expect("a lock").extend(range);
                let rest = &body[from.unwrap_or(0)..];
                let head =
                    format!("HTTP/1.1 {status}content-length: {}\r\nconnection: close\r\n\r\n", rest.len());
                let sent = &rest[..rest.len().min(max_bytes)];
                let _ = stream.write_all(head.as_bytes()).and_then(|()| stream.write_all(sent));
            }
        });
        Server { url, ranges }
    }

    fn release(kernel: &[u8]) -> (BTreeMap<String, Vec<u8>>, PublicKey) {
        let file = ReleaseFile { sha256: hex::encode(Sha256::digest(KERNEL)), size: KERNEL.len() as u64 };
        let manifest = Manifest {
            format: FORMAT,
            version: "1.2.3".into(),
            flavor: Flavor::Vm,
            kernel_version: "6.1".into(),
            cmdline: String::new(),
            kernel: "vmlinuz".into(),
            initramfs: "vmlinuz".into(),
            files: BTreeMap::from([("vmlinuz".to_owned(), file)]),
            features: Vec::new(),
        };
        let text = serde_json::to_vec(&manifest).expect("JSON");
        let (signer, pem) = pair(3);
        let signature = base64::engine::general_purpose::STANDARD.encode(signer.sign(&text));
        let files = BTreeMap::from([
            (MANIFEST_FILE.to_owned(), text),
            (SIGNATURE_FILE.to_owned(), signature.into_bytes()),
            ("vmlinuz".to_owned(), kernel.to_vec()),
        ]);
        (files, PublicKey::parse(&pem).expect("a key"))
    }

    fn run(server: &Server, key: &PublicKey, dir: &Path) -> Result<Manifest, ReleaseError> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(fetch(&server.url, key, dir, &|_, _| {}))
    }

    #[test]
    fn a_broken_download_goes_on_where_it_ended() {
        let dir = tempfile::tempdir().expect("a directory");
        let (files, key) = release(KERNEL);
        let server = serve_at_most(45_000, files);
        let manifest = run(&server, &key, dir.path()).expect("fetched");
        assert_eq!(manifest.version, "1.2.3");
        assert_eq!(std::fs::read(dir.path().join("vmlinuz")).expect("a kernel"), KERNEL);
        let resumed: Vec<_> = (1..=TRIES + 1).map(|count| format!("bytes={}-", count * 45_000)).collect();
        assert_eq!(*server.ranges.lock().expect("a lock"), resumed);
        assert!(dir.path().join(MANIFEST_FILE).exists() && dir.path().join(SIGNATURE_FILE).exists());
    }

    #[test]
    fn a_download_under_flat_names_resumes_through_redirects() {
        let dir = tempfile::tempdir().expect("a directory");
        let (files, key) = release(KERNEL);
        let mut server = serve(files);
        server.url = crate::image_url(&server.url.replace("/1.2.3", "/v{version}"), "1.2.3", "vm");
        run(&server, &key, dir.path()).expect("fetched");
        assert_eq!(std::fs::read(dir.path().join("vmlinuz")).expect("a kernel"), KERNEL);
        assert_eq!(*server.ranges.lock().expect("a lock"), ["bytes=200000-"]);
    }

    #[test]
    fn a_part_of_another_release_is_fetched_again() {
        for part in [100, KERNEL.len()] {
            let dir = tempfile::tempdir().expect("a directory");
            let (files, key) = release(KERNEL);
            let server = serve(files);
            std::fs::write(dir.path().join("vmlinuz"), vec![9; part]).expect("a part");
            run(&server, &key, dir.path()).expect("fetched");
            assert_eq!(std::fs::read(dir.path().join("vmlinuz")).expect("a kernel"), KERNEL);
        }
    }

    #[test]
    fn nothing_looks_whole_that_was_changed_or_signed_by_another_key() {
        let dir = tempfile::tempdir().expect("a directory");
        let (files, key) = release(&[8; 300_000]);
        let server = serve(files.clone());
        assert!(matches!(run(&server, &key, dir.path()), Err(ReleaseError::Damaged(_))));
        let other = PublicKey::parse(&pair(4).1).expect("a key");
        assert!(matches!(run(&server, &other, dir.path()), Err(ReleaseError::Signature(_))));
        let portal = BTreeMap::from([
            (MANIFEST_FILE.to_owned(), b"<html>Log in first</html>".to_vec()),
            (SIGNATURE_FILE.to_owned(), b"<html>Log in first</html>".to_vec()),
        ]);
        assert!(matches!(run(&serve(portal), &key, dir.path()), Err(ReleaseError::NotARelease { .. })));
        let none = run(&serve(BTreeMap::new()), &key, dir.path());
        assert!(matches!(none, Err(ReleaseError::Refused { status: 404, .. })));
        assert!(!dir.path().join(MANIFEST_FILE).exists());
    }
}
