//! The four S3 calls that backups need. Requests name the bucket in the URL's path, so the bucket needs no DNS name of
//! its own.

use std::fmt;
use std::io::Write;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use aws_signature::{PAYLOAD_HEADER, Signed, authorization, default_endpoint};
use backup_core::Bucket;
use backup_core::names::{self, Backup};
use bytes::Bytes;
use net_tls::ServerCheck;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::{Body, Method, RequestBuilder, Response, StatusCode, Url};
use roxmltree::{Document, Node};
use sha2::{Digest as _, Sha256};
use stall_timeout::StallTimeout;
use time::OffsetDateTime;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncSeekExt as _};
use tokio::time::timeout;
use tokio_util::io::ReaderStream;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const STALL_TIMEOUT: Duration = Duration::from_secs(120);
const STALLED: &str = "the server has stopped responding";
/// The largest object that S3 accepts in one request, in bytes.
const MAX_OBJECT: u64 = 5 << 30;
const MAX_DOCUMENT: u64 = 8 << 20;
const MAX_PAGES: usize = 100;
/// With a thousand objects on each page, this allows a repository of 8 TiB.
const MAX_PAGES_OF_PACKS: usize = 1000;
const BUFFER: usize = 64 << 10;
const PROBE: &str = "rmachine-probe";
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// An object's name and size.
pub(crate) type Object = (String, u64);

/// Whether a listing includes the objects in subdirectories.
pub(crate) enum Depth {
    Direct,
    Any,
}

/// An error response, as its code and message.
#[derive(Debug)]
struct Refusal(String);

impl Refusal {
    /// The status 404 alone could also mean a missing bucket, or a wrong endpoint.
    fn is_missing_object(&self) -> bool {
        self.0.starts_with("NoSuchKey:")
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the server answers {}", self.0)
    }
}

/// A client for one location in a bucket.
pub struct S3 {
    http: reqwest::Client,
    endpoint: Url,
    bucket: Bucket,
}

impl S3 {
    /// Creates a client that trusts the system's CAs.
    pub fn new(bucket: &Bucket) -> Result<Self> {
        bucket.check().map_err(anyhow::Error::msg)?;
        let endpoint = bucket.endpoint.clone().unwrap_or_else(|| default_endpoint("s3", &bucket.region));
        let tls = net_tls::client(ServerCheck::Roots(hostos_trust::roots().into())).with_no_client_auth();
        let http = internet_client::builder(tls)
            .connect_timeout(CONNECT_TIMEOUT)
            .redirect(reqwest::redirect::Policy::none())
            // An idle connection that the server closed would look like a failure.
            .pool_max_idle_per_host(0)
            .build()?;
        Ok(Self { http, endpoint: endpoint.parse()?, bucket: bucket.clone() })
    }

    /// The backups of all clusters, the oldest first.
    pub async fn list(&self) -> Result<Vec<Backup>> {
        let objects = self.list_objects("", Depth::Direct).await?;
        let mut backups: Vec<_> =
            objects.iter().filter_map(|(name, size)| Backup::of_object(name, *size)).collect();
        backups.sort();
        Ok(backups)
    }

    /// Returns the names and sizes of the objects whose names begin with `directory`, which is empty or ends with `/`.
    /// The names do not include `directory`.
    pub(crate) async fn list_objects(&self, directory: &str, depth: Depth) -> Result<Vec<Object>> {
        let location = &self.bucket.location;
        let prefix = location.key(directory);
        let (delimiter, pages) = match depth {
            Depth::Direct => ("delimiter=%2F&", MAX_PAGES),
            Depth::Any => ("", MAX_PAGES_OF_PACKS),
        };
        let query = format!("{delimiter}list-type=2&prefix={}", utf8_percent_encode(&prefix, ESCAPED));
        let mut objects = Vec::new();
        let mut continuation = String::new();
        for _ in 0..pages {
            let path = format!("/{}?{continuation}{query}", location.bucket());
            let page = async { read_page(&text(self.call(Method::GET, &path).await?).await?, &prefix) };
            let (found, token) = page.await.context("could not list the backups")?;
            objects.extend(found);
            let Some(token) = token else { return Ok(objects) };
            continuation = format!("continuation-token={}&", utf8_percent_encode(&token, ESCAPED));
        }
        bail!("{location} has too many other objects; give the backups a prefix of their own")
    }

    /// Downloads at most `limit` bytes of an object into memory. Returns `None` if the object does not exist.
    pub(crate) async fn read(
        &self,
        name: &str,
        range: Option<Range<u64>>,
        limit: usize,
    ) -> Result<Option<Vec<u8>>> {
        let mut request = self.request(Method::GET, &self.path(name), hex::encode(Sha256::digest(b"")))?;
        if let Some(Range { start, end }) = &range {
            request = request.header("range", format!("bytes={start}-{}", end.saturating_sub(1)));
        }
        let response = match send(request, &StallTimeout::new(STALL_TIMEOUT)).await {
            Err(error) if error.downcast_ref::<Refusal>().is_some_and(Refusal::is_missing_object) => {
                return Ok(None);
            }
            response => response.context("could not download")?,
        };
        let is_partial = response.status() == StatusCode::PARTIAL_CONTENT;
        let mut bytes = Vec::new();
        copy(response, &mut bytes, limit as u64).await.context("could not download")?;
        // A server may answer with the whole object.
        if let (Some(range), false) = (range, is_partial) {
            bytes.truncate(range.end as usize);
            bytes.drain(..bytes.len().min(range.start as usize));
        }
        Ok(Some(bytes))
    }

    /// Uploads an object from memory.
    pub(crate) async fn write(&self, name: &str, bytes: Bytes) -> Result<()> {
        let digest = hex::encode(Sha256::digest(&bytes));
        self.write_with_digest(name, bytes, digest).await
    }

    /// Uploads an object whose SHA-256 is known. The server refuses it if the digest is wrong.
    pub(crate) async fn write_with_digest(&self, name: &str, bytes: Bytes, digest: String) -> Result<()> {
        self.upload(name, bytes.len() as u64, digest, std::io::Cursor::new(bytes)).await
    }

    /// Uploads a whole file. The request's signature includes the file's digest, so that the server can reject a
    /// damaged upload.
    pub async fn put(&self, name: &str, file: std::fs::File) -> Result<()> {
        let mut file = tokio::fs::File::from_std(file);
        let size = file.metadata().await?.len();
        ensure!(
            size <= MAX_OBJECT,
            "the backup has {} MiB, and at most {} can be uploaded",
            size >> 20,
            MAX_OBJECT >> 20
        );
        let digest = digest_of(&mut file).await?;
        self.upload(name, size, digest, file).await
    }

    async fn upload(
        &self,
        name: &str,
        size: u64,
        digest: String,
        content: impl AsyncRead + Unpin + Send + 'static,
    ) -> Result<()> {
        let stall = StallTimeout::new(STALL_TIMEOUT);
        let body = Body::wrap_stream(ReaderStream::with_capacity(stall.watch(content), BUFFER));
        let request = self.request(Method::PUT, &self.path(name), digest)?.header("content-length", size);
        send(request.body(body), &stall).await.map(drop).context("could not upload")
    }

    /// Downloads an object.
    pub async fn get(&self, name: &str, output: &mut impl Write) -> Result<()> {
        copy(self.call(Method::GET, &self.path(name)).await?, output, MAX_OBJECT).await
    }

    /// Deletes an object. Succeeds even if the object does not exist.
    pub async fn delete(&self, name: &str) -> Result<()> {
        self.call(Method::DELETE, &self.path(name))
            .await
            .map(drop)
            .with_context(|| format!("could not delete {name}"))
    }

    /// Checks access to the bucket by writing and deleting an empty object.
    pub async fn probe(&self) -> Result<()> {
        self.call(Method::PUT, &self.path(PROBE)).await.context("could not upload")?;
        self.delete(PROBE).await
    }

    fn path(&self, name: &str) -> String {
        format!("/{}/{}", self.bucket.location.bucket(), self.bucket.location.key(name))
    }

    /// Sends a request without a body.
    async fn call(&self, method: Method, path: &str) -> Result<Response> {
        let mut request = self.request(method.clone(), path, hex::encode(Sha256::digest(b"")))?;
        if method == Method::PUT {
            request = request.header("content-length", "0");
        }
        send(request, &StallTimeout::new(STALL_TIMEOUT)).await
    }

    fn request(&self, method: Method, path: &str, digest: String) -> Result<RequestBuilder> {
        let Bucket { region, access_key_id, secret_access_key, .. } = &self.bucket;
        let time = &names::stamp(OffsetDateTime::now_utc().unix_timestamp());
        let host = self.endpoint.authority().to_owned();
        let headers = &[("host", host), (PAYLOAD_HEADER, digest), ("x-amz-date", time.clone())];
        let signed =
            Signed { method: method.as_str(), path, headers, body: b"", time, region, service: "s3" };
        let signature = authorization(&signed, access_key_id, secret_access_key);
        let request = self.http.request(method, self.endpoint.join(path)?).header("authorization", signature);
        Ok(headers.iter().fold(request, |request, (name, value)| request.header(*name, value)))
    }
}

/// Computes the file's digest, and rewinds the file.
async fn digest_of(file: &mut tokio::fs::File) -> Result<String> {
    let mut hash = Sha256::new();
    let mut buffer = vec![0; BUFFER];
    file.rewind().await?;
    while let count @ 1.. = file.read(&mut buffer).await? {
        hash.update(&buffer[..count]);
    }
    file.rewind().await?;
    Ok(hex::encode(hash.finalize()))
}

async fn send(request: RequestBuilder, stall: &StallTimeout) -> Result<Response> {
    let response = stall.run(request.send()).await.context(STALLED)??;
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    let body = text(response).await.unwrap_or_default();
    bail!(Refusal(read_error(&body).unwrap_or_else(|| status.to_string())))
}

async fn text(response: Response) -> Result<String> {
    let mut bytes = Vec::new();
    copy(response, &mut bytes, MAX_DOCUMENT).await?;
    Ok(String::from_utf8(bytes)?)
}

async fn copy(mut response: Response, output: &mut impl Write, mut limit: u64) -> Result<()> {
    while let Some(chunk) = timeout(STALL_TIMEOUT, response.chunk()).await.context(STALLED)?? {
        limit = limit.checked_sub(chunk.len() as u64).context("the response is too large")?;
        output.write_all(&chunk)?;
    }
    Ok(())
}

/// Parses one page of a listing, and returns its objects and the token for the next page.
fn read_page(xml: &str, prefix: &str) -> Result<(Vec<Object>, Option<String>)> {
    let unexpected = "the response is not a listing of S3; check the endpoint";
    let document = Document::parse(xml).context(unexpected)?;
    let root = document.root_element();
    ensure!(root.tag_name().name() == "ListBucketResult", unexpected);
    let object = |node| {
        Some((field(node, "Key")?.strip_prefix(prefix)?.to_owned(), field(node, "Size")?.parse().ok()?))
    };
    let token = match field(root, "IsTruncated") {
        Some("true") => Some(field(root, "NextContinuationToken").context(unexpected)?.to_owned()),
        _ => None,
    };
    Ok((root.children().filter_map(object).collect(), token))
}

fn read_error(xml: &str) -> Option<String> {
    let document = Document::parse(xml).ok()?;
    let root = document.root_element();
    let text = format!("{:.60}: {:.300}", field(root, "Code")?, field(root, "Message").unwrap_or_default());
    Some(text.replace(char::is_control, " "))
}

fn field<'a>(node: Node<'a, '_>, name: &str) -> Option<&'a str> {
    node.children().find(|child| child.tag_name().name() == name)?.text()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_web_page_or_half_a_listing_is_not_an_empty_bucket() {
        assert!(read_page("<ListBucketResult/>", "").unwrap().0.is_empty());
        for text in ["", "<html/>", "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>"] {
            assert!(read_page(text, "").is_err(), "{text}");
        }
    }
}
