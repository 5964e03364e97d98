//! Derives the sidebar from the manual's index, as mdBook's `SUMMARY.md`.
//!
//! Each section of the index is a part of the sidebar, and each table with a subject in its first heading is a group. A
//! page is listed under its own title, where the index first links to it. In a table, only the first column counts.

use std::collections::BTreeSet;

use super::book::{Book, INDEX};
use super::commands;
use crate::markdown;

/// The page below which the commands are listed.
const COMMANDS: &str = "reference/commands.md";
/// The first heading of a table that has no subject.
const NO_SUBJECT: &str = "page";

struct Sidebar<'a> {
    book: &'a Book,
    text: String,
    listed: BTreeSet<String>,
}

/// Returns the summary, which lists every page of the book once.
pub(super) fn summary(book: &Book) -> String {
    let text = format!("# Summary\n\n[Overview]({INDEX})\n");
    let mut sidebar = Sidebar { book, text, listed: [INDEX.to_owned()].into() };
    let mut in_table = false;
    let mut depth = 0;
    for (_, line) in markdown::prose(&book.pages[INDEX]) {
        let first_cell = line.strip_prefix('|').and_then(|row| row.split('|').next()).map(str::trim);
        if let Some(part) = line.strip_prefix("## ") {
            sidebar.text += &format!("\n# {part}\n\n");
        }
        match first_cell {
            Some(subject) if !in_table && subject != NO_SUBJECT => {
                sidebar.text += &format!("- [{}]()\n", capitalised(subject));
                depth = 1;
            }
            Some(_) => {}
            None => depth = 0,
        }
        in_table = first_cell.is_some();
        for link in markdown::links(first_cell.unwrap_or(line)) {
            sidebar.add_page(link.target.split('#').next().unwrap_or_default(), depth);
        }
    }
    sidebar.text += "\n# Examples and other files\n\n";
    for path in book.pages.keys() {
        sidebar.add_page(path, 0);
    }
    sidebar.text
}

impl Sidebar<'_> {
    fn add_page(&mut self, path: &str, depth: usize) {
        let book = self.book;
        let Some(page) = book.pages.get(path) else { return };
        let title = markdown::prose(page).find_map(|(_, line)| line.strip_prefix("# "));
        self.add(title.unwrap_or(path), path, depth);
        if path == COMMANDS {
            for command in &book.commands {
                self.add(command, &commands::location(command), depth + command.split(' ').count());
            }
        }
    }

    fn add(&mut self, title: &str, path: &str, depth: usize) {
        if self.listed.insert(path.to_owned()) {
            self.text += &format!("{}- [{title}]({path})\n", "  ".repeat(depth));
        }
    }
}

fn capitalised(text: &str) -> String {
    let mut characters = text.chars();
    characters.next().into_iter().flat_map(char::to_uppercase).chain(characters).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const INDEX_PAGE: &str = "\
# Documentation

## Start

Read [this](b.md#top).

## Guides

| servers | about |
| --- | --- |
| [One](a.md), [again](b.md) | with [an example](c.md) |

| page | about |
| --- | --- |
| [All](reference/commands.md) | flags |
";

    const SUMMARY: &str = "\
# Summary

[Overview](README.md)

# Start

- [B](b.md)

# Guides

- [Servers]()
  - [A](a.md)
- [Commands](reference/commands.md)
  - [tool](commands/tool.md)
    - [tool ls](commands/tool-ls.md)

# Examples and other files

- [C](c.md)
";

    #[test]
    fn the_sidebar_follows_the_index_and_lists_each_page_once() {
        let pages = [
            (INDEX, INDEX_PAGE),
            ("a.md", "# A"),
            ("b.md", "# B"),
            ("c.md", "# C"),
            (COMMANDS, "# Commands"),
            ("commands/tool.md", "# tool"),
            ("commands/tool-ls.md", "# tool ls"),
        ];
        let book = Book {
            pages: pages.map(|(path, page)| (path.to_owned(), page.to_owned())).into(),
            commands: vec!["tool".to_owned(), "tool ls".to_owned()],
            ..Book::default()
        };
        assert_eq!(summary(&book), SUMMARY);
    }
}
