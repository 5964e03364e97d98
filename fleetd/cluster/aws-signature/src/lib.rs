//! AWS Signature Version 4, and the URLs of AWS's services. It neither finds credentials nor sends requests.

use ring::digest::{SHA256, digest};
use ring::hmac;

/// The header whose value is signed in place of the body's digest.
pub const PAYLOAD_HEADER: &str = "x-amz-content-sha256";

/// The parts of a request that are signed. The protocol fixes this list.
pub struct Signed<'a> {
    pub method: &'a str,
    /// The path and query as they are sent. Query parameters must contain `=`, be percent-encoded, and be sorted by
    /// name.
    pub path: &'a str,
    /// The headers, sorted by their lower-case names.
    pub headers: &'a [(&'static str, String)],
    pub body: &'a [u8],
    /// The time of the request, in the format of `x-amz-date`.
    pub time: &'a str,
    pub region: &'a str,
    pub service: &'a str,
}

/// The value of the `Authorization` header, for the access key with this `id` and `secret`.
#[must_use]
pub fn authorization(request: &Signed<'_>, id: &str, secret: &str) -> String {
    let Signed { method, path, headers, body, time, region, service } = *request;
    let (path, query) = path.split_once('?').unwrap_or((path, ""));
    let hash = |bytes: &[u8]| hex::encode(digest(&SHA256, bytes));
    let names = headers.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(";");
    let lines: String = headers.iter().flat_map(|(name, value)| [*name, ":", value.trim(), "\n"]).collect();
    let declared = headers.iter().find(|(name, _)| *name == PAYLOAD_HEADER);
    let payload = declared.map_or_else(|| hash(body), |(_, value)| value.clone());
    let canonical = format!("{method}\n{path}\n{query}\n{lines}\n{names}\n{payload}");
    let scope = format!("{}/{region}/{service}/aws4_request", &time[..8]);
    let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", hash(canonical.as_bytes()));
    let sign = |key: Vec<u8>, part: &str| {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), part.as_bytes()).as_ref().to_vec()
    };
    let key = scope.split('/').fold(format!("AWS4{secret}").into_bytes(), sign);
    let signature = hex::encode(sign(key, &text));
    format!("AWS4-HMAC-SHA256 Credential={id}/{scope}, SignedHeaders={names}, Signature={signature}")
}

/// AWS's own URL of a service.
#[must_use]
pub fn default_endpoint(service: &str, region: &str) -> String {
    let domain = match region.split('-').next() {
        Some("cn") => "amazonaws.com.cn",
        Some("eusc") => "amazonaws.eu",
        _ => "amazonaws.com",
    };
    format!("https://{service}.{region}.{domain}")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the signatures of the cases `get-vanilla` and `post-x-www-form-urlencoded` from AWS's test suite.
    #[test]
    fn signatures_equal_the_published_ones() {
        let secret = "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY";
        let time = "20150830T123600Z";
        let headers = [
            ("content-type", "application/x-www-form-urlencoded".into()),
            ("host", "example.amazonaws.com".into()),
            ("x-amz-date", time.into()),
        ];
        let get = Signed {
            method: "GET",
            path: "/",
            headers: &headers[1..],
            body: b"",
            time,
            region: "us-east-1",
            service: "service",
        };
        assert_eq!(
            authorization(&get, "AKIDEXAMPLE", secret),
            "AWS4-HMAC-SHA256 Credential=AKIDEXAMPLE/20150830/us-east-1/service/aws4_request, \
             SignedHeaders=host;x-amz-date, \
             Signature=5fa00fa31553b73ebf1942676e86291e8372ff2a2260956d9b8aae1d763fbf31"
        );
        let post = Signed { method: "POST", headers: &headers, body: b"Param1=value1", ..get };
        let signature = "ff11897932ad3f4e8b18135d722051e5ac45fc38421b1da7b9d196a0fe09473a";
        assert!(authorization(&post, "AKIDEXAMPLE", secret).ends_with(signature));
    }
}
