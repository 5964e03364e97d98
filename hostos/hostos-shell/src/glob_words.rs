//! Finds the patterns in a script that need [`glob`], and replaces them. Lines keep their numbers.

use std::ops::Range;

use brush_parser::SourceSpan;
use brush_parser::ast::{Assignment, AssignmentValue, IoRedirect};
use brush_parser::word::{self, WordPiece, WordPieceWithSource};

use crate::errors::Shell;
use crate::glob::{self, Position};
use crate::walk::{Node, Role};
use crate::words;

const WILDCARDS: [char; 4] = ['*', '?', '[', '('];

type Edit = (Range<usize>, String);

/// The text with such patterns replaced; none if it has none, or does not parse.
pub(crate) fn replace(shell: &Shell, text: &str) -> Option<String> {
    if !may_have_pattern(text) {
        return None;
    }
    let mut tree = shell.parse_string(text).ok()?;
    let offsets = text.char_indices().map(|(at, _)| at).collect();
    let mut finder = Finder { shell, text, offsets, edits: Vec::new() };
    finder.visit(Node::Program(&mut tree));
    apply(text, finder.edits).filter(|replaced| shell.parse_string(replaced).is_ok())
}

/// Spares most scripts the second parse.
fn may_have_pattern(text: &str) -> bool {
    let mut after_wildcard = text.split_whitespace().filter_map(|word| word.split_once(['*', '?', '[']));
    after_wildcard.any(|(_, rest)| rest.replace("/}", "").contains('/'))
        || ["@(", "!(", "+("].iter().any(|extended| text.contains(extended))
}

pub(crate) fn apply(text: &str, mut edits: Vec<Edit>) -> Option<String> {
    edits.sort_by_key(|(range, _)| range.start);
    let (mut result, mut done) = (String::new(), 0);
    for (range, replacement) in &edits {
        result.extend([text.get(done..range.start)?, replacement]);
        done = range.end;
    }
    (!edits.is_empty()).then(|| result + &text[done..])
}

struct Finder<'a> {
    shell: &'a Shell,
    text: &'a str,
    /// Of each character, since the parser counts those.
    offsets: Vec<usize>,
    edits: Vec<Edit>,
}

impl Finder<'_> {
    fn visit(&mut self, mut node: Node<'_>) {
        match &node {
            Node::Word(word, role) => {
                if let Some(loc) = &word.loc {
                    let position = (*role == Role::Argument).then_some(Position::Argument);
                    self.visit_word(&word.value, &mut self.span(loc), position);
                }
            }
            Node::Assignment(assignment, _) => self.visit_assignment(assignment),
            Node::Redirect(IoRedirect::HereDocument(..)) => {}
            _ => node.children(&mut |child| self.visit(child)),
        }
    }

    fn visit_assignment(&mut self, assignment: &Assignment) {
        let mut span = self.span(&assignment.loc);
        match &assignment.value {
            AssignmentValue::Scalar(word) => {
                self.visit_word(&word.value, &mut span, None);
            }
            AssignmentValue::Array(elements) => {
                for (key, word) in elements {
                    self.visit_word(&word.value, &mut span, key.is_none().then_some(Position::Element));
                }
            }
        }
    }

    fn span(&self, loc: &SourceSpan) -> Range<usize> {
        let offset = |index: usize| self.offsets.get(index).copied().unwrap_or(self.text.len());
        offset(loc.start.index)..offset(loc.end.index)
    }

    /// Looks for the word in `span`, which then begins behind it. `position` is none where a word is not matched
    /// against files, as in `case` and `[[ ]]`.
    fn visit_word(&mut self, word: &str, span: &mut Range<usize>, position: Option<Position>) -> Option<()> {
        let rest = self.text.get(span.clone())?;
        // An array may have comments between its elements.
        let (at, _) = rest.match_indices(word).find(|(at, _)| !last_line(&rest[..*at]).contains('#'))?;
        let start = span.start + at;
        span.start = start + word.len();
        // The crate misreads a substitution between the tag of a here-document and its text.
        if last_line(&self.text[..start]).replace("<<<", "").contains("<<") {
            return None;
        }
        self.edits.push((start..span.start, replace_word(self.shell, word, position)?));
        Some(())
    }
}

fn last_line(text: &str) -> &str {
    text.rsplit_once('\n').map_or(text, |(_, line)| line)
}

fn replace_word(shell: &Shell, text: &str, position: Option<Position>) -> Option<String> {
    if !may_have_pattern(text) {
        return None;
    }
    let parse = |text: &str| word::parse(text, &shell.parser_options()).ok();
    let pieces = parse(text)?;
    let Some(position) = position.filter(|_| ends_without_wildcard(text, &pieces)) else {
        return apply(text, in_substitutions(&pieces, &|inner| replace(shell, inner)));
    };
    // The word is first expanded under `set -f`, which its commands must not inherit.
    let matching =
        |inner: &str| Some(format!("set +f; {}", replace(shell, inner).as_deref().unwrap_or(inner)));
    let nested = apply(text, in_substitutions(&pieces, &matching));
    let text = nested.as_deref().unwrap_or(text);
    let marked = |piece: &WordPieceWithSource| match words::is_quoted(&piece.piece) {
        true => format!("{0}{1}{0}", glob::QUOTE, source(text, piece)),
        false => source(text, piece).to_owned(),
    };
    Some(glob::call(&parse(text)?.iter().map(marked).collect::<String>(), position))
}

fn source<'a>(word: &'a str, piece: &WordPieceWithSource) -> &'a str {
    word.get(piece.start_index..piece.end_index).unwrap_or_default()
}

pub(crate) fn in_substitutions(
    pieces: &[WordPieceWithSource],
    change: &dyn Fn(&str) -> Option<String>,
) -> Vec<Edit> {
    let edits = |piece: &WordPieceWithSource| match &piece.piece {
        WordPiece::DoubleQuotedSequence(inner) => in_substitutions(inner, change),
        WordPiece::CommandSubstitution(text) | WordPiece::BackquotedCommandSubstitution(text) => {
            let range = piece.start_index..piece.end_index;
            change(text).map(|text| (range, format!("$( {text} )"))).into_iter().collect()
        }
        _ => Vec::new(),
    };
    pieces.iter().flat_map(edits).collect()
}

/// Whether a directory has a wildcard and the last component, in some alternative, may have none.
fn ends_without_wildcard(word: &str, pieces: &[WordPieceWithSource]) -> bool {
    let shape = pieces.iter().map(|piece| match &piece.piece {
        WordPiece::Text(text) => text.as_str(),
        _ if source(word, piece).contains('/') => "/",
        _ => "",
    });
    shape.collect::<String>().rsplit_once('/').is_some_and(|(directories, last)| {
        directories.contains(WILDCARDS) && (!last.contains(WILDCARDS) || last.contains('}'))
    })
}
