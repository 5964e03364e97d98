//! The firewall of a machine whose own rules cannot be loaded at boot. It admits only ssh, so that the user can repair
//! the rules, and nothing that they were meant to protect is open meanwhile.

use std::collections::BTreeSet;

use etc_files::{Files, sshd};

const SOCKET: &str = "/etc/systemd/system/sshd.socket";

/// Returns the rules, in the format of `iptables-save`.
pub(crate) fn rules(files: &dyn Files, ipv6: bool) -> String {
    let mut text = String::from(
        "*filter\n:INPUT DROP [0:0]\n:FORWARD DROP [0:0]\n:OUTPUT ACCEPT [0:0]\n:DOCKER-USER - [0:0]\n\
         -A INPUT -i lo -j ACCEPT\n\
         -A INPUT -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT\n\
         -A DOCKER-USER -m conntrack --ctstate DNAT --ctdir ORIGINAL -j REJECT\n",
    );
    if ipv6 {
        // Without neighbour discovery and DHCPv6, the machine would have no address.
        text += "-A INPUT -p ipv6-icmp -j ACCEPT\n-A INPUT -s fe80::/10 -p udp --dport 546 -j ACCEPT\n";
    }
    text.extend(ssh_ports(files).iter().map(|port| format!("-A INPUT -p tcp --dport {port} -j ACCEPT\n")));
    text + "COMMIT\n"
}

/// Returns port 22, and the ports to which `sshd_config` or the socket's unit has moved the server.
fn ssh_ports(files: &dyn Files) -> BTreeSet<u16> {
    let configured = sshd::Config::read(files, sshd::PATH).listen().unwrap_or_default();
    let mut ports: BTreeSet<u16> = configured.iter().map(|address| address.port()).chain([22]).collect();
    let drop_ins = files.matching(&format!("{SOCKET}.d/*.conf")).unwrap_or_default();
    for path in drop_ins.iter().map(String::as_str).chain([SOCKET]) {
        let unit = files.read(path).unwrap_or_default();
        let assignments = unit.lines().filter_map(|line| line.split_once('='));
        let addresses = assignments.filter(|(key, _)| key.trim() == "ListenStream");
        ports.extend(addresses.filter_map(|(_, at)| at.rsplit(':').next()?.trim().parse::<u16>().ok()));
    }
    ports
}

#[test]
fn ssh_is_open_wherever_it_listens_and_nothing_else_is() {
    let files = std::collections::BTreeMap::from([
        (sshd::PATH.to_owned(), "Port 2200".to_owned()),
        (format!("{SOCKET}.d/port.conf"), "[Socket]\nListenStream=\nListenStream=[::]:2222".to_owned()),
    ]);
    for (client, server) in [("192.0.2.1", "192.0.2.2"), ("2001:db8::1", "2001:db8::2")] {
        let [client, server] = [client, server].map(|it| it.parse::<std::net::IpAddr>().expect("an address"));
        let text = rules(&files, client.is_ipv6());
        let rules = iptables_rules::parse(&text, client.is_ipv6(), &str::to_owned).expect("valid rules");
        let blocked = [22, 2200, 2222, 80, 2376].map(|port| rules.blocks(client, (server, port).into()));
        assert_eq!(blocked, [false, false, false, true, true]);
    }
}
