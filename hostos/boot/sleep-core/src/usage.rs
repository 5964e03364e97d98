//! Decides which activity counts as use of the machine.

const SSH_PORT: [u8; 2] = 22_u16.to_be_bytes();
/// The largest ssh packet that counts as a keepalive rather than a request. The session that forwards the ssh agent
/// sends a keepalive every few seconds.
const MAX_SSH_KEEPALIVE: usize = 128;
const SYN: u8 = 0x02;

/// Returns whether a populated control group keeps the machine awake. `processes` counts the group's own processes.
///
/// Every group keeps the machine awake, including those of containers, build steps, users' units and a cluster member's
/// daemons. The exceptions are the system's services that only wait for requests.
#[must_use]
pub fn is_work(group: &str, processes: impl FnOnce() -> usize) -> bool {
    match group {
        "init.scope" | "docker.service" | "directories.service" => false,
        "hostos-update.service" | "ssh-agent-relay.service" => false,
        // Any process other than the server belongs to a session.
        "sshd.service" | "sudo.service" => processes() > 1,
        // A getty does not count as work, because a shell stays on the console after its user has left.
        _ => !group.contains("getty@"),
    }
}

/// Returns whether a TCP segment opens a connection or carries data. `packet` must contain at least the IPv4 and TCP
/// headers.
#[must_use]
pub fn is_request(packet: &[u8]) -> bool {
    let Some(ip) = packet.first_chunk::<4>() else { return false };
    let ip_length = usize::from(ip[0] & 0x0f) * 4;
    let Some(tcp) = packet.get(ip_length..).and_then(<[u8]>::first_chunk::<14>) else { return false };
    let headers = ip_length + usize::from(tcp[12] >> 4) * 4;
    let data = usize::from(u16::from_be_bytes([ip[2], ip[3]])).saturating_sub(headers);
    let ignored = if tcp[2..4] == SSH_PORT { MAX_SSH_KEEPALIVE } else { 0 };
    tcp[13] & SYN != 0 || data > ignored
}

#[cfg(test)]
mod tests {
    use super::*;

    fn segment(port: u16, flags: u8, data: u16) -> [u8; 52] {
        let mut packet = [0; 52];
        packet[0] = 0x45;
        packet[2..4].copy_from_slice(&(52 + data).to_be_bytes());
        packet[22..24].copy_from_slice(&port.to_be_bytes());
        packet[32..34].copy_from_slice(&[8 << 4, flags]);
        packet
    }

    #[test]
    fn keepalives_and_the_ends_of_connections_are_not_requests() {
        let ack = 0x10;
        let fin = 0x11;
        for packet in [segment(22, SYN, 0), segment(22, ack, 500), segment(2376, ack, 1)] {
            assert!(is_request(&packet));
            assert!((0..34).all(|length| !is_request(&packet[..length])));
        }
        for packet in [segment(2376, ack, 0), segment(2376, fin, 0), segment(22, ack, 68)] {
            assert!(!is_request(&packet));
        }
    }

    #[test]
    fn containers_units_sessions_and_the_daemons_of_a_cluster_are_work() {
        for group in ["docker", "kubepods", "backup.service", "kv.service", "fleet.service"] {
            assert!(is_work(group, || 0), "{group}");
        }
        assert!(is_work("sshd.service", || 2));
        for group in ["sshd.service", "docker.service", "serial-getty@ttyS0.service"] {
            assert!(!is_work(group, || 1), "{group}");
        }
    }
}
