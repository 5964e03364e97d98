//! Extracts commands and their output from a page of the manual.
//!
//! An `sh` block has commands to run, unless the line above it is `<!-- not run: REASON -->`. A `text` block has some
//! of the lines that the preceding commands print, in order. In a `text` block, `…` matches any part of a line, and
//! column widths are ignored.

use std::path::Path;

use anyhow::{Context, Result, bail};

/// An `sh` block.
pub(crate) struct Block {
    /// The nearest heading above the block.
    pub(crate) section: String,
    pub(crate) line: usize,
    pub(crate) script: String,
    /// The output that the page shows for the block.
    pub(crate) shown: String,
    /// The page's reason for not running the block.
    pub(crate) not_run: Option<String>,
}

/// Reads the blocks of a page, whose path is relative to the root of the checkout.
pub(crate) fn read(page: &str) -> Result<Vec<Block>> {
    // rmachine's tests include this file too, and their crate is at another depth.
    let checkout =
        Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().find(|dir| dir.join("Cargo.lock").exists());
    let text = std::fs::read_to_string(checkout.context("the crate is not in a checkout")?.join(page))?;
    parse(&text).with_context(|| format!("in {page}"))
}

fn parse(page: &str) -> Result<Vec<Block>> {
    let mut blocks: Vec<Block> = Vec::new();
    let mut section = "";
    let mut previous = "";
    let mut lines = page.lines().zip(1..);
    while let Some((text, line)) = lines.next() {
        if text.starts_with('#') {
            section = text.trim_start_matches(['#', ' ']);
        } else if let Some(language) = text.trim().strip_prefix("```") {
            let inside = lines.by_ref().map(|(text, _)| text).take_while(|text| text.trim() != "```");
            let content: String = inside.flat_map(|text| [text, "\n"]).collect();
            let reason = previous.strip_prefix("<!-- not run: ").and_then(|rest| rest.strip_suffix(" -->"));
            match (language, blocks.last_mut()) {
                ("sh", _) => blocks.push(Block {
                    section: section.to_owned(),
                    line,
                    script: content,
                    shown: String::new(),
                    not_run: reason.map(str::to_owned),
                }),
                ("text", Some(block)) => block.shown += &content,
                _ => bail!("line {line}: a block must be `sh`, or `text` with the output of one"),
            }
        }
        previous = text;
    }
    Ok(blocks)
}

/// Returns the first line of `shown` that does not appear in `printed` in the right order.
pub(crate) fn missing_line<'a>(shown: &'a str, printed: &str) -> Option<&'a str> {
    let single_spaced = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    let mut printed = printed.lines().map(single_spaced);
    shown.lines().find(|expected| !printed.any(|line| fits(&single_spaced(expected), &line)))
}

fn fits(pattern: &str, line: &str) -> bool {
    let Some((start, pattern)) = pattern.split_once('…') else { return pattern == line };
    let Some(rest) = line.strip_prefix(start) else { return false };
    (0..=rest.len()).filter_map(|skipped| rest.get(skipped..)).any(|end| fits(pattern, end))
}

#[test]
fn a_block_has_its_section_output_and_reason() -> Result<()> {
    let page = "# A\n<!-- not run: slow -->\n```sh\n# comment\n```\n```sh\nls\n```\n\n```text\nfile\n```\n";
    let [slow, list] = &parse(page)?[..] else { bail!("expected two blocks") };
    assert_eq!((slow.not_run.as_deref(), list.not_run.as_deref()), (Some("slow"), None));
    assert_eq!((&*list.section, list.line, &*list.script, &*list.shown), ("A", 6, "ls\n", "file\n"));
    assert!(parse("```bash\nls\n```").is_err());
    Ok(())
}

#[test]
fn shown_lines_must_be_printed_whole_and_in_order() {
    let printed = "pulling\nID  STATE\nx7  Running\n";
    assert_eq!(missing_line("ID STATE\n…    Running", printed), None);
    assert_eq!(missing_line("… Running\nID STATE", printed), Some("ID STATE"));
    for wrong in ["… Stopped", "ID", "… Run"] {
        assert_eq!(missing_line(wrong, printed), Some(wrong));
    }
}
