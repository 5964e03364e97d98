//! Prints responses in etcdctl's formats: simple text, JSON, one field per line, a table, or raw protobuf.

use kv_api::{etcdserverpb::ResponseHeader, mvccpb::KeyValue};
use prost::Message;

use crate::{CliError, json};

/// How replies are printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    Simple,
    Json,
    Fields,
    Table,
    Protobuf,
}

impl Format {
    pub(crate) fn parse(text: &str) -> Result<Self, CliError> {
        match text {
            "simple" => Ok(Self::Simple),
            "json" => Ok(Self::Json),
            "fields" => Ok(Self::Fields),
            "table" => Ok(Self::Table),
            "protobuf" => Ok(Self::Protobuf),
            _ => Err(CliError::feature("unsupported output format")),
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Output {
    pub(crate) format: Format,
    pub(crate) hex: bool,
}

impl Output {
    /// Prints a reply in the selected format. Most replies have no table format.
    pub(crate) fn reply(
        self,
        reply: &impl Message,
        json: impl FnOnce() -> String,
        simple: impl FnOnce(),
        fields: impl FnOnce(),
    ) -> Result<(), CliError> {
        match self.format {
            Format::Simple => simple(),
            Format::Json => say!("{}", json()),
            Format::Fields => fields(),
            Format::Protobuf => quiet_stdout::write(&reply.encode_to_vec()),
            Format::Table => return Err(self.unsupported()),
        }
        Ok(())
    }

    /// Prints a reply that has only a header. The simple output format prints the confirmation message `text` instead.
    pub(crate) fn done(
        self,
        reply: &impl Message,
        header: Option<&ResponseHeader>,
        text: &str,
    ) -> Result<(), CliError> {
        let json = || json::object(&[("header", json::header(header))]);
        self.reply(reply, json, || say!("{text}"), || header_fields(header))
    }

    pub(crate) fn unsupported(self) -> CliError {
        CliError::feature(format!(
            "{} not supported as output format",
            format!("{:?}", self.format).to_lowercase()
        ))
    }

    /// Prints bytes on one line, raw or in hexadecimal.
    pub(crate) fn line(self, bytes: &[u8]) {
        let mut line = if self.hex { self.text(bytes).into_bytes() } else { bytes.to_vec() };
        line.push(b'\n');
        quiet_stdout::write(&line);
    }

    /// Formats bytes for use within a message.
    pub(crate) fn text(self, bytes: &[u8]) -> String {
        if self.hex {
            return bytes.iter().map(|byte| format!("\\x{byte:02x}")).collect();
        }
        String::from_utf8_lossy(bytes).into_owned()
    }

    /// Prints a key and its value on separate lines.
    pub(crate) fn pair(self, pair: &KeyValue) {
        self.line(&pair.key);
        self.line(&pair.value);
    }
}

/// Quotes bytes as a Go string.
pub(crate) fn quoted(bytes: &[u8]) -> String {
    let mut out = String::from("\"");
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().chars() {
            match letter {
                '"' | '\\' => out.extend(['\\', letter]),
                '\n' => out.push_str("\\n"),
                '\r' => out.push_str("\\r"),
                '\t' => out.push_str("\\t"),
                '\u{7}' => out.push_str("\\a"),
                '\u{8}' => out.push_str("\\b"),
                '\u{b}' => out.push_str("\\v"),
                '\u{c}' => out.push_str("\\f"),
                '\0'..='\u{1f}' | '\u{7f}' => out.push_str(&format!("\\x{:02x}", u32::from(letter))),
                '\u{80}'..='\u{a0}' | '\u{ad}' => out.push_str(&format!("\\u{:04x}", u32::from(letter))),
                letter => out.push(letter),
            }
        }
        out.extend(chunk.invalid().iter().map(|byte| format!("\\x{byte:02x}")));
    }
    out + "\""
}

/// Prints a pair with one field per line. `prefix` distinguishes previous pairs from new pairs.
pub(crate) fn pair_fields(prefix: &str, pair: &KeyValue) {
    say!("\"{prefix}Key\" : {}", quoted(&pair.key));
    say!("\"{prefix}CreateRevision\" : {}", pair.create_revision);
    say!("\"{prefix}ModRevision\" : {}", pair.mod_revision);
    say!("\"{prefix}Version\" : {}", pair.version);
    say!("\"{prefix}Value\" : {}", quoted(&pair.value));
    say!("\"{prefix}Lease\" : {}", pair.lease);
}

/// Prints the header with one field per line.
pub(crate) fn header_fields(header: Option<&ResponseHeader>) {
    let header = header.copied().unwrap_or_default();
    say!("\"ClusterID\" : {}", header.cluster_id);
    say!("\"MemberID\" : {}", header.member_id);
    say!("\"Revision\" : {}", header.revision);
    say!("\"RaftTerm\" : {}", header.raft_term);
}

/// Prints a bordered table with centred headings and right-aligned cells.
pub(crate) fn table(head: &[&str], rows: &[Vec<String>]) {
    say!("{}", table_text(head, rows));
}

fn table_text(head: &[&str], rows: &[Vec<String>]) -> String {
    let mut widths: Vec<usize> = head.iter().map(|name| name.len()).collect();
    for row in rows {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = (*width).max(cell.chars().count());
        }
    }
    let rule: String =
        widths.iter().map(|width| format!("+{}", "-".repeat(width + 2))).collect::<String>() + "+";
    let names: String = head.iter().zip(&widths).map(|(name, width)| format!("| {name:^width$} ")).collect();
    let mut lines = vec![rule.clone(), names + "|", rule.clone()];
    for row in rows {
        let cells = row.iter().zip(&widths).map(|(cell, width)| format!("| {cell:>width$} "));
        lines.push(cells.collect::<String>() + "|");
    }
    if !rows.is_empty() {
        lines.push(rule);
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_quoted_as_go_does_it() {
        assert_eq!(quoted("ünï \"c\"\n\u{1}".as_bytes()), r#""ünï \"c\"\n\x01""#);
        assert_eq!(quoted(b"a\xffb"), r#""a\xffb""#);
    }

    #[test]
    fn tables_are_etcdctls() {
        let rows = [vec!["a".to_owned(), "1".to_owned()]];
        let expected = "+------+----+\n| NAME | ID |\n+------+----+\n|    a |  1 |\n+------+----+";
        assert_eq!(table_text(&["NAME", "ID"], &rows), expected);
    }
}
