//! Reports the lines of `sshd_config`, `sudoers` and `tmpfiles.d` that have no effect, and makes `sshd.socket` listen
//! on the addresses given in `sshd_config`.

use std::fs;
use std::net::SocketAddr;

use etc_files::{Disk, sshd};

use crate::report::Reporter;

const DROP_INS: &str = "/run/systemd/system/sshd.socket.d";

/// Checks the supported files in /etc, and warns about lines that have no effect. Also makes `sshd.socket` listen on
/// the addresses in `sshd_config`. Must run before the first unit starts.
pub(crate) fn apply(reporter: &Reporter) {
    for problem in etc_files::problems(&Disk) {
        reporter.warn(problem.to_string());
    }
    let Some(addresses) = sshd::Config::read(&Disk, sshd::PATH).listen() else { return };
    let written = fs::create_dir_all(DROP_INS)
        .and_then(|()| fs::write(format!("{DROP_INS}/00-sshd_config.conf"), drop_in(&addresses)));
    if let Err(error) = written {
        reporter.warn(format!("ssh does not listen where sshd_config says: {error}"));
    }
}

fn drop_in(addresses: &[SocketAddr]) -> String {
    // A bare port listens on all IPv4 and IPv6 addresses, and also works on a machine without IPv6. The ssh server
    // itself rejects connections to addresses that are not configured.
    let is_open = |port| addresses.iter().any(|it| it.ip().is_unspecified() && it.port() == port);
    let listen = |it: &SocketAddr| if is_open(it.port()) { it.port().to_string() } else { it.to_string() };
    let mut lines: Vec<_> = addresses.iter().map(|it| format!("ListenStream={}\n", listen(it))).collect();
    lines.sort();
    lines.dedup();
    format!("[Socket]\nFreeBind=yes\nListenStream=\n{}", lines.concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_port_is_bound_twice() {
        let addresses =
            ["0.0.0.0:2222", "[::]:2222", "10.0.0.1:2222", "10.0.0.1:22"].map(|it| it.parse().unwrap());
        assert!(
            drop_in(&addresses).ends_with("ListenStream=\nListenStream=10.0.0.1:22\nListenStream=2222\n")
        );
    }
}
