//! Transfers each URL on the command line, with redirects, retries and limits.

use std::io::Write as _;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use http_body_util::BodyExt as _;
use hyper::Response;
use hyper::body::Incoming;
use hyper::header::{
    CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, HeaderMap, LAST_MODIFIED, LOCATION, RETRY_AFTER, SET_COOKIE,
};
use rustls::ClientConfig;
use tokio::time::{sleep, timeout};
use url::{Position, Url};

use crate::client::{failed, send_request, title, within};
use crate::error::{CurlError, TransferError};
use crate::options::{ConnectionOptions, Options, Resume, TimeCondition, allows};
use crate::output::Output;
use crate::request::{Request, written_target};
use crate::retry::Retry;
use crate::tls;
use crate::write_out::{self, Stats};

const NOT_MODIFIED: u16 = 304;

/// Transfers every URL; the exit code is that of the last one.
pub(crate) async fn all(options: &Options) -> u8 {
    let mut code = 0;
    if !options.output.disable {
        crate::rc_files::warn_for_curl();
    }
    if matches!(options.request.time_cond, Some(TimeCondition::MissingFile)) && !options.output.silent {
        eprintln!("Warning: the value of -z is neither a file nor a date, so there is no time condition");
    }
    for (index, url) in options.urls().enumerate() {
        let mut stats = Stats::new(url);
        stats.index = index;
        let outcome = one(options, index, url, &mut stats).await;
        stats.end(&outcome);
        if let Err(error) = &outcome
            && options.shows_errors()
        {
            eprintln!("curl: ({}) {error}", error.code());
        }
        if let Some(format) = &options.output.write_out {
            write_out::write(format, &stats);
        }
        code = stats.code;
    }
    code
}

pub(crate) async fn one(
    options: &Options,
    index: usize,
    text: &str,
    stats: &mut Stats,
) -> Result<(), TransferError> {
    if !options.is_wget && text.contains(|it: char| it == ' ' || it.is_ascii_control()) {
        return Err(CurlError::Url.into());
    }
    let parsed = parse(text)?;
    let mut url = parsed.clone();
    let mut request = Request::new(options, index, &mut url)?;
    request.target = if options.is_wget { None } else { written_target(text, &parsed, &url) };
    let mut output = Output::new(&options.output, index, &url)?;
    if output.offset > 0 {
        request.set("Range", &format!("bytes={}-", output.offset));
    }
    if let Some(file) = options
        .output
        .dump_header
        .as_ref()
        .filter(|file| index == 0 && file.is_file() && !file.starts_with("/dev"))
    {
        std::fs::write(file, "").map_err(CurlError::Write)?;
    }
    stats.file = output.name();
    let config = tls::config(&options.connection)?;
    let mut retry = Retry::new(options);
    loop {
        let mut after = None;
        let attempt = follow(options, &config, url.clone(), request.clone(), &mut output, stats, &mut after);
        let outcome = match options.connection.max_time.filter(|limit| !limit.is_zero()) {
            None => attempt.await,
            Some(limit) => match timeout(limit, attempt).await {
                Ok(outcome) => outcome,
                Err(_) => Err(CurlError::Timeout(format!(
                    "Operation timed out after {} milliseconds with {} bytes received",
                    limit.as_millis(),
                    stats.received
                ))
                .into()),
            },
        };
        match retry.next(options, &outcome, stats.status, after) {
            None => return conclude(options, outcome, stats.status, &mut output),
            Some(pause) => {
                sleep(pause).await;
                output.restart();
                stats.received = 0;
                stats.status = 0;
            }
        }
    }
}

/// Completes or removes the output file after the last attempt.
fn conclude(
    options: &Options,
    outcome: Result<(), TransferError>,
    status: u16,
    output: &mut Output,
) -> Result<(), TransferError> {
    match outcome {
        Ok(()) if status == NOT_MODIFIED => output.flush()?,
        Ok(()) => output.finish()?,
        Err(_) if options.output.remove_on_error => {
            if let Err(error) = output.remove() {
                eprintln!("Warning: cannot remove {}: {error}", output.name());
            }
        }
        Err(_) => {}
    }
    outcome
}

/// Parses a URL whose scheme may be omitted.
pub(crate) fn parse(text: &str) -> Result<Url, CurlError> {
    let with_scheme = if text.contains("://") { text.to_owned() } else { format!("http://{text}") };
    let url = Url::parse(&with_scheme).map_err(|_| CurlError::Url)?;
    match url.scheme() {
        "http" | "https" if url.has_host() => Ok(url),
        "http" | "https" => Err(CurlError::Url),
        other => Err(CurlError::Protocol(other.to_owned())),
    }
}

/// Makes one attempt: sends the request, follows redirects and writes the body.
async fn follow(
    options: &Options,
    config: &Arc<ClientConfig>,
    mut url: Url,
    mut request: Request,
    output: &mut Output,
    stats: &mut Stats,
    after: &mut Option<Duration>,
) -> Result<(), TransferError> {
    stats.redirects = 0;
    stats.header_bytes = 0;
    loop {
        let for_redirects = if stats.redirects > 0 { options.request.proto_redir.as_deref() } else { None };
        if !allows(options.request.proto.as_deref(), url.scheme()) || !allows(for_redirects, url.scheme()) {
            return Err(CurlError::Protocol(url.scheme().to_owned()).into());
        }
        stats.url = url.to_string();
        stats.method.clone_from(&request.method);
        let response = send_with_cookies(options, config, &url, &request, stats).await?;
        note(&response, stats);
        *after = retry_after(response.headers());
        let status = stats.status;
        let next = redirect(&response, &url);
        stats.redirect_url = next.as_ref().map(Url::to_string).unwrap_or_default();
        let follows = options.request.location && next.is_some();
        let is_complete = output.offset > 0 && status == 416;
        let fails = status >= 400 && options.output.fail && !is_complete;
        heads(options, &response, output)?;
        if follows && let Some(next) = next {
            stats.redirects += 1;
            let max_redirects = options.request.max_redirs;
            if u32::try_from(max_redirects).is_ok_and(|max_redirects| stats.redirects > max_redirects) {
                return Err(CurlError::Redirects(max_redirects.unsigned_abs()).into());
            }
            if !matches!(next.scheme(), "http" | "https") {
                return Err(CurlError::Protocol(next.scheme().to_owned()).into());
            }
            request.redirect(status, next.origin() != url.origin());
            if next.host() != url.host() {
                request.headers.retain(|(name, _)| !name.eq_ignore_ascii_case("host"));
            }
            if options.request.referer.as_ref().is_some_and(|it| it.ends_with(";auto")) {
                request.set(
                    "Referer",
                    &(url.origin().ascii_serialization() + &url[Position::BeforePath..Position::AfterQuery]),
                );
            }
            url = next;
            continue;
        }
        if fails {
            return Err(CurlError::Status(status).into());
        }
        let modified = last_modified(&response);
        output.modified = if options.output.remote_time { modified } else { None };
        // The server may have ignored the condition.
        if status == 200
            && let Some(TimeCondition::NewerThan(time)) = options.request.time_cond
            && modified.is_some_and(|modified| modified <= time)
        {
            stats.status = NOT_MODIFIED;
        }
        if is_complete || stats.status == NOT_MODIFIED {
            return Ok(());
        }
        if output.offset > 0 && range_start(&response) != Some(output.offset) {
            if status == 200 && length(&response) == Some(output.offset) {
                return Ok(());
            }
            if status != 200 || options.output.continue_at != Some(Resume::AtEndIfPossible) {
                return Err(TransferError::Range);
            }
            output.offset = 0;
        }
        body(response, output, stats, &options.connection).await?;
        if status >= 400 && options.output.fail_with_body {
            output.finish()?;
            return Err(CurlError::Status(status).into());
        }
        return Ok(());
    }
}

async fn send_with_cookies(
    options: &Options,
    config: &Arc<ClientConfig>,
    url: &Url,
    request: &Request,
    stats: &mut Stats,
) -> Result<Response<Incoming>, TransferError> {
    let Some(jar) = &options.jar else { return send_request(options, config, url, request, stats).await };
    let request = request.with_cookies(jar.borrow().for_url(url));
    let response = send_request(options, config, url, &request, stats).await?;
    for line in response.headers().get_all(SET_COOKIE) {
        jar.borrow_mut().store(url, &String::from_utf8_lossy(line.as_bytes()));
    }
    Ok(response)
}

fn last_modified(response: &Response<Incoming>) -> Option<SystemTime> {
    httpdate::parse_http_date(response.headers().get(LAST_MODIFIED)?.to_str().ok()?).ok()
}

fn range_start(response: &Response<Incoming>) -> Option<u64> {
    let range = response.headers().get(CONTENT_RANGE)?.to_str().ok()?;
    range.strip_prefix("bytes ")?.split_once('-')?.0.parse().ok()
}

fn length(response: &Response<Incoming>) -> Option<u64> {
    response.headers().get(CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

fn note(response: &Response<Incoming>, stats: &mut Stats) {
    stats.status = response.status().as_u16();
    let kind = response.headers().get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
    stats.content_type = kind.unwrap_or_default().to_owned();
    stats.header_bytes += head(response).len();
    stats.headers.clone_from(response.headers());
    stats.version = if response.version() == hyper::Version::HTTP_10 { "1" } else { "1.1" };
}

fn redirect(response: &Response<Incoming>, url: &Url) -> Option<Url> {
    if !matches!(response.status().as_u16(), 301 | 302 | 303 | 307 | 308) {
        return None;
    }
    let location = response.headers().get(LOCATION)?;
    let mut next = url.join(std::str::from_utf8(location.as_bytes()).ok()?).ok()?;
    if next.fragment().is_none() {
        next.set_fragment(url.fragment());
    }
    Some(next)
}

/// Parses the `Retry-After` header, which holds seconds or a date.
fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    if let Ok(seconds) = text.parse() {
        return Some(Duration::from_secs(seconds));
    }
    httpdate::parse_http_date(text).ok()?.duration_since(SystemTime::now()).ok()
}

/// Formats the status line and headers of a response.
fn head(response: &Response<Incoming>) -> Vec<u8> {
    let status = response.status();
    let reason = response
        .extensions()
        .get::<hyper::ext::ReasonPhrase>()
        .map_or_else(|| status.canonical_reason().unwrap_or_default().as_bytes(), |reason| reason.as_bytes());
    let mut head = format!("{:?} {} ", response.version(), status.as_u16()).into_bytes();
    head.extend_from_slice(reason);
    head.extend_from_slice(b"\r\n");
    for (name, value) in response.headers() {
        head.extend_from_slice(title(name.as_str()).as_bytes());
        head.extend_from_slice(b": ");
        head.extend_from_slice(value.as_bytes());
        head.extend_from_slice(b"\r\n");
    }
    head.extend_from_slice(b"\r\n");
    head
}

/// Writes the response headers to every destination that the options request.
fn heads(options: &Options, response: &Response<Incoming>, output: &mut Output) -> Result<(), CurlError> {
    let wanted = &options.output;
    let head = head(response);
    if wanted.verbose || wanted.shows_response {
        for line in String::from_utf8_lossy(&head).lines() {
            eprintln!("{} {line}", if wanted.verbose { '<' } else { ' ' });
        }
    }
    if wanted.include || options.request.head {
        output.write(&head)?;
    }
    let Some(file) = &wanted.dump_header else { return Ok(()) };
    if file.as_os_str() == "-" {
        return std::io::stdout().write_all(&head).map_err(CurlError::Write);
    }
    let opened = std::fs::OpenOptions::new().create(true).append(true).open(file);
    opened.and_then(|mut file| file.write_all(&head)).map_err(CurlError::Write)
}

async fn body(
    response: Response<Incoming>,
    output: &mut Output,
    stats: &mut Stats,
    options: &ConnectionOptions,
) -> Result<(), CurlError> {
    let length = length(&response);
    let mut measured = (Instant::now(), stats.received);
    let mut body = response.into_body();
    while let Some(frame) = within(options.read_timeout, body.frame()).await? {
        let frame = frame.map_err(|error| match length {
            Some(length) if broke_off(&error) => {
                CurlError::Partial(format!("{} bytes of ", length.saturating_sub(stats.received)))
            }
            None if broke_off(&error) => CurlError::Partial(String::new()),
            _ => failed(&error),
        })?;
        if let Some(data) = frame.data_ref() {
            stats.received += data.len() as u64;
            output.write(data)?;
        }
        let (since, received) = measured;
        if let Some((period, least)) = options.read_timeout.zip(options.speed_limit)
            && since.elapsed() >= period
        {
            if ((stats.received - received) as f64) < since.elapsed().as_secs_f64() * f64::from(least) {
                return Err(CurlError::Timeout(format!(
                    "Operation too slow. Less than {least} bytes/sec transferred"
                )));
            }
            measured = (Instant::now(), stats.received);
        }
    }
    output.flush()
}

fn broke_off(error: &hyper::Error) -> bool {
    use std::error::Error as _;
    let io = error.source().and_then(|source| source.downcast_ref::<std::io::Error>());
    error.is_incomplete_message() || io.is_some_and(|io| io.kind() == std::io::ErrorKind::UnexpectedEof)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scheme_may_be_missing_and_some_are_not_spoken() {
        assert_eq!(
            parse("localhost:8080/a").map(|url| url.to_string()).ok().as_deref(),
            Some("http://localhost:8080/a")
        );
        assert!(matches!(parse("ftp://a/"), Err(CurlError::Protocol(_))));
        assert!(matches!(parse("http://"), Err(CurlError::Url)));
    }
}
