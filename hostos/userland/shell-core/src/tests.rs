//! Tests parsing, printing and matching, which need no host. `hostos-shell` compares the rest with bash.

use crate::parse::{self, Reader};
use crate::pattern::{Pattern, Syntax};
use crate::{Encoding, print};

#[test]
fn a_command_is_read_without_the_lines_after_it() {
    let mut input = &b"if a; then\n cat <<E\ntext\nE\nfi\n\xff\0 ) archive"[..];
    let commands = Reader::new(1).read(&mut input).expect("it is valid");
    assert_eq!(commands.map(|list| list.len()), Some(1));
    assert_eq!(input, b"\xff\0 ) archive");
}

#[test]
fn a_syntax_error_has_its_token_and_line() {
    let mut reader = Reader::new(1);
    let error = reader.read(&mut &b"while a\ndo b\nfi\nc\n"[..]).expect_err("it is not valid");
    assert_eq!((error.message.as_str(), reader.line()), ("syntax error near unexpected token `fi'", 3));
}

#[test]
fn nesting_has_a_limit() {
    for opener in
        ["( ", "{ ", "$(", "${a:-", "\"$(", "$((", "<(", "a[$(", "if ", "coproc ", "f() { ", "[[ $("]
    {
        let parse = move || parse::script(opener.repeat(5000).as_bytes()).err();
        let thread = std::thread::Builder::new().stack_size(8 << 20).spawn(parse).expect("a thread");
        let error = thread.join().expect("no panic").expect("an error");
        assert!(error.message.contains("200 levels"), "{opener}: {error}");
    }
}

#[test]
fn nested_ambiguities_do_not_multiply() {
    let text = format!("{}a{}", "$(( ".repeat(40), ") )".repeat(40));
    assert!(parse::script(text.as_bytes()).is_ok());
}

#[test]
fn a_printed_function_reads_back_the_same() {
    let printed = |text: &[u8]| {
        let list = parse::script(text).expect("it is valid");
        let crate::ast::Kind::Function { body, .. } = &list[0].pipelines[0].commands[0].kind else {
            panic!("not a function")
        };
        print::function(b"f", body)
    };
    let once = printed(
        b"f() { if cat <<'A' | b; then c & fi\n$x\nA\n(d <<B)\nB\ncase e in (esac|f) ;& esac 2>&1; }",
    );
    assert_eq!(printed(&once), once);
}

#[test]
fn stars_and_repetitions_do_not_multiply() {
    let syntax = Syntax { encoding: Encoding::Utf8, has_groups: true, ignores_case: false };
    for source in ["*a".repeat(30) + "b", "+(a|aa|*(a))b".to_owned()] {
        let pattern = Pattern::new(source.as_bytes(), syntax);
        assert!(!pattern.matches(&[b'a'; 100]));
        assert!(pattern.matches(&[&[b'a'; 100][..], b"b"].concat()));
    }
}
