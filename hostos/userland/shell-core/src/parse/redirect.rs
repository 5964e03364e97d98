//! Redirections, and the text of here-documents.

use std::cell::OnceCell;
use std::rc::Rc;

use super::Parser;
use crate::ast::{Document, Redirect};
use crate::text::{self, Reference, show};
use crate::{Bytes, Result, quote};

/// The redirection operators. An operator comes before any shorter operator that it starts with, such as `<<` before
/// `<`.
const OPERATORS: [&str; 12] = ["<<<", "<<-", "<<", "<&", "<>", "<", ">>", ">&", ">|", ">", "&>>", "&>"];

impl Parser<'_> {
    pub(super) fn redirect(&mut self) -> Result<Option<Redirect>> {
        self.skip_blanks();
        let start = self.reader.at;
        let Some(mut redirect) = self.redirect_operator() else {
            self.reader.at = start;
            return Ok(None);
        };
        redirect.target = self.word()?;
        if matches!(redirect.operator, "<<" | "<<-") {
            let delimiter = redirect.target.literal().unwrap_or(&redirect.target.text);
            let document = Rc::new(Document {
                delimiter: quote::remove(delimiter),
                is_quoted: delimiter.iter().any(|byte| b"'\"\\".contains(byte)),
                strips_tabs: redirect.operator == "<<-",
                body: OnceCell::new(),
            });
            self.documents.push(Rc::clone(&document));
            redirect.document = Some(document);
        }
        Ok(Some(redirect))
    }

    /// Parses a redirection up to, but not including, its target.
    fn redirect_operator(&mut self) -> Option<Redirect> {
        self.peek().filter(|byte| matches!(byte, b'0'..=b'9' | b'{' | b'<' | b'>' | b'&'))?;
        let prefix = self.take_while(|byte| !super::cursor::is_delimiter(byte));
        if self.sees("<(") || self.sees(">(") {
            return None;
        }
        let operator = OPERATORS.into_iter().find(|operator| self.eat(operator))?;
        let usual = i32::from(!operator.starts_with('<'));
        let (descriptor, variable) = match &prefix[..] {
            [] => (usual, None),
            _ if operator.starts_with('&') => return None,
            [b'{', name @ .., b'}'] if Reference::whole(name).is_some() => (usual, Some(name.to_vec())),
            digits => (text::number(digits)?, None),
        };
        Some(Redirect { descriptor, variable, operator, target: Default::default(), document: None })
    }

    /// Reads the here-documents of the line that has just ended.
    pub(super) fn read_documents(&mut self) {
        for document in std::mem::take(&mut self.documents) {
            document.body.get_or_init(|| self.document_body(&document));
        }
    }

    fn document_body(&mut self, document: &Document) -> Bytes {
        let mut body = Bytes::new();
        while self.peek_raw().is_some() {
            while document.strips_tabs && self.peek_raw() == Some(b'\t') {
                self.advance();
            }
            let start = self.reader.at;
            let line = self.document_line(document.is_quoted);
            match line.strip_prefix(&document.delimiter[..]) {
                Some([]) => return body,
                Some([b')', ..]) if self.is_in_substitution => {
                    self.reader.at = start + document.delimiter.len();
                    return body;
                }
                _ => body.extend(line.into_iter().chain(*b"\n")),
            }
        }
        let wanted = show(&document.delimiter);
        self.input.warn(&format!("warning: here-document delimited by end-of-file (wanted `{wanted}')"));
        body
    }

    fn document_line(&mut self, is_quoted: bool) -> Bytes {
        let mut line = Bytes::new();
        loop {
            match self.take_raw() {
                None | Some(b'\n') => return line,
                Some(b'\\') if !is_quoted => match self.take_raw() {
                    Some(b'\n') => {}
                    escaped => line.extend(std::iter::once(b'\\').chain(escaped)),
                },
                Some(byte) => line.push(byte),
            }
        }
    }
}
