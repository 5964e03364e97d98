//! The workstation's proxy variables, translated for a machine on QEMU's user network.

use std::net::IpAddr;

use hostos_api::workstation::{ADDRESS, Proxy};
use reqwest::Url;

use super::Variables;

/// The destinations that no proxy can reach: the workstation, the machine's network, and its default bridge.
const LOCAL: [&str; 3] = ["host.docker.internal", "10.0.2.0/24", "172.17.0.0/16"];
const MAX_VALUE: usize = 8 * 1024;

/// Reads the proxy variables. As in Docker, `HTTP_PROXY` takes precedence over `http_proxy`, and so on. The names and
/// networks in `neighbours` are added to the destinations that bypass the proxy.
pub(super) fn read(variable: Variables<'_>, neighbours: &[String], warnings: &mut Vec<String>) -> Proxy {
    let mut read = |name: &str, translate: fn(&str) -> Result<String, &'static str>| {
        let Some(value) = variable(name).or_else(|| variable(&name.to_lowercase())) else {
            return String::new();
        };
        let result = if value.len() > MAX_VALUE { Err("it is longer than 8 KiB") } else { translate(&value) };
        result.unwrap_or_else(|reason| {
            warnings.push(format!("{name} is not passed to the machine: {reason}"));
            String::new()
        })
    };
    let mut proxy = Proxy::default();
    proxy.http = read("HTTP_PROXY", address);
    proxy.https = read("HTTPS_PROXY", address);
    if !proxy.http.is_empty() || !proxy.https.is_empty() {
        let own = read("NO_PROXY", |list| Ok(list.to_owned()));
        let own = own.split(|c: char| c == ',' || c.is_whitespace()).filter(|entry| !entry.is_empty());
        let all: Vec<&str> = own.chain(LOCAL).chain(neighbours.iter().map(String::as_str)).collect();
        proxy.no_proxy = all.join(",");
    }
    proxy
}

/// Returns the URL of a proxy as the machine reaches it. Errors omit the URL, which may hold a password.
fn address(text: &str) -> Result<String, &'static str> {
    let text = text.trim();
    let text = if text.contains("://") { text.to_owned() } else { format!("http://{text}") };
    let mut url = Url::parse(&text)
        .map_err(|_| "it is not a valid URL; special characters in a password must be percent-encoded")?;
    if !matches!(url.scheme(), "http" | "https") {
        return Err(
            "it is not an http:// or https:// proxy; give the engine a SOCKS proxy with --engine-env",
        );
    }
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let is_loopback = match host.parse::<IpAddr>() {
        Ok(ip) => ip.is_loopback() || ip.is_unspecified(),
        Err(_) => host.trim_end_matches('.').rsplit('.').next() == Some("localhost"),
    };
    if is_loopback {
        url.set_ip_host(ADDRESS.into()).expect("a URL of HTTP has a host");
    }
    Ok(url.as_str().trim_end_matches('/').to_owned())
}

/// Masks the password in a setting that may hold a URL, for messages: `NAME=http://user:xxxxx@host`.
pub fn without_password(text: &str) -> String {
    let Some((before, host)) = text.rsplit_once('@') else { return text.to_owned() };
    let user = before.find("://").map_or(0, |at| at + 3);
    match before[user..].find(':') {
        Some(colon) => format!("{}:xxxxx@{host}", &before[..user + colon]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proxy(variables: &[(&str, &str)]) -> (Proxy, Vec<String>) {
        let variable = |name: &str| variables.iter().find(|it| it.0 == name).map(|it| it.1.to_owned());
        let mut warnings = Vec::new();
        (read(&variable, &["10.66.5.0/24".to_owned()], &mut warnings), warnings)
    }

    #[test]
    fn loopback_means_the_workstation() {
        for (given, expected) in [
            ("http://localhost:3128/", "http://10.0.2.2:3128"),
            ("127.0.0.1:8080", "http://10.0.2.2:8080"),
            ("http://ada:p%40ss@[::1]:3128", "http://ada:p%40ss@10.0.2.2:3128"),
            (" https://localhost.corp.test:8443\r", "https://localhost.corp.test:8443"),
        ] {
            assert_eq!(address(given).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn either_case_counts_and_local_addresses_bypass_the_proxy() {
        let variables = [
            ("http_proxy", "a:1"),
            ("HTTPS_PROXY", "b:2"),
            ("https_proxy", "c:3"),
            ("no_proxy", ".corp, x\ny"),
        ];
        let (found, warnings) = proxy(&variables);
        assert_eq!((found.http.as_str(), found.https.as_str()), ("http://a:1", "http://b:2"));
        assert_eq!(found.no_proxy, ".corp,x,y,host.docker.internal,10.0.2.0/24,172.17.0.0/16,10.66.5.0/24");
        assert!(warnings.is_empty());
        assert_eq!(proxy(&[("NO_PROXY", "x")]).0, Proxy::default());
    }

    #[test]
    fn messages_have_no_password() {
        let (found, warnings) =
            proxy(&[("HTTP_PROXY", "socks5://a:secret@p"), ("HTTPS_PROXY", "a:secret#@p")]);
        assert_eq!((found, warnings.len()), (Proxy::default(), 2));
        assert!(!warnings.concat().contains("secret"));
        assert_eq!(without_password("P=http://a:se@cret@p:1"), "P=http://a:xxxxx@p:1");
        assert_eq!(without_password("P=a:secret@p:1"), "P=a:xxxxx@p:1");
        assert_eq!(without_password("owner=ada@corp"), "owner=ada@corp");
    }
}
