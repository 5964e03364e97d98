//! Stores the cookies that servers set during one run, so that they are sent with redirects and later URLs.

use std::time::SystemTime;

use url::Url;

/// The maximum number of stored cookies, which is also the most that curl sends.
const MAX_COOKIES: usize = 150;

#[derive(Debug, Default)]
pub(crate) struct Jar {
    cookies: Vec<Cookie>,
}

#[derive(Debug)]
struct Cookie {
    name: String,
    value: String,
    domain: String,
    includes_subdomains: bool,
    path: String,
    is_secure: bool,
}

impl Jar {
    /// Stores the cookie from a `Set-Cookie` header.
    pub(crate) fn store(&mut self, url: &Url, line: &str) {
        let (pair, attributes) = line.split_once(';').unwrap_or((line, ""));
        let Some((name, value)) = pair.split_once('=') else { return };
        let attribute = |wanted: &str| {
            let mut all = attributes.rsplit(';').map(|it| it.split_once('=').unwrap_or((it, "")));
            all.find(|(name, _)| name.trim().eq_ignore_ascii_case(wanted)).map(|(_, value)| value.trim())
        };
        let domain = attribute("domain").map(|it| it.trim_matches('.'));
        let directory = url.path().rsplit_once('/').unwrap_or_default().0;
        let cookie = Cookie {
            name: name.trim().to_owned(),
            value: value.trim().to_owned(),
            domain: domain.or(url.host_str()).unwrap_or_default().to_ascii_lowercase(),
            includes_subdomains: domain.is_some_and(|it| it.contains('.')),
            path: attribute("path").unwrap_or(directory).trim_end_matches('/').to_owned(),
            is_secure: attribute("secure").is_some(),
        };
        if !cookie.is_for_host(url) {
            return;
        }
        let end = attribute("expires").and_then(|it| httpdate::parse_http_date(&it.replace('-', " ")).ok());
        let age = attribute("max-age").and_then(|it| it.parse::<i64>().ok());
        let is_live = age.map_or(end.is_none_or(|end| end > SystemTime::now()), |age| age > 0);
        self.cookies
            .retain(|it| (&it.name, &it.domain, &it.path) != (&cookie.name, &cookie.domain, &cookie.path));
        if is_live && self.cookies.len() < MAX_COOKIES {
            self.cookies.insert(0, cookie);
            self.cookies.sort_by_key(|it| std::cmp::Reverse(it.path.len()));
        }
    }

    /// Returns the cookies to send to `url`, each as `NAME=VALUE`.
    pub(crate) fn for_url(&self, url: &Url) -> Vec<String> {
        self.cookies
            .iter()
            .filter(|it| it.is_for(url))
            .map(|it| format!("{}={}", it.name, it.value))
            .collect()
    }
}

impl Cookie {
    fn is_for_host(&self, url: &Url) -> bool {
        let is_below = url.domain().is_some_and(|host| host.ends_with(&format!(".{}", self.domain)));
        url.host_str() == Some(self.domain.as_str()) || self.includes_subdomains && is_below
    }

    fn is_for(&self, url: &Url) -> bool {
        let is_below =
            url.path().strip_prefix(&self.path).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
        is_below && self.is_for_host(url) && (!self.is_secure || url.scheme() == "https")
    }
}
