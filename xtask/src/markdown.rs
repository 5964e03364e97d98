//! Finds the links and the prose of the project's Markdown, for `tidy` and for the manual's site. Only inline links are
//! recognised, because the project writes no others.

use std::ops::Range;

/// A relative link, or a picture.
pub(crate) struct Link<'a> {
    /// The position of `[text](target)` in the page.
    pub(crate) range: Range<usize>,
    pub(crate) text: &'a str,
    pub(crate) target: &'a str,
}

/// Returns the lines outside of code blocks, each with its position in the page.
pub(crate) fn prose(page: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut end = 0;
    let mut in_block = false;
    page.split_inclusive('\n').filter_map(move |line| {
        let start = end;
        end += line.len();
        let is_fence = line.trim_start().starts_with("```");
        in_block ^= is_fence;
        (!in_block && !is_fence).then_some((start, line.trim_end()))
    })
}

/// Returns the relative links outside of code, in the order of the page.
pub(crate) fn links(page: &str) -> Vec<Link<'_>> {
    let mut links = Vec::new();
    let mut brackets = Vec::new();
    let mut in_code = false;
    for (start, line) in prose(page) {
        // Code may continue in the next line, but not in the next paragraph.
        in_code &= !line.is_empty();
        for (at, mark) in line.match_indices(['`', '[', ']']) {
            match mark {
                "`" => in_code = !in_code,
                _ if in_code => {}
                "[" => brackets.push(start + at),
                _ => links.extend(brackets.pop().and_then(|open| link_at(page, open, start + at))),
            }
        }
    }
    links
}

/// Returns the relative link whose text is between the brackets at `open` and `close`, if there is one.
fn link_at(page: &str, open: usize, close: usize) -> Option<Link<'_>> {
    let (target, _) = page[close..].strip_prefix("](")?.split_once(')')?;
    let range = open..close + "]()".len() + target.len();
    (!target.contains(':')).then_some(Link { range, text: &page[open + 1..close], target })
}

/// Returns where a link on `page` leads. Both `page` and the result are relative to the root of the checkout.
pub(crate) fn resolve(page: &str, target: &str) -> String {
    if target.starts_with('#') {
        return format!("{page}{target}");
    }
    let mut parts: Vec<&str> = page.split('/').collect();
    parts.pop();
    for part in target.split('/').filter(|part| *part != ".") {
        if part != ".." || parts.pop().is_none() {
            parts.push(part);
        }
    }
    parts.join("/")
}

#[cfg(test)]
mod tests {
    #[test]
    fn links_are_found_only_outside_of_code() {
        let page = "[`a[0]`](one.md#x), `[b](code)`, [c](https://example.com), `wrapped\ncode` [d\ne](two)\n\
                    ```sh\n[f](block)\n```\n[not a link] ![g](g.png)";
        let found = super::links(page);
        let found =
            Vec::from_iter(found.iter().map(|link| (&page[link.range.clone()], link.text, link.target)));
        let expected = [
            ("[`a[0]`](one.md#x)", "`a[0]`", "one.md#x"),
            ("[d\ne](two)", "d\ne", "two"),
            ("[g](g.png)", "g", "g.png"),
        ];
        assert_eq!(found, expected);
    }
}
