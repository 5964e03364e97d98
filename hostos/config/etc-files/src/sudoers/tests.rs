//! Tests what a `sudoers` file lets a user run, and which lines are reported.

use super::*;
use crate::files::of;

fn user(name: &str, id: u32, group: &str) -> Identity {
    Identity { name: name.into(), id, groups: vec![(group.into(), id)] }
}

fn policy(text: &str) -> Policy {
    Policy::read(&of(&[("/etc/sudoers.d/rules", text)]))
}

/// Decides a request. `line` has the target user and the command.
fn decide(policy: &Policy, caller: &Identity, line: &str) -> Verdict {
    let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
    let target = user(&words[0], if words[0] == "root" { 0 } else { 7 }, "other");
    let request = Request {
        user: caller,
        host: "web1.example",
        target: &target,
        program: &words[1],
        arguments: &words[2..],
    };
    policy.decide(&request, &|directory| if directory == "/bin" { "/usr/bin" } else { directory }.to_owned())
}

#[test]
fn the_last_matching_rule_decides() {
    for (text, line, allowed) in [
        ("", "root /usr/bin/id", false),
        ("ann ALL=(ALL) NOPASSWD:ALL", "www /usr/bin/id -u", true),
        ("%ops ALL = (ALL:ALL) NOPASSWD : ALL # all", "root /usr/bin/id", true),
        ("#1000 web? = NOPASSWD: /bin/id", "root /usr/bin/id -u", true),
        ("ann db1 = NOPASSWD: ALL", "root /usr/bin/id", false),
        ("ALL, !ann ALL = NOPASSWD: ALL", "root /usr/bin/id", false),
        ("ann ALL = NOPASSWD: ALL", "www /usr/bin/id", false),
        ("ann ALL = (ALL, !root) NOPASSWD: ALL", "root /usr/bin/id", false),
        ("ann ALL = (www) NOPASSWD: /bin/ls, /bin/id", "www /usr/bin/id", true),
        ("ann ALL = NOPASSWD: /bin/id \"\"", "root /usr/bin/id -u", false),
        ("ann ALL = NOPASSWD: /bin/systemctl restart web*", "root /usr/bin/systemctl restart web1", true),
        ("ann ALL = NOPASSWD: /bin/systemctl restart web*", "root /usr/bin/systemctl stop web1", false),
        ("ann ALL = NOPASSWD: /bin/chown a\\:b /x", "root /usr/bin/chown a:b /x", true),
        ("ann ALL = NOPASSWD: /opt/*", "root /opt/sub/tool", false),
        ("ann ALL = NOPASSWD: /opt/", "root /opt/tool", true),
        ("ann ALL = NOPASSWD: /bin/id", "root /home/ann/id", false),
        ("ann ALL = NOPASSWD: ALL, !/bin/su", "root /usr/bin/su", false),
        ("ann ALL = NOPASSWD: ALL\nann ALL = ALL", "root /usr/bin/id", false),
        ("Defaults:ann !authenticate\nann ALL = ALL", "root /usr/bin/id", true),
        (
            "User_Alias A = bob, ann\nCmnd_Alias C = /bin/ls, \\\r\n /bin/id\nA ALL = NOPASSWD: C",
            "root /usr/bin/id",
            true,
        ),
        ("ann ALL = NOPASSWD: NOEXEC: /bin/id", "root /usr/bin/id", false),
        ("ann ALL = NOTAFTER=20200101000000Z NOPASSWD: /bin/id", "root /usr/bin/id", false),
        ("Cmnd_Alias C = ^/bin/s.*$\nann ALL = NOPASSWD: ALL, !C", "root /usr/bin/su", false),
        ("Cmnd_Alias C = C\nann ALL = NOPASSWD: C", "root /usr/bin/su", false),
    ] {
        let verdict = decide(&policy(text), &user("ann", 1000, "ops"), line);
        assert_eq!(matches!(verdict, Verdict::Allowed { .. }), allowed, "{text}: {line}");
    }
}

#[test]
fn administrators_need_no_rule_and_no_password() {
    let run = |text| decide(&policy(text), &user("core", 500, "wheel"), "root /usr/bin/id");
    assert_eq!(run(""), Verdict::Allowed { set_environment: true });
    assert_eq!(run("%wheel ALL=(ALL) /bin/id"), Verdict::Allowed { set_environment: false });
    assert_eq!(run("core ALL=(ALL) !/bin/id"), Verdict::Denied);
}

#[test]
fn defaults_set_the_environment() {
    let policy =
        policy("Defaults:bob !env_keep\nDefaults env_keep += \"A B\", env_keep-=A, secure_path=/a:/b");
    let defaults = policy.defaults(&user("ann", 1, "ann"));
    assert_eq!((defaults.keep, defaults.secure_path), (vec!["B".to_owned()], Some("/a:/b".to_owned())));
    assert_eq!(policy.defaults(&user("bob", 2, "bob")).keep, [""; 0]);
}

#[test]
fn only_lines_without_effect_are_named() {
    let text = "Defaults env_reset\nDefaults use_pty\nroot ALL=(ALL) ALL\nann ALL=(ALL) ALL\nann ALL NOPASSWD: ALL\n\
                ann ALL=NOPASSWD: id\n#includedir /etc/sudoers.d\n";
    let problems = Policy::read(&of(&[("/etc/sudoers", text), ("/etc/sudoers.d/a.conf", "")])).problems;
    assert_eq!(problems.iter().map(|problem| problem.line).collect::<Vec<_>>(), [2, 4, 5, 6, 0]);
}
