//! Tests which files are refused and how lines are ordered. `engine-net` compares the rules' effect with iptables.

use super::*;

fn filter(lines: &str) -> Result<Ruleset, ParseError> {
    parse(&format!("*filter\n{lines}\nCOMMIT\n"), false, &|name| name.replace("ens3", "eth0"))
}

fn input(lines: &str) -> Vec<Rule> {
    filter(lines).unwrap().tables.remove(0).chains.remove(0).rules
}

#[test]
fn what_is_not_understood_is_refused_by_name_and_line() {
    for (line, expected) in [
        ("-A INPUT -m geoip --src-cc XX -j DROP", "the match `geoip` is not supported"),
        ("-A INPUT -j NFQUEUE", "`NFQUEUE` is neither"),
        ("-A INPUT -j ACCEPT --log-prefix x", "the option `--log-prefix`"),
        ("-A INPUT -j ACCEPT -j DROP", "the option `-j`"),
        ("-A INPUT --dport 22 -j ACCEPT", "needs `-p tcp` or `-p udp`"),
        ("-A INPUT ! -p tcp --dport 22 -j ACCEPT", "needs `-p tcp`"),
        ("-A INPUT -p tcp --dport 70000", "`70000` is not a valid"),
        ("-A INPUT -s example.com", "`example.com` is not a valid"),
        ("-A INPUT -s fd00::1", "`fd00::1` is not a valid"),
        ("-A INPUT -s 10.0.0.0/33", "is not a valid"),
        ("-A INPUT -m limit ! --limit 1/s", "cannot be negated"),
        ("-A INPUT -m recent --name a", "needs one of"),
        ("-A INPUT -i en+", "write `eth+`"),
        ("-A INPUT -o eth0", "cannot be used in INPUT"),
        ("-A INPUT -j MASQUERADE", "cannot be used in INPUT of the table filter"),
        ("-A INPUT -m comment --comment \"open", "not closed"),
        ("-A WEB -j ACCEPT", "`WEB` is not declared"),
        ("-A DOCKER-USER -j DOCKER-USER", "a loop"),
        ("-D INPUT 1", "is not supported"),
        (":DOCKER - [0:0]", "is Docker's"),
        (":INPUT REJECT [0:0]", "cannot have the policy"),
        ("[0:0]", "is not supported"),
    ] {
        let error = filter(line).unwrap_err();
        assert!(error.line == 2 && error.message.contains(expected), "{line}: {error}");
    }
    for (text, expected) in [("", "no table"), ("*filter\n", "COMMIT"), ("-A INPUT", "expected a table")] {
        assert!(parse(text, false, &|name| name.into()).unwrap_err().message.contains(expected), "{text}");
    }
}

#[test]
fn rules_are_appended_inserted_and_flushed() {
    let rules = input("-A INPUT\n-F INPUT\n[3:120] -A INPUT\n-I INPUT\n-I INPUT 2 -j DROP");
    assert_eq!(rules.iter().map(|rule| rule.line).collect::<Vec<_>>(), [5, 6, 4]);
}

#[test]
fn lists_of_addresses_multiply() {
    assert_eq!(input("-A INPUT -s 10.0.0.1,10.0.0.2 -d 10.1.0.0/16,10.2.0.0/16,0/0")[0].variants.len(), 6);
}

#[test]
fn spellings_mean_the_same() {
    assert_eq!(
        input(
            "-A INPUT -m limit --limit=5/m -i ens3 -s 10.1.2.3/255.0.0.0 -p TCP --dport ssh --syn -j ACCEPT"
        ),
        input(
            "-A INPUT -p 6 -i eth0 -s 10.0.0.0/8 -m limit --limit 5/min -m tcp --dport 22 \
             --tcp-flags FIN,SYN,RST,ACK SYN -m comment --comment \"a \\\" b\" -j ACCEPT"
        )
    );
}

#[test]
fn gaps_are_what_no_range_covers() {
    assert_eq!(
        values::gaps(vec![(443, 443), (80, 90), (85, 86), (91, 91)]),
        [(0, 79), (92, 442), (444, 65535)]
    );
    assert_eq!(values::gaps(vec![(0, 5), (6, 65535)]), []);
}

#[test]
fn a_connection_counts_as_blocked_only_if_no_path_accepts_it() {
    let closed = ":INPUT DROP [0:0]\n:own - [0:0]\n-A INPUT -i lo -j ACCEPT\n\
                  -A INPUT -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT";
    for (start, rules, expected) in [
        ("", "", false),
        ("", "-A INPUT -p tcp --syn -j REJECT", true),
        ("", "-A INPUT -p tcp ! --syn -j DROP", false),
        ("", "-A INPUT -i eth1 -j DROP", false),
        ("", "-A INPUT ! -i lo -p tcp --dport 1:1024 -j DROP", true),
        ("", "-A INPUT -p tcp -m recent --update --hitcount 5 -j DROP", false),
        (closed, "", true),
        (closed, "-A INPUT -p tcp --dport 22 -j ACCEPT", false),
        (closed, "-A INPUT -p udp --dport 22 -j ACCEPT", true),
        (closed, "-A INPUT -p tcp -m multiport --dports 22,80 -j ACCEPT", false),
        (closed, "-A INPUT -p tcp -m multiport --dports 21,80 -j ACCEPT", true),
        (closed, "-A INPUT -s 10.0.0.0/8,192.0.2.0/24 -j ACCEPT", false),
        (closed, "-A INPUT -s 10.0.0.0/8 -j ACCEPT", true),
        (closed, "-A INPUT -i eth0 -m limit -j ACCEPT", false),
        (closed, "-A INPUT -j own\n-A own -j LOG\n-A INPUT -j ACCEPT", false),
        (closed, "-A INPUT -g own\n-A INPUT -j ACCEPT", true),
        (closed, "-A INPUT -j own\n-A own -j DROP\n-A INPUT -j ACCEPT", true),
    ] {
        let ruleset = filter(&format!("{start}\n{rules}")).unwrap();
        let server = "198.51.100.7:22".parse().unwrap();
        assert_eq!(ruleset.blocks("192.0.2.1".parse().unwrap(), server), expected, "{start}\n{rules}");
        assert!(!ruleset.blocks("2001:db8::1".parse().unwrap(), "[2001:db8::7]:22".parse().unwrap()));
    }
}
