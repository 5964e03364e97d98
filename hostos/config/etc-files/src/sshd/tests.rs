//! Tests which logins an `sshd_config` allows, and which lines are reported.

use super::*;
use crate::files::of;

fn config(text: &str) -> Config {
    Config::read(&of(&[(PATH, text)]), PATH)
}

/// Returns the settings for the user `ann`, and the keyword that denies her access, if any. She is in the groups `ann`
/// and `ops`, and connects from 10.1.2.3.
fn for_ann(config: &Config) -> (Settings, Option<&'static str>) {
    let groups = ["ann", "ops"].map(str::to_owned);
    let address = "10.1.2.3".parse().unwrap();
    let server = "10.0.0.1:22".parse().unwrap();
    let client = Client { user: "ann", uid: 1000, groups: &groups, address, server };
    assert_eq!(config.error, None);
    let settings = config.settings(&client);
    let refusal = settings.refusal(&client);
    (settings, refusal)
}

#[test]
fn access_rules_decide_as_in_openssh() {
    for (text, refusal) in [
        ("", None),
        ("AllowUsers core", Some("AllowUsers")),
        ("allowusers=core\r\nAllowUsers \"a?n\" # and Ann", None),
        ("AllowUsers Ann", Some("AllowUsers")),
        ("AllowUsers core,ann", Some("AllowUsers")),
        ("AllowUsers ann@10.0.0.0/8", None),
        ("AllowUsers ann@10.*,!10.1.2.3", Some("AllowUsers")),
        ("AllowUsers ann\nDenyUsers a*", Some("DenyUsers")),
        ("AllowUsers ann\nAllowGroups wheel", Some("AllowGroups")),
        ("AllowGroups wheel o*", None),
        ("DenyGroups ops", Some("DenyGroups")),
        ("PermitRootLogin no", None),
        ("AllowUsers ann\nMatch Address 10.0.0.0/8\nAllowUsers core", Some("AllowUsers")),
        ("DenyUsers ann\nMatch Group ops LocalPort 22\nDenyUsers bob", None),
        ("Match Group *,!ops\nDenyUsers *", None),
        ("Match User !bob\nDenyUsers *", None),
        ("Match User bob\nMatch all\nPubkeyAuthentication NO", Some("PubkeyAuthentication")),
        ("AuthenticationMethods publickey,password publickey", None),
        ("AuthenticationMethods publickey,publickey", Some("AuthenticationMethods")),
        ("Match Group ops\nChrootDirectory %h", Some("ChrootDirectory")),
        ("ChrootDirectory /jail\nMatch User=ann\nChrootDirectory none", None),
    ] {
        assert_eq!(for_ann(&config(text)).1, refusal, "{text}");
    }
}

#[test]
fn the_first_value_counts_and_a_block_ends_with_its_file() {
    let drop_ins = [
        ("/etc/ssh/sshd_config.d/10.conf", "MaxSessions 1\nMatch User bob\nPermitTTY yes"),
        ("/etc/ssh/sshd_config.d/20.conf", "MaxSessions 2\nPermitTTY no"),
        ("/etc/ssh/sshd_config.d/30.off", "DenyUsers *"),
        ("/etc/ssh/bob", "Match all\nDenyUsers *"),
    ];
    for (main, sessions) in [
        ("MaxSessions 3", 1),
        ("MaxSessions 3\nInclude sshd_config.d/*.conf", 3),
        ("Match User bob\nInclude /etc/ssh/bob\nMatch User ann\nMaxSessions 4\nMatch all\nMaxSessions 5", 4),
    ] {
        let (settings, refusal) =
            for_ann(&Config::read(&of(&[&drop_ins[..], &[(PATH, main)]].concat()), PATH));
        assert_eq!(
            (settings.number("MaxSessions"), settings.word("PermitTTY")),
            (Some(sessions), Some("no"))
        );
        assert_eq!(refusal, None);
    }
}

#[test]
fn an_error_in_what_may_be_an_access_rule_is_not_valid() {
    for text in [
        "AllowUser core",
        "AlowUsres core",
        "UsersAllowed core",
        "DenyHosts 10.0.0.1",
        "DisableRootLogin yes",
        "PubkeyAuthentification no",
        "RSAMinSize big",
        "Macth User bob",
        "Host 10.0.0.1",
        "Inlcude rules",
        "DenyUsers ann\n  bob carl",
        "DenyUsers ann\n  Bob carl",
        "DenyUsers ann\n  McDonald carl",
        "AllowUsers",
        "AllowUsers \"core",
        "DenyUsers a@10.0.0.1/8",
        "AllowTcpForwarding nope",
        "Port 0",
        "Ciphers arcfour",
        "Match User",
        "Match Colour red",
        "Match User a\nPort 2222",
        "Include sshd_config sshd_config",
    ] {
        let error = config(text).error.expect(text);
        assert_eq!((error.path.as_str(), error.line), (PATH, text.lines().count()), "{text}");
    }
}

#[test]
fn other_invalid_lines_are_named_and_the_rules_around_them_hold() {
    for line in [
        "UseRoaming no",
        "ServerAliveInterval 60",
        "SendEnv LANG",
        "UseBlacklist yes",
        "PasswordAuthentification no",
        "PermitEmptyPassword no",
        "ClientAliveInterval often",
        "printmotd",
    ] {
        for (user, refusal) in [("ann", None), ("bob", Some("AllowUsers"))] {
            let config = config(&format!("{line}\nAllowUsers {user}"));
            assert!(
                matches!(&config.problems[..], [it] if it.line == 1 && it.message.ends_with("ignored")),
                "{line}"
            );
            assert_eq!(for_ann(&config).1, refusal, "{line}");
        }
    }
}

#[test]
fn only_lines_without_effect_are_named() {
    let text = "PasswordAuthentication no\nPasswordAuthentication yes\nSubsystem sftp /usr/lib/ssh/sftp-server\n\
                HostCertificate /etc/ssh/cert.pub\nLoginGraceTime 1m30s\nMatch User a\nBanner /etc/issue\nChrootDirectory /";
    let config = config(text);
    assert_eq!(config.problems.iter().map(|problem| problem.line).collect::<Vec<_>>(), [2, 4, 7, 8]);
    assert_eq!(config.global().time("LoginGraceTime"), Some(Duration::from_secs(90)));
}

#[test]
fn ports_and_addresses_combine() {
    let listen = |text| config(text).listen().map(|all| format!("{all:?}"));
    assert_eq!(listen("AddressFamily any"), None);
    assert_eq!(listen("Port 2222").unwrap(), "[0.0.0.0:2222, [::]:2222]");
    assert_eq!(listen("AddressFamily inet").unwrap(), "[0.0.0.0:22]");
    let text = "ListenAddress 10.0.0.1\nListenAddress [::1]:9\nPort 1\nPort 2";
    assert_eq!(listen(text).unwrap(), "[10.0.0.1:1, 10.0.0.1:2, [::1]:9]");
}
