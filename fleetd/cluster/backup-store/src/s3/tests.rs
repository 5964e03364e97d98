//! Runs the client against a server on a loopback port. Each habit of a provider is a row or a test, with its source.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::*;

/// A request as the server has received it.
struct Seen {
    /// The request line and the headers.
    head: String,
    body: Vec<u8>,
}

impl Seen {
    fn has(&self, text: &str) -> bool {
        self.head.contains(text)
    }
}

/// A server that stores objects, except where its habit returns the bytes to answer with. It ends with the runtime.
struct Server {
    bucket: Bucket,
    port: u16,
    heads: Arc<Mutex<Vec<String>>>,
}

impl Server {
    async fn start(mut habit: impl FnMut(&Seen) -> Option<String> + Send + 'static) -> Self {
        // Routes are remembered by the bucket's name, and a port may be used again.
        static BUCKETS: AtomicU32 = AtomicU32::new(0);
        let location = format!("s3://b{}/p", BUCKETS.fetch_add(1, Ordering::Relaxed));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let mut bucket = Bucket::new(location.parse().unwrap(), "id".into(), "secret".into());
        bucket.endpoint = Some(format!("http://localhost:{port}"));
        let heads = Arc::<Mutex<Vec<String>>>::default();
        let log = Arc::clone(&heads);
        tokio::spawn(async move {
            let mut objects = BTreeMap::new();
            loop {
                let mut stream = BufReader::new(listener.accept().await.unwrap().0);
                let seen = read(&mut stream).await;
                log.lock().unwrap().push(seen.head.clone());
                let answer = habit(&seen).unwrap_or_else(|| answer(&mut objects, seen));
                stream.write_all(answer.as_bytes()).await.unwrap();
            }
        });
        Self { bucket, port, heads }
    }

    fn client(&self) -> S3 {
        let tls = net_tls::client(ServerCheck::Pinned([0; 32])).with_no_client_auth();
        let address = ([127, 0, 0, 1], self.port).into();
        let builder = internet_client::builder(tls)
            .no_proxy()
            .resolve("localhost", address)
            .resolve(&format!("{}.localhost", self.bucket.location.bucket()), address);
        S3 { transport: Transport::new(&self.bucket, builder, Duration::from_micros(10)).unwrap() }
    }

    fn requests(&self) -> usize {
        self.heads.lock().unwrap().len()
    }

    /// Makes each kind of call, and checks its result.
    async fn works(&self) {
        let s3 = self.client();
        let text = "0123456789".repeat(7000);
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(text.as_bytes()).unwrap();
        s3.put("a", file).await.unwrap();
        s3.write("b", "hello".into()).await.unwrap();
        s3.probe().await.unwrap();
        assert_eq!(s3.list_objects("", Depth::Any).await.unwrap(), [("a".into(), 70000), ("b".into(), 5)]);
        let mut output = Vec::new();
        s3.get("a", &mut output).await.unwrap();
        assert!(output == text.as_bytes());
        assert_eq!(s3.read("b", Some(1..3), 5).await.unwrap().unwrap(), b"el");
        s3.delete("b").await.unwrap();
        assert_eq!(s3.read("b", None, 5).await.unwrap(), None);
    }
}

async fn read(stream: &mut BufReader<TcpStream>) -> Seen {
    let mut head = String::new();
    while stream.read_line(&mut head).await.unwrap() > 2 {}
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
    stream.read_exact(&mut body).await.unwrap();
    Seen { head, body }
}

fn answer(objects: &mut BTreeMap<String, String>, seen: Seen) -> String {
    let words: Vec<&str> = seen.head.split(' ').collect();
    let Some((_, name)) = words[1].split_once("/p/") else {
        let mut xml = String::new();
        for (name, text) in objects {
            xml.extend([
                "<Contents><Key>p/",
                name,
                "</Key><Size>",
                &text.len().to_string(),
                "</Size></Contents>",
            ]);
        }
        return response(200, "", &format!("<ListBucketResult>{xml}</ListBucketResult>"));
    };
    match words[0] {
        "PUT" => objects.insert(name.to_owned(), String::from_utf8(seen.body).unwrap()),
        "DELETE" => objects.remove(name),
        _ => {
            return objects
                .get(name)
                .map_or_else(|| refuse(404, "NoSuchKey"), |text| response(200, "", text));
        }
    };
    response(200, "", "")
}

fn response(status: u16, headers: &str, body: &str) -> String {
    format!("HTTP/1.1 {status} X\r\n{headers}content-length: {}\r\n\r\n{body}", body.len())
}

fn refuse(status: u16, code: &str) -> String {
    response(status, "", &format!("<Error><Code>{code}</Code><Message>No.</Message></Error>"))
}

fn redirect_to_region(region: &str) -> String {
    response(
        301,
        &format!("x-amz-bucket-region: {region}\r\n"),
        "<Error><Code>PermanentRedirect</Code></Error>",
    )
}

/// With Object Lock, AWS and Backblaze need a checksum (zmanda/amanda issue 275). Backblaze has refused the newer
/// headers (iterate-ch/cyberduck issue 16107).
#[tokio::test]
async fn every_upload_has_the_checksum_that_a_locked_bucket_needs() {
    let server = Server::start(|seen| {
        // These are from `openssl md5 -binary | base64`.
        let md5 = match seen.body.len() {
            0 => "1B2M2Y8AsgTpgAmY7PhCfg==",
            5 => "XUFAKrxLKna5cZ2REBfFkg==",
            _ => "+Roo2nhsYRgXERzshaZjRA==",
        };
        let is_valid = seen.has(&format!("content-md5: {md5}")) && !seen.has("x-amz-checksum");
        (seen.has("PUT /") && !is_valid).then(|| refuse(400, "InvalidRequest"))
    });
    server.await.works().await;
}

#[tokio::test]
async fn passing_failures_are_retried() {
    let habits = [
        // Backblaze sends these two by design (gilbertchen/duplicacy issue 247).
        refuse(500, "InternalError"),
        refuse(503, "ServiceUnavailable"),
        // These are in AWS's list of S3's error codes.
        refuse(400, "RequestTimeout"),
        refuse(409, "OperationAborted"),
        // A proxy's own answers, and a lost connection.
        response(429, "", "slow down"),
        response(502, "", "<html>"),
        String::new(),
    ];
    for failure in habits {
        let mut fails = [true, false].into_iter().cycle();
        Server::start(move |_| fails.next().unwrap().then(|| failure.clone())).await.works().await;
    }
}

#[tokio::test]
async fn a_broken_download_is_completed_without_repeating_bytes() {
    let mut lengths = [4, 2, 7, 10].into_iter().cycle();
    let whole = response(200, "", "0123456789");
    let server = Server::start(move |_| Some(whole[..whole.len() - 10 + lengths.next()?].to_owned())).await;
    let mut output = Vec::new();
    server.client().get("a", &mut output).await.unwrap();
    assert_eq!(output, b"0123456789");
    assert_eq!(server.client().read("a", None, 10).await.unwrap().unwrap(), b"0123456789");
}

#[tokio::test]
async fn the_region_that_the_server_names_is_used_and_remembered() {
    let malformed = "<Error><Code>AuthorizationHeaderMalformed</Code><Region>far</Region></Error>";
    // AWS names it in a header (minio/mc issue 4018). Garage 2.2 and MinIO name it in the body.
    for refusal in [redirect_to_region("far"), response(400, "", malformed)] {
        let server = Server::start(move |seen| (!seen.has("/far/s3/")).then(|| refusal.clone())).await;
        server.works().await;
        server.client().probe().await.unwrap();
        let heads = server.heads.lock().unwrap();
        let refused: Vec<_> = heads.iter().filter(|head| !head.contains("/far/s3/")).collect();
        assert!(refused.len() == 1 && refused[0].starts_with("GET"), "{refused:?}");
    }
}

#[tokio::test]
async fn the_bucket_moves_into_the_host_name_on_request() {
    let codes = [
        // Alibaba (treeverse/lakeFS issue 3613).
        "SecondLevelDomainForbidden",
        // Tencent (gobackup/gobackup issue 233).
        "PathStyleDomainForbidden",
        // Volcano Engine (apache/opendal issue 6549).
        "InvalidPathAccess",
        // Huawei (cloudlena/s3manager issue 82 has its message).
        "VirtualHostDomainRequired",
    ];
    for code in codes {
        let habit = move |seen: &Seen| (seen.has(" /b") || !seen.has("host: b")).then(|| refuse(403, code));
        Server::start(habit).await.works().await;
    }
}

#[tokio::test]
async fn a_lasting_refusal_ends_and_says_what_to_change() {
    for (refusal, requests, text) in [
        (refuse(403, "SignatureDoesNotMatch"), 1, "SignatureDoesNotMatch: No; check the secret access key"),
        (refuse(404, "NoSuchBucket"), 1, "create the bucket"),
        (refuse(501, "NotImplemented"), 1, "NotImplemented"),
        (refuse(503, "SlowDown"), 6, "SlowDown"),
        (response(503, "retry-after: 3600\r\n", ""), 1, "503"),
        (redirect_to_region("far"), 2, "`--region far`"),
        (redirect_to_region("other.example/"), 1, "check `--region`"),
        (refuse(403, "PathStyleDomainForbidden"), 2, "PathStyleDomainForbidden"),
    ] {
        let server = Server::start(move |_| Some(refusal.clone())).await;
        let error = format!("{:#}", server.client().read("a", None, 1).await.unwrap_err());
        assert!(error.contains(text), "{error}");
        assert_eq!(server.requests(), requests, "{error}");
    }
}

#[tokio::test]
async fn a_server_that_names_ever_new_regions_is_not_followed_for_ever() {
    let mut numbers = 0..;
    let server = Server::start(move |_| Some(redirect_to_region(&format!("r{}", numbers.next()?)))).await;
    assert!(server.client().list().await.is_err());
    assert_eq!(server.requests(), 3);
}

/// The first attempt may have deleted it.
#[tokio::test]
async fn a_missing_object_counts_as_deleted() {
    Server::start(|_| Some(refuse(404, "NoSuchKey"))).await.client().delete("a").await.unwrap();
}

#[test]
fn a_web_page_or_half_a_listing_is_not_an_empty_bucket() {
    assert!(read_page("<ListBucketResult/>", "").unwrap().0.is_empty());
    for text in ["", "<html/>", "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>"] {
        assert!(read_page(text, "").is_err(), "{text}");
    }
}
