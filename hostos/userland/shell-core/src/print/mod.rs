//! Prints commands in the layout of bash's `declare -f`. The text parses to the same commands, so it can pass functions
//! to other shells.

mod compound;

use std::rc::Rc;

use crate::Bytes;
use crate::ast::{Assignment, Chain, Command, Document, Kind, Pipeline, Redirect};

/// Formats the definition of a function.
pub fn function(name: &[u8], body: &Command) -> Bytes {
    let mut printer = Printer::default();
    printer.function(name, body);
    printer.flush_documents();
    printer.out
}

/// Formats a function as the value of an environment variable, which must start with `() {`.
pub fn exported_function(body: &Command) -> Bytes {
    b"() ".iter().copied().chain(function(b"", body).into_iter().skip_while(|&byte| byte != b'{')).collect()
}

/// Formats a pipeline on one line, as `jobs` shows it.
pub fn stages(commands: &[Rc<Command>]) -> Bytes {
    let mut printer = Printer { is_one_line: true, ..Printer::default() };
    printer.stages(commands);
    printer.out
}

/// Formats a chain on one line, as `jobs` shows it.
pub fn chain(chain: &Chain) -> Bytes {
    let mut printer = Printer { is_one_line: true, ..Printer::default() };
    chain.pipelines.iter().for_each(|pipeline| printer.pipeline(pipeline));
    printer.out
}

/// Formats a command for `BASH_COMMAND`, which holds only the first line of `for` and `case`.
pub fn head(command: &Command) -> Bytes {
    let mut printer = Printer::default();
    match command.kind {
        Kind::For { .. } | Kind::ArithmeticFor { .. } | Kind::Case { .. } => printer.head(&command.kind),
        _ => printer.command(command),
    }
    printer.out
}

pub(crate) fn assignment(assignment: &Assignment, value: &[u8]) -> Bytes {
    let mut printer = Printer::default();
    printer.put(&assignment.name);
    if let Some(subscript) = &assignment.element.subscript {
        printer.put("[").put(&subscript.text).put("]");
    }
    printer.put(if assignment.element.appends { "+=" } else { "=" }).put(value);
    printer.out
}

#[derive(Default)]
struct Printer {
    out: Bytes,
    depth: usize,
    is_one_line: bool,
    /// The here-documents whose text must be printed when the current line ends.
    documents: Vec<Rc<Document>>,
}

impl Printer {
    fn put(&mut self, text: impl AsRef<[u8]>) -> &mut Self {
        self.out.extend(text.as_ref());
        self
    }

    fn new_line(&mut self) -> &mut Self {
        if self.is_one_line {
            return if self.out.ends_with(b" ") { self } else { self.put(" ") };
        }
        self.flush_documents();
        self.put(format!("\n{}", "    ".repeat(self.depth)))
    }

    fn flush_documents(&mut self) {
        if !self.documents.is_empty() {
            self.put("\n");
        }
        for document in std::mem::take(&mut self.documents) {
            self.out.extend(document.body.get().into_iter().flatten());
            self.put(&document.delimiter).put("\n");
        }
    }

    fn list(&mut self, list: &[Chain], is_terminated: bool) -> &mut Self {
        for (index, chain) in list.iter().enumerate() {
            let is_last = index + 1 == list.len();
            chain.pipelines.iter().for_each(|pipeline| self.pipeline(pipeline));
            if chain.is_background {
                self.put(if is_last { " &" } else { " & " });
                continue;
            }
            if is_terminated || !is_last {
                match self.documents.is_empty() || self.is_one_line {
                    true => self.out.push(b';'),
                    false => self.flush_documents(),
                }
            }
            if !is_last {
                self.new_line();
            }
        }
        self
    }

    fn pipeline(&mut self, pipeline: &Pipeline) {
        let prefixes = [
            (pipeline.needs_success == Some(true), " && "),
            (pipeline.needs_success == Some(false), " || "),
            (pipeline.is_timed, "time "),
            (pipeline.has_posix_times, "-p "),
            (pipeline.is_negated, "! "),
        ];
        self.out.extend(prefixes.iter().filter(|(applies, _)| *applies).flat_map(|(_, text)| text.bytes()));
        self.stages(&pipeline.commands);
    }

    fn stages(&mut self, commands: &[Rc<Command>]) {
        for (index, command) in commands.iter().enumerate() {
            self.put(if index > 0 { " | " } else { "" }).command(command);
        }
    }

    fn command(&mut self, command: &Command) {
        let start = self.out.len();
        self.kind(&command.kind);
        for redirect in &command.redirects {
            self.put(if self.out.len() > start { " " } else { "" }).redirect(redirect);
        }
    }

    fn redirect(&mut self, redirect: &Redirect) {
        let Redirect { descriptor, variable, operator, target, document } = redirect;
        let duplicates = operator.ends_with('&');
        let is_usual = *descriptor == i32::from(!operator.starts_with('<'));
        if let Some(name) = variable {
            self.put("{").put(name).put("}");
        } else if !is_usual || (duplicates && crate::text::is_digits(&target.text)) {
            self.put(descriptor.to_string());
        }
        let is_attached = duplicates || (document.is_some() && !target.text.starts_with(b"-"));
        self.put(operator).put(if is_attached { "" } else { " " }).put(&target.text);
        self.documents.extend(document.clone());
    }
}
