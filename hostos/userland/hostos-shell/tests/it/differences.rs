//! Tests of the shell's deliberate differences from bash. See docs/reference/shell.md.

use crate::shell::{OURS, run};

fn assert_prints(script: &str, expected: &str) {
    let output = run(OURS, &format!("exec 2>&1\n{script}")).stdout;
    assert!(output.contains(expected), "{script}: {output}");
}

#[test]
fn what_is_missing_is_an_error_by_name() {
    for (script, name) in [
        ("bind x", "bind"),
        ("fc -l", "fc"),
        ("set -k", "keyword"),
        ("shopt -s cdspell", "cdspell"),
        ("printf %a 1", "%a"),
    ] {
        assert_prints(
            &format!("{script} || echo failed"),
            &format!(r"{name}: not supported by this shell\nfailed"),
        );
    }
}

#[test]
fn a_variable_that_only_shows_state_cannot_be_assigned() {
    assert_prints("DIRSTACK[1]=/", "DIRSTACK: readonly variable");
}

#[test]
fn limits_are_errors_that_the_shell_survives() {
    for (script, message) in [
        ("f() { f; }; f", "nested too deeply"),
        ("a='eval $a'; $a", "nested too deeply"),
        ("a=a; echo $((a))", "recursion level"),
        ("a='b[a]'; echo $((a))", "recursion level"),
        ("declare -n a='b[$a]'; echo $a", "recursion level"),
        ("echo {1..99999999999}", "20000000 words"),
        ("printf %999999999999d 1", "at most 100000000"),
    ] {
        assert_prints(
            &format!(
                "ulimit -Ss 8192; out=$($SH -c '{}\necho alive' 2>&1); [[ $out = *alive ]] && echo $out",
                script.replace('\'', r"'\''")
            ),
            message,
        );
    }
}

#[test]
fn files_with_a_byte_order_mark_and_crlf_run() {
    assert_prints(
        r"printf '\357\273\277a=1\r\nif :; then\r\necho $a.\r\nfi\r\n' >f; $SH f; . ./f",
        r"1.\n1.\n",
    );
}
