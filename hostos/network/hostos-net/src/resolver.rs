//! Writes the resolver file that everything on the machine reads.

use std::fmt::{Display, Write as _};
use std::io;
use std::net::IpAddr;
use std::path::Path;

use replace_file::Durability;

/// The text of a `resolv.conf`.
#[must_use]
pub fn text(servers: &[IpAddr], search: &[String]) -> String {
    render(servers, search)
}

/// Renders a `resolv.conf` whose servers may have a zone.
pub(crate) fn render(servers: &[impl Display], search: &[String]) -> String {
    let mut text = String::new();
    for server in servers {
        let _ = writeln!(text, "nameserver {server}");
    }
    if !search.is_empty() {
        let _ = writeln!(text, "search {}", search.join(" "));
    }
    text
}

/// Writes `text` to `path` atomically, so that readers never see a partial file.
pub fn write(path: &Path, text: &str) -> io::Result<()> {
    replace_file::replace(path, text, 0o666, Durability::Unsynced)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_come_one_a_line() {
        let servers = ["10.0.2.3".parse().unwrap(), "fec0::3".parse().unwrap()];
        assert_eq!(
            text(&servers, &["lan".to_owned(), "example.com".to_owned()]),
            "nameserver 10.0.2.3\nnameserver fec0::3\nsearch lan example.com\n"
        );
    }
}
