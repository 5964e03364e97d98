//! The four S3 calls that backups need: list, get, put and delete.
//!
//! No call names an object's version. In a versioned or locked bucket, a deletion therefore only hides the object, and
//! the access key needs no right that could destroy a backup. The bucket's lifecycle rule frees the space.
//!
//! The crate `object_store` would add seven packages to the image's build, and it adds 1.8 MB to a small program. It
//! cannot send `Content-MD5` with an upload, and leaves a wrong region or form of address to its caller.

mod content;
mod refusal;
mod route;
#[cfg(test)]
mod tests;
mod transport;

use std::io::Write;
use std::ops::Range;
use std::sync::Arc;

use anyhow::{Context as _, Error, Result, bail, ensure};
use backup_core::Bucket;
use backup_core::names::Backup;
use bytes::Bytes;
use content::{Content, Source};
use net_tls::ServerCheck;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use refusal::Refusal;
use reqwest::{Method, StatusCode};
use route::Route;
use roxmltree::{Document, Node};
use transport::{Appender, FIRST_PAUSE, Request, Transport};

/// The largest object that S3 accepts in one request, in bytes.
const MAX_OBJECT: u64 = 5 << 30;
const MAX_PAGES: usize = 100;
/// With a thousand objects on each page, this allows a repository of 8 TiB.
const MAX_PAGES_OF_PACKS: usize = 1000;
const PROBE: &str = "rmachine-probe";
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// An object's name and size.
pub(crate) type Object = (String, u64);

/// Whether a listing includes the objects in subdirectories.
pub(crate) enum Depth {
    Direct,
    Any,
}

/// A client for one location in a bucket. It repeats a request that fails for a passing reason, for some seconds.
pub struct S3 {
    transport: Transport,
}

impl S3 {
    /// Creates a client that trusts the system's CAs.
    pub fn new(bucket: &Bucket) -> Result<Self> {
        bucket.check().map_err(Error::msg)?;
        let tls = net_tls::client(ServerCheck::Roots(hostos_trust::roots().into())).with_no_client_auth();
        Ok(Self { transport: Transport::new(bucket, internet_client::builder(tls), FIRST_PAUSE)? })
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
        let (delimiter, pages) = match depth {
            Depth::Direct => ("delimiter=%2F&", MAX_PAGES),
            Depth::Any => ("", MAX_PAGES_OF_PACKS),
        };
        let mut objects = Vec::new();
        let mut continuation = String::new();
        for _ in 0..pages {
            let page = self.page(directory, &format!("{continuation}{delimiter}")).await;
            let (found, token) = page.context("could not list the backups")?;
            objects.extend(found);
            let Some(token) = token else { return Ok(objects) };
            continuation = format!("continuation-token={}&", utf8_percent_encode(&token, ESCAPED));
        }
        let location = &self.transport.bucket.location;
        bail!("{location} has too many other objects; give the backups a prefix of their own")
    }

    /// Reads one page of a listing. Each of `parameters` ends with `&`, and sorts before `list-type`.
    async fn page(&self, directory: &str, parameters: &str) -> Result<(Vec<Object>, Option<String>)> {
        let prefix = self.key(directory);
        let query = format!("{parameters}list-type=2&prefix={}", utf8_percent_encode(&prefix, ESCAPED));
        let request = Request { query: Some(query), ..Request::new(Method::GET, String::new()) };
        let mut xml = Vec::new();
        self.transport.send(&request, &mut xml).await?;
        read_page(&String::from_utf8(xml)?, &prefix)
    }

    /// Downloads at most `limit` bytes of an object into memory. Returns `None` if the object does not exist.
    pub(crate) async fn read(
        &self,
        name: &str,
        range: Option<Range<u64>>,
        limit: usize,
    ) -> Result<Option<Vec<u8>>> {
        let request = Request { range, limit: limit as u64, ..Request::new(Method::GET, self.key(name)) };
        let mut bytes = Vec::new();
        let status = match self.transport.send(&request, &mut bytes).await {
            Err(error) if is_missing_object(&error) => return Ok(None),
            status => status.context("could not download")?,
        };
        // A server may answer with the whole object.
        if let (Some(range), false) = (request.range, status == StatusCode::PARTIAL_CONTENT) {
            bytes.truncate(range.end as usize);
            bytes.drain(..bytes.len().min(range.start as usize));
        }
        Ok(Some(bytes))
    }

    /// Uploads an object from memory.
    pub(crate) async fn write(&self, name: &str, bytes: Bytes) -> Result<()> {
        self.upload(name, Source::Memory(bytes), None).await
    }

    /// Uploads an object whose SHA-256 is known. The server refuses it if the digest is wrong.
    pub(crate) async fn write_with_digest(&self, name: &str, bytes: Bytes, digest: String) -> Result<()> {
        self.upload(name, Source::Memory(bytes), Some(digest)).await
    }

    /// Uploads a whole file. The request's signature includes the file's digest, so that the server can reject a
    /// damaged upload.
    pub async fn put(&self, name: &str, file: std::fs::File) -> Result<()> {
        let size = file.metadata()?.len();
        ensure!(
            size <= MAX_OBJECT,
            "the backup has {} MiB, and at most {} can be uploaded",
            size >> 20,
            MAX_OBJECT >> 20
        );
        self.upload(name, Source::File(Arc::new(file), size), None).await
    }

    async fn upload(&self, name: &str, source: Source, digest: Option<String>) -> Result<()> {
        let upload = async {
            // A server that refuses an upload may close the connection before its reason can be read.
            if Route::remembered(&self.transport.bucket).is_none() {
                self.page(PROBE, "").await?;
            }
            let content = Content::new(source, digest).await?;
            let request = Request { content: Some(&content), ..Request::new(Method::PUT, self.key(name)) };
            self.transport.send(&request, &mut Vec::new()).await
        };
        upload.await.map(drop).context("could not upload")
    }

    /// Downloads an object that is never overwritten.
    pub async fn get(&self, name: &str, output: &mut impl Write) -> Result<()> {
        let request = Request { limit: MAX_OBJECT, ..Request::new(Method::GET, self.key(name)) };
        self.transport.send(&request, &mut Appender { output, written: 0 }).await.map(drop)
    }

    /// Deletes an object. Succeeds even if the object does not exist.
    pub async fn delete(&self, name: &str) -> Result<()> {
        match self.transport.send(&Request::new(Method::DELETE, self.key(name)), &mut Vec::new()).await {
            Err(error) if is_missing_object(&error) => Ok(()),
            status => status.map(drop).with_context(|| format!("could not delete {name}")),
        }
    }

    /// Deletes every object below the location, and returns their number. Refuses a location without a prefix.
    pub async fn delete_all(&self) -> Result<usize> {
        ensure!(
            !self.key("").is_empty(),
            "{} is a whole bucket; name a prefix",
            self.transport.bucket.location
        );
        let objects = self.list_objects("", Depth::Any).await?;
        for (name, _) in &objects {
            self.delete(name).await?;
        }
        Ok(objects.len())
    }

    /// Checks access to the bucket by writing and deleting an empty object.
    pub async fn probe(&self) -> Result<()> {
        self.write(PROBE, Bytes::new()).await?;
        self.delete(PROBE).await
    }

    fn key(&self, name: &str) -> String {
        self.transport.bucket.location.key(name)
    }
}

fn is_missing_object(error: &Error) -> bool {
    error.downcast_ref::<Refusal>().is_some_and(Refusal::is_missing_object)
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

fn field<'a>(node: Node<'a, '_>, name: &str) -> Option<&'a str> {
    node.children().find(|child| child.tag_name().name() == name)?.text()
}
