//! Compares iproute2's `ip` with ours in the same network namespace. The tests need root, `unshare` and iproute2, and
//! print a notice if any is missing.

use std::process::{Child, Command, Stdio};
use std::time::Duration;

use test_kit::{can_unshare, eventually, has};

/// A script that creates two veth pairs, a bridge, IPv4 and IPv6 addresses, routes and neighbours.
const SETUP: &str = "\
ip link set lo up
ip link add br0 type bridge
ip link add left type veth peer name right
ip link set left master br0
ip link add host0 type veth peer name peer0
ip link set peer0 up
ip link set host0 address 02:00:00:00:00:07 mtu 1400
ip link property add dev host0 altname enp9s0
ip link set br0 up
ip link set right up
ip link set left up
ip link set host0 up
ip addr add 10.1.2.3/24 brd 10.1.2.255 dev host0
ip addr add 10.1.2.4/24 dev host0
ip addr add 192.0.2.1 peer 192.0.2.2/32 dev br0
ip addr add fd00:1::7/64 dev host0 nodad
ip addr add 10.9.0.1/16 dev host0 valid_lft 9000 preferred_lft 8000
ip route add default via 10.1.2.1 dev host0 proto dhcp src 10.1.2.3 metric 100
ip route add 172.16.0.0/12 via 10.1.2.254
ip route add unreachable 198.51.100.0/24
ip route add 203.0.113.9 dev host0 proto static scope link mtu 1300
ip route add default via fd00:1::1 dev host0 metric 1024
ip neigh add 10.1.2.9 lladdr 02:00:00:00:00:09 dev host0 nud permanent
ip neigh add fd00:1::9 lladdr 02:00:00:00:00:0a dev host0 nud permanent router
# Links come up, and their link-local addresses are checked, a second or two later.
for round in $(seq 300); do
  [ $(ip -br link | grep -c ' UP ') = 5 ] && [ $(ip -6 route show table local | grep -c '^local fe80') = 5 ] && break
  sleep 0.1
done
";

const CALLS: &[&str] = &[
    "addr",
    "a",
    "-4 addr",
    "addr show dev host0",
    "-4 addr show host0",
    "addr show up",
    "addr show scope global",
    "-o addr",
    "-o -4 addr show dev host0",
    "-br addr",
    "-br -4 addr",
    "-j addr",
    "-j -4 addr show dev host0",
    "link",
    "link show dev left",
    "link show type bridge",
    "link show up",
    "link show enp9s0",
    "-s link show lo",
    "-s -o link show lo",
    "-s -j link show lo",
    "-s addr show lo",
    "link show master br0",
    "addr show primary dev host0",
    "addr show secondary dev host0",
    "route get 1",
    "-o link",
    "-br link",
    "-j link",
    "route",
    "r show default",
    "-6 route",
    "route show table local",
    "-j route",
    "-j -6 route",
    "route get 10.1.2.77",
    "route get 8.8.8.8",
    "-o route get 8.8.8.8",
    "-j route get 8.8.8.8",
    "neigh",
    "-4 neigh",
    "neigh show dev host0",
    "-j neigh",
    "addr show dev none",
];

/// Normalizes output by ignoring trailing spaces and times that depend on when they were read.
fn comparable(text: &str, json: bool) -> String {
    if json && let Ok(value) = serde_json::from_str::<serde_json::Value>(text) {
        return seconds_rounded(&value.to_string());
    }
    seconds_rounded(&text.lines().map(str::trim_end).collect::<Vec<_>>().join("\n"))
}

fn seconds_rounded(text: &str) -> String {
    let mut out = text.to_owned();
    for (low, high, to) in [(8900, 9000, "9000"), (7900, 8000, "8000")] {
        for number in low..=high {
            out = out.replace(&format!("{number}sec"), &format!("{to}sec"));
            out = out.replace(&format!("life_time\":{number}"), &format!("life_time\":{to}"));
        }
    }
    out
}

#[test]
fn ours_shows_what_iproute_shows() {
    let ours = env!("CARGO_BIN_EXE_hostos-ip");
    if !(has("ip") && can_unshare(&["-n"])) {
        return;
    }
    let mut script = String::from(SETUP);
    for (number, call) in CALLS.iter().enumerate() {
        for (who, program) in [("theirs", "ip"), ("ours", ours)] {
            script.push_str(&format!(
                "{program} {call} > \"$DIR/{number}.{who}\" 2> \"$DIR/{number}.{who}.err\" && code=0 || code=$?; echo $code >> \"$DIR/{number}.{who}\"\n"
            ));
        }
    }
    let dir = std::env::temp_dir().join(format!("hostos-ip-{}", std::process::id()));
    std::fs::create_dir_all(&dir).expect("a directory");
    let run = Command::new("unshare")
        .args(["-n", "sh", "-ec", &script])
        .env("DIR", &dir)
        .output()
        .expect("it runs");
    assert!(run.status.success(), "{}", String::from_utf8_lossy(&run.stderr));
    let mut problems = Vec::new();
    for (number, call) in CALLS.iter().enumerate() {
        let read = |who: &str| {
            let text = std::fs::read_to_string(dir.join(format!("{number}.{who}"))).expect("it was written");
            let (body, code) = text.trim_end().rsplit_once('\n').unwrap_or(("", text.trim_end()));
            (comparable(body, call.contains("-j")), code.to_owned())
        };
        let theirs = read("theirs");
        let ours = read("ours");
        if theirs != ours {
            problems.push(format!(
                "ip {call}\n--- theirs\n{}\n{}\n--- ours\n{}\n{}",
                theirs.0, theirs.1, ours.0, ours.1
            ));
        }
    }
    let _ = std::fs::remove_dir_all(&dir);
    eprintln!("{} calls, {} differ", CALLS.len(), problems.len());
    assert!(problems.is_empty(), "{}", problems.join("\n\n"));
}

/// Commands that change the network. Some of them are expected to fail.
const CHANGES: &str = "\
link set lo up
link add br0 address 02:00:00:00:00:01 type bridge stp_state 0
link add name one type veth peer name two
link add gone type bridge
link del gone
link del gone
link set dev one address 02:00:00:00:00:02 mtu 1400 txqueuelen 7 promisc on arp off
link set two name three address 02:00:00:00:00:03
link set three master br0
link set three nomaster
l s three master br0
link set one up
addr add 10.1.0.2/24 brd + dev one
addr add 10.1.0.2/24 dev one
a a 10.1.0.3/24 dev one label one:1
addr replace 10.1.0.4 dev one scope link
addr add 10.1.0.5/24 dev one
addr del 10.1.0.5/24 dev one
addr add 192.0.2.1 peer 192.0.2.2/32 dev br0
-6 addr add fd00::2/64 dev one nodad
addr add 10.2.0.1/16 dev three
addr add 10.2.0.2/16 dev three
addr flush dev three
route add default via 10.1.0.1
route add default via 10.1.0.9
route replace default via 10.1.0.8 dev one proto static
route add 10.5.0.0/16 dev one src 10.1.0.2 metric 5 mtu 1300
route add 10.6.0.0/16 via 172.16.0.1 dev one onlink table 1000
route add blackhole 10.7.0.0/16
route add 10.8.0.0/16 via 10.1.0.1
route del 10.8.0.0/16
route del 10.8.0.0/16
route add default via fd00::1 dev one
-6 route add fd01::/64 dev one
-6 route del fd01::/64";

#[test]
fn ours_changes_what_iproute_changes() {
    if !(has("ip") && can_unshare(&["-n"])) {
        return;
    }
    // The shell holds its namespace until its input is closed.
    let change = |program: &str| {
        let changes: String =
            CHANGES.lines().map(|line| format!("{program} {line}; echo {line}: $?\n")).collect();
        let mut command = Command::new("unshare");
        command.args(["-n", "sh", "-c", &(changes + "exec >&-; read -r line")]);
        let mut shell = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("it runs");
        let codes = std::io::read_to_string(shell.stdout.take().expect("it is piped")).expect("text");
        (shell, codes)
    };
    let state = |shell: &Child| {
        let mut command = Command::new("nsenter");
        command.args([
            "-t",
            &shell.id().to_string(),
            "-n",
            "sh",
            "-c",
            "ip addr; ip route show table all; ip -6 route",
        ]);
        // Which of the two the kernel shows depends on when it last updated the link.
        String::from_utf8_lossy(&command.output().expect("it runs").stdout).replace("LOWERLAYERDOWN", "DOWN")
    };
    let (ours, our_codes) = change(env!("CARGO_BIN_EXE_hostos-ip"));
    let (theirs, their_codes) = change("ip");
    assert_eq!(our_codes, their_codes);
    // The kernel passes changes of carrier on to links and routes once a second.
    eventually("both namespaces are alike", Duration::from_secs(30), || {
        let ours = state(&ours);
        let theirs = state(&theirs);
        let are_alike = ours == theirs && ours.contains("default via 10.1.0.8");
        if are_alike { Ok(()) } else { Err(format!("{ours}\n--- iproute2\n{theirs}")) }
    });
    for mut shell in [ours, theirs] {
        shell.wait().expect("it ends");
    }
}
