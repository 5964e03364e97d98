//! The syntax of image references: `[HOST[:PORT]/]PATH[:TAG][@DIGEST]`.

use super::is_name;

pub(super) fn is_reference(text: &str) -> bool {
    let (text, digest) = text.split_once('@').map_or((text, None), |(rest, digest)| (rest, Some(digest)));
    let (name, tag) = text.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).unwrap_or((text, "latest"));
    let path = name.split_once('/').filter(|(host, _)| is_host(host)).map_or(name, |(_, path)| path);
    let is_component =
        |part: &str| is_name(part, "._-") && !part.contains(char::is_uppercase) && !part.contains("..");
    name.len() <= 255 && path.split('/').all(is_component) && is_tag(tag) && digest.is_none_or(is_digest)
}

fn is_host(text: &str) -> bool {
    let host =
        text.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()).map_or(text, |(host, _)| host);
    is_name(host, ".-") || host.trim_matches(['[', ']']).parse::<std::net::Ipv6Addr>().is_ok()
}

fn is_tag(tag: &str) -> bool {
    (1..=128).contains(&tag.len())
        && !tag.starts_with(['.', '-'])
        && tag.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c))
}

fn is_digest(digest: &str) -> bool {
    digest.split_once(':').is_some_and(|(algorithm, hex)| {
        is_name(algorithm, "+._-") && hex.len() >= 32 && hex.bytes().all(|byte| byte.is_ascii_hexdigit())
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn references_are_told_from_other_text() {
        let pinned = format!("a/b:1@sha256:{}", "0".repeat(64));
        for valid in ["busybox", "Host.example:5000/a_b/c:V1.0", "[::1]:5000/a", &pinned] {
            assert!(super::is_reference(valid), "{valid}");
        }
        for invalid in ["", "Busybox", "a b", "a:", "a//b", "a@sha256:12", "http://a/b"] {
            assert!(!super::is_reference(invalid), "{invalid}");
        }
    }
}
