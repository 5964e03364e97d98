//! Reads a server's error response, and sorts it into a [`Verdict`]. The table in `tests.rs` has the providers' habits with
//! their sources.

use std::fmt;
use std::time::{Duration, SystemTime};

use internet_client::refusal::{Verdict, requested_delay};
use reqwest::StatusCode;
use reqwest::header::HeaderMap;
use roxmltree::Document;

use super::field;
use super::route::Route;

/// Codes that mean "not yet", although their status is 400 or 409.
const TRANSIENT: &[&str] = &["OperationAborted", "RequestTimeout"];
/// Codes of servers that accept the bucket only in the host name.
const PATH_FORBIDDEN: &[&str] = &[
    "InvalidPathAccess",
    "PathStyleDomainForbidden",
    "SecondLevelDomainForbidden",
    "VirtualHostDomainRequired",
];
const WRONG_REGION: &[&str] = &[
    "AuthorizationHeaderMalformed",
    "IllegalLocationConstraintException",
    "InvalidRegion",
    "InvalidRegionName",
    "PermanentRedirect",
];
const HINTS: &[(&str, &str)] = &[
    ("AccessDenied", "the access key must be allowed to list, read, write and delete the objects there"),
    ("InvalidAccessKeyId", "check the access key's id and the endpoint; a temporary key does not work"),
    ("NoSuchBucket", "create the bucket, or check its name and the endpoint"),
    ("RequestTimeTooSkewed", "correct the clock of this computer or of the server"),
    ("SignatureDoesNotMatch", "check the secret access key"),
];

/// An error response.
#[derive(Debug)]
pub(super) struct Refusal {
    status: StatusCode,
    /// S3's name for the error. It is empty if the response is not from S3.
    code: String,
    message: String,
    /// The bucket's region, if the server has named it.
    region: Option<String>,
    retry_after: Duration,
}

impl Refusal {
    pub(super) fn read(status: StatusCode, headers: &HeaderMap, body: &str) -> Self {
        let document = Document::parse(body).ok();
        let element = |name: &str| field(document.as_ref()?.root_element(), name);
        let printable =
            |name| format!("{:.300}", element(name).unwrap_or_default()).replace(char::is_control, " ");
        let header = |name: &str| headers.get(name)?.to_str().ok();
        let region = header("x-amz-bucket-region").or_else(|| element("Region"));
        Self {
            status,
            code: printable("Code"),
            message: printable("Message"),
            region: region.filter(|region| is_region(region)).map(str::to_owned),
            retry_after: requested_delay(header, SystemTime::now()).unwrap_or_default(),
        }
    }

    /// The status 404 alone could also mean a missing bucket, or a wrong endpoint.
    pub(super) fn is_missing_object(&self) -> bool {
        self.code == "NoSuchKey"
    }

    /// Sorts the refusal of a request that was sent by `route`.
    pub(super) fn verdict(&self, route: &Route) -> Verdict<Route> {
        let code = self.code.as_str();
        if matches!(self.status.as_u16(), 408 | 429 | 500 | 502..) || TRANSIENT.contains(&code) {
            return Verdict::NotYet(self.retry_after);
        }
        let mut other = route.clone();
        other.is_bucket_in_host |= PATH_FORBIDDEN.contains(&code);
        if let (true, Some(region)) = (self.is_about_region(), &self.region) {
            other.region.clone_from(region);
        }
        if other == *route { Verdict::Never } else { Verdict::NotHere(other) }
    }

    fn is_about_region(&self) -> bool {
        self.status.is_redirection() || WRONG_REGION.contains(&self.code.as_str())
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.code.as_str() {
            "" => write!(f, "the server answers {}", self.status)?,
            code => write!(f, "the server answers {code}: {}", self.message.trim_end_matches('.'))?,
        }
        if let Some((_, hint)) = HINTS.iter().find(|(code, _)| *code == self.code) {
            return write!(f, "; {hint}");
        }
        match (self.is_about_region(), &self.region) {
            (true, Some(region)) => {
                write!(
                    f,
                    "; the bucket is in {region}, so pass `--region {region}` and that region's `--endpoint`"
                )
            }
            (true, None) => write!(f, "; check `--region` and `--endpoint`"),
            (false, _) => Ok(()),
        }
    }
}

impl std::error::Error for Refusal {}

/// A region becomes part of AWS's host name, so it must be a single label.
fn is_region(text: &str) -> bool {
    (1..=63).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}
