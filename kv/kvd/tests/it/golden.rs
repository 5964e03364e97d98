//! Compares kvd's responses to scripts with golden transcripts that were recorded from etcd.
//!
//! `KV_RECORD=1` records the responses again from the installed etcd. A script line that begins with `~ ` is run but
//! not compared, and the comment above it explains why the responses differ. For cluster-specific values (IDs, times,
//! sizes and addresses), only the format is compared.

use std::path::{Path, PathBuf};

use crate::process::{KVD, Layout, has};

/// One line of a script and its output.
pub(crate) struct Block {
    pub(crate) line: String,
    pub(crate) answer: String,
}

/// Returns the command lines of a script, without comments and blank lines.
pub(crate) fn lines(script: &str) -> impl Iterator<Item = &str> {
    script.lines().map(str::trim_end).filter(|line| !line.is_empty() && !line.starts_with('#'))
}

/// Strips the marker that excludes a line from the comparison.
pub(crate) fn command(line: &str) -> &str {
    line.strip_prefix("~ ").unwrap_or(line)
}

fn recorded(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it").join(name)
}

/// Returns, for each line of a script, how many lines etcd printed in response. A test can then wait for that much
/// output. The count is zero for script lines that are not compared, and for all lines while responses are being
/// recorded.
pub(crate) fn answer_lengths(name: &str) -> impl Iterator<Item = usize> {
    let is_recording = std::env::var_os("KV_RECORD").is_some();
    let text = if is_recording { None } else { std::fs::read_to_string(recorded(name)).ok() };
    let length = |block: String| if block.starts_with("~ ") { 0 } else { block.lines().count() - 1 };
    blocks(&text.unwrap_or_default()).into_iter().map(length).chain(std::iter::repeat(0))
}

/// Runs a script against kvd and compares the responses with the recorded ones, of which there must be at least
/// `least`. If `KV_RECORD` is set, records the responses of the etcd program `reference` instead.
pub(crate) fn check_script(name: &str, reference: &str, least: usize, run: impl Fn(&str) -> Vec<Block>) {
    let path = recorded(name);
    if std::env::var_os("KV_RECORD").is_some() {
        if has(reference) {
            std::fs::write(&path, text(&run(reference))).expect("written");
        }
        return;
    }
    compare(name, least, |_| true, &run(KVD));
}

/// Compares `ours` with etcd's recorded responses to the script lines that `wanted` selects.
pub(crate) fn compare(name: &str, least: usize, wanted: impl Fn(&str) -> bool, ours: &[Block]) {
    let expected = std::fs::read_to_string(recorded(name)).expect("recorded");
    let mut expected = blocks(&expected);
    expected.retain(|block| wanted(block.lines().next().unwrap_or_default()));
    let ours = blocks(&text(ours));
    assert!(expected.len() >= least, "only {} lines: too few", expected.len());
    assert_eq!(expected.len(), ours.len(), "the script has changed: record it again");
    let differs = |(recorded_answer, ours): &(&String, &String)| {
        recorded_answer != ours && !recorded_answer.starts_with("~ ")
    };
    let different: Vec<String> = expected
        .iter()
        .zip(&ours)
        .filter(differs)
        .map(|(recorded_answer, ours)| format!("etcd:  {recorded_answer}\nours:  {ours}\n"))
        .collect();
    assert!(different.is_empty(), "{} of {} differ:\n{}", different.len(), ours.len(), different.join("\n"));
}

fn text(blocks: &[Block]) -> String {
    blocks.iter().map(|block| format!("$ {}\n{}\n", block.line, block.answer.trim_end())).collect()
}

fn blocks(text: &str) -> Vec<String> {
    // Mask the time left on leases of 60 or 100 seconds, because it varies from run to run.
    let text = (30..100).fold(text.to_owned(), |text, left| {
        let text = text.replace(&format!("\"TTL\":\"{left}\""), "\"TTL\":\"LEFT\"");
        let text = text.replace(&format!("\"TTL\" : {left}\n"), "\"TTL\" : LEFT\n");
        text.replace(&format!("remaining({left}s)"), "remaining(LEFT)")
    });
    let text: String = text.lines().flat_map(|line| [shape(line), "\n".to_owned()]).collect();
    format!("\n{text}").split("\n$ ").skip(1).map(|block| block.trim_end().to_owned()).collect()
}

/// Normalises a table's column widths, which vary because one member ID in sixteen is a digit shorter.
fn shape(line: &str) -> String {
    if !line.starts_with("+-") && !line.starts_with("| ") {
        return line.to_owned();
    }
    let mut last = '\0';
    line.chars().filter(|&c| std::mem::replace(&mut last, c) != c || !"- ".contains(c)).collect()
}

/// Replaces cluster-specific values with placeholders.
pub(crate) fn normalise(text: &str, layout: &Layout) -> String {
    let text = text.replace(&layout.client, "CLIENT").replace(&layout.peer, "PEER");
    let text = text.replace(layout.client.trim_start_matches("http://"), "CLIENT");
    // How many elections there were does not matter.
    let text = (1..9).fold(text, |text, term| {
        let text = text.replace(&format!("\"raft_term\":{term}}}"), "\"raft_term\":TERM}");
        let text = text.replace(&format!("\"raft_term\":{term},"), "\"raft_term\":TERM,");
        text.replace(&format!("\"RaftTerm\" : {term}\n"), "\"RaftTerm\" : TERM\n")
    });
    let out = mask_ids(&text);
    let time = |line: &str| line.split_once("took = ").map(|(before, _)| format!("{before}took = TIME"));
    let lines = out.lines().map(|line| time(line).unwrap_or_else(|| line.trim_end().to_owned()));
    lines.collect::<Vec<_>>().join("\n")
}

/// Replaces random 64-bit IDs: hexadecimal IDs with `ID`, and decimal IDs with `NUMBER`.
///
/// About one hexadecimal ID in 1,500 has no letter, and so looks decimal. A number of up to 16 digits therefore counts
/// as decimal only if it is a field's value, after a colon.
fn mask_ids(text: &str) -> String {
    let is_separator = |letter: char| !letter.is_ascii_alphanumeric();
    let mut masked = String::new();
    for piece in text.split_inclusive(is_separator) {
        let word = piece.trim_end_matches(is_separator);
        // Hashes and TTLs have up to ten digits.
        let is_id = word.len() > 10 && word.bytes().all(|byte| byte.is_ascii_hexdigit());
        let is_value = masked.trim_end_matches(' ').ends_with(':');
        let is_decimal = word.bytes().all(|byte| byte.is_ascii_digit()) && (is_value || word.len() > 16);
        masked += match (is_id, is_decimal) {
            (true, true) => "NUMBER",
            (true, false) => "ID",
            (false, _) => word,
        };
        masked += &piece[word.len()..];
    }
    masked
}

#[test]
fn an_id_is_masked_whatever_its_digits() {
    for (text, masked) in [
        ("lease 694d77aa9e38260f revoked", "lease ID revoked"),
        ("lease 6940771293382601 revoked", "lease ID revoked"),
        ("lock/d77aa9e38260f", "lock/ID"),
        (r#"{"ID":6940771293382601}"#, r#"{"ID":NUMBER}"#),
        (r#""Lease" : 69407712933826"#, r#""Lease" : NUMBER"#),
        ("CLIENT, 1819444924", "CLIENT, 1819444924"),
        // An ID in the wrong base still differs from the recording.
        ("lease 7587852521871320591 revoked", "lease NUMBER revoked"),
        (r#""Lease" : 694d77aa9e38260f"#, r#""Lease" : ID"#),
    ] {
        assert_eq!(mask_ids(text), masked);
    }
}
