//! Validates peer and client URLs, with etcd's error messages.

/// Validates a peer or client URL.
///
/// # Errors
/// Returns a message that explains why the URL is invalid.
pub fn check_url(url: &str) -> Result<(), String> {
    let scheme_is_wrong = || format!("URL scheme must be http, https, unix, or unixs: {url}");
    let (scheme, rest) = url.split_once("://").ok_or_else(scheme_is_wrong)?;
    match scheme {
        "unix" | "unixs" if !rest.is_empty() => return Ok(()),
        "http" | "https" => {}
        _ => return Err(scheme_is_wrong()),
    }
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let port = authority.rsplit_once(':').filter(|(host, _)| !host.ends_with(':')).map(|(_, port)| port);
    if port.is_none_or(|port| port.parse::<u16>().is_err()) {
        return Err(format!("URL address does not have the form \"host:port\": {url}"));
    }
    if !path.trim_end_matches('/').is_empty() {
        return Err(format!("URL must not contain a path: {url}"));
    }
    Ok(())
}
