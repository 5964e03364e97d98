//! A registry in memory that keeps a log of its requests and misbehaves where a test wants it to.

use std::collections::HashMap;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use engine_image::Digest;

/// One request.
#[derive(Debug, Clone)]
pub(crate) struct Request {
    pub(crate) method: String,
    /// The request's path and query.
    pub(crate) target: String,
    pub(crate) authorization: String,
    pub(crate) body: Vec<u8>,
    /// Whether the connection carried an earlier request.
    pub(crate) is_reused: bool,
}

impl Request {
    pub(crate) fn is(&self, method: &str, part: &str) -> bool {
        self.method == method && self.target.contains(part)
    }
}

/// A response that overrides the normal behaviour of the registry.
pub(crate) enum Answer {
    /// A response with this status, these extra header lines and this body.
    Say(&'static str, String, String),
    /// The connection breaks.
    HangUp,
    /// Sends the normal response, but stalls after this many bytes of the body.
    StallAfter(usize),
}

impl Answer {
    pub(crate) fn text(status: &'static str, body: &str) -> Self {
        Self::Say(status, String::new(), body.to_owned())
    }

    pub(crate) fn header(status: &'static str, line: &str) -> Self {
        Self::Say(status, format!("{line}\r\n"), String::new())
    }
}

type Hook = dyn Fn(&Request) -> Option<Answer> + Send + Sync;

#[derive(Default)]
struct Content {
    blobs: HashMap<String, Vec<u8>>,
    /// The media type and bytes of each manifest, by repository and tag or digest.
    manifests: HashMap<String, (String, Vec<u8>)>,
}

pub(crate) struct Mock {
    pub(crate) port: u16,
    log: Arc<Mutex<Vec<Request>>>,
}

impl Mock {
    /// Serves until the test process exits. An answer from `hook` overrides the stored content.
    pub(crate) fn serve(hook: impl Fn(&Request) -> Option<Answer> + Send + Sync + 'static) -> Mock {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let port = listener.local_addr().expect("bound").port();
        let log: Arc<Mutex<Vec<Request>>> = Arc::default();
        let content: Arc<Mutex<Content>> = Arc::default();
        let hook: Arc<Hook> = Arc::new(hook);
        let written = log.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let log = written.clone();
                let content = content.clone();
                let hook = hook.clone();
                // A client that leaves in the middle is not a failure of the server's.
                std::thread::spawn(move || talk(stream, &log, &content, &*hook));
            }
        });
        Mock { port, log }
    }

    /// Returns the requests since the last call, except for the initial ping.
    pub(crate) fn requests(&self) -> Vec<Request> {
        let mut requests = std::mem::take(&mut *self.log.lock().expect("not poisoned"));
        requests.retain(|request| request.target != "/v2/");
        requests
    }

    pub(crate) fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    pub(crate) fn name(&self, rest: &str) -> String {
        format!("127.0.0.1:{}/{rest}", self.port)
    }
}

fn talk(
    stream: TcpStream,
    log: &Mutex<Vec<Request>>,
    content: &Mutex<Content>,
    hook: &Hook,
) -> std::io::Result<()> {
    let mut reader = BufReader::new(stream.try_clone()?);
    let mut stream = stream;
    let mut is_reused = false;
    while let Some(request) = read(&mut reader, is_reused)? {
        is_reused = true;
        log.lock().expect("not poisoned").push(request.clone());
        let answer = hook(&request);
        let most = match answer {
            _ if request.method == "HEAD" => 0,
            Some(Answer::StallAfter(bytes)) => bytes,
            _ => usize::MAX,
        };
        let (status, headers, body) = match answer {
            Some(Answer::HangUp) => return Ok(()),
            Some(Answer::Say(status, headers, body)) => (status, headers, body.into_bytes()),
            None | Some(Answer::StallAfter(_)) => content.lock().expect("not poisoned").answer(&request),
        };
        let length = body.len();
        let head = format!("HTTP/1.1 {status}\r\n{headers}Content-Length: {length}\r\n\r\n");
        stream.write_all(&[head.as_bytes(), &body[..length.min(most)]].concat())?;
    }
    Ok(())
}

fn read(reader: &mut impl BufRead, is_reused: bool) -> std::io::Result<Option<Request>> {
    const TLS_HANDSHAKE: u8 = 22;
    if reader.fill_buf()?.first() == Some(&TLS_HANDSHAKE) {
        return Ok(None);
    }
    let mut line = String::new();
    if reader.read_line(&mut line)? == 0 {
        return Ok(None);
    }
    let mut words = line.split(' ').map(str::to_owned);
    let method = words.next().unwrap_or_default();
    let target = words.next().unwrap_or_default();
    let mut length = 0;
    let mut authorization = String::new();
    let mut header = String::new();
    while reader.read_line(&mut header)? > 2 {
        let (name, value) = header.trim().split_once(": ").unwrap_or_default();
        match name.to_ascii_lowercase().as_str() {
            "content-length" => length = value.parse().unwrap_or(0),
            "authorization" => value.clone_into(&mut authorization),
            _ => {}
        }
        header.clear();
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body)?;
    Ok(Some(Request { method, target, authorization, body, is_reused }))
}

impl Content {
    fn answer(&mut self, request: &Request) -> (&'static str, String, Vec<u8>) {
        let path = request.target.split('?').next().unwrap_or_default();
        let query = request.target.split_once("?digest=").map(|(_, digest)| digest.to_owned());
        let last = path.rsplit('/').next().unwrap_or_default().to_owned();
        let nothing = |status| (status, String::new(), Vec::new());
        match request.method.as_str() {
            "GET" if path == "/v2/" => nothing("200 OK"),
            "POST" => ("202 Accepted", format!("Location: {path}1\r\n"), Vec::new()),
            "PUT" if path.contains("/manifests/") => {
                let repository = path.trim_end_matches(&last);
                let digest = Digest::of(&request.body).to_string();
                let kind = "application/vnd.docker.distribution.manifest.v2+json".to_owned();
                for name in [last, digest] {
                    self.manifests
                        .insert(format!("{repository}{name}"), (kind.clone(), request.body.clone()));
                }
                nothing("201 Created")
            }
            "PUT" => {
                self.blobs.insert(query.unwrap_or_default(), request.body.clone());
                nothing("201 Created")
            }
            _ if path.contains("/manifests/") => match self.manifests.get(path) {
                Some((kind, bytes)) => {
                    let digest = Digest::of(bytes);
                    let headers = format!("Content-Type: {kind}\r\nDocker-Content-Digest: {digest}\r\n");
                    ("200 OK", headers, bytes.clone())
                }
                None => nothing("404 Not Found"),
            },
            _ => match self.blobs.get(&last) {
                Some(bytes) => ("200 OK", String::new(), bytes.clone()),
                None => nothing("404 Not Found"),
            },
        }
    }
}
