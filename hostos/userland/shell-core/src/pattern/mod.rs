//! Patterns with `*`, `?`, brackets and the groups of `extglob`. A backslash quotes the next character.
//!
//! Patterns are not translated to regular expressions, which lack `!(…)` and shortest matches. The matcher tracks the
//! set of reachable positions, so several stars do not multiply the running time.

mod compile;

use std::collections::BTreeSet;
use std::ops::Range;

use compile::Member;

use crate::options::Flag;
use crate::{Bytes, Encoding, State};

/// How a pattern is read and matched.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub struct Syntax {
    pub(crate) encoding: Encoding,
    pub(crate) has_groups: bool,
    pub(crate) ignores_case: bool,
}

impl Syntax {
    /// Returns the syntax that the shell's options select for `case`.
    pub fn of(state: &State) -> Self {
        Self {
            encoding: state.encoding(),
            has_groups: state.options.is_on(Flag::ExtGlob),
            ignores_case: state.options.is_on(Flag::NoCaseMatch),
        }
    }
}

/// A compiled pattern.
#[non_exhaustive]
pub struct Pattern {
    nodes: Vec<Node>,
    syntax: Syntax,
}

enum Node {
    Character(u32),
    Any,
    Set { is_negated: bool, members: Vec<Member> },
    Star,
    Group { sign: u8, alternatives: Vec<Vec<Node>> },
}

impl Pattern {
    /// Compiles a pattern. Every text is a valid pattern.
    pub fn new(text: &[u8], syntax: Syntax) -> Self {
        Self { nodes: compile::nodes(text, syntax, 0), syntax }
    }

    /// Returns whether the pattern matches the whole text.
    pub fn matches(&self, text: &[u8]) -> bool {
        match &self.nodes[..] {
            [nodes @ .., Node::Star] => !self.ends(nodes, text, 0).is_empty(),
            nodes => self.ends(nodes, text, 0).last() == Some(&text.len()),
        }
    }

    /// Returns the length of the shortest or longest matching prefix.
    pub(crate) fn prefix(&self, text: &[u8], is_longest: bool) -> Option<usize> {
        let ends = self.ends(&self.nodes, text, 0);
        if is_longest { ends.last().copied() } else { ends.first().copied() }
    }

    /// Returns the start of the shortest or longest matching suffix.
    pub(crate) fn suffix(&self, text: &[u8], is_longest: bool) -> Option<usize> {
        let matches = |start: &usize| self.matches(&text[*start..]);
        let mut starts = self.boundaries(text, 0);
        if is_longest { starts.find(matches) } else { Vec::from_iter(starts).into_iter().rfind(matches) }
    }

    /// Returns the leftmost and then longest match.
    pub(crate) fn find(&self, text: &[u8]) -> Option<Range<usize>> {
        let tries = if matches!(self.nodes.first(), Some(Node::Star)) { 1 } else { usize::MAX };
        self.boundaries(text, 0)
            .take(tries)
            .find_map(|start| Some(start..self.ends(&self.nodes, text, start).pop()?))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// Returns the pattern's text if it has no wildcard.
    pub(crate) fn literal(&self) -> Option<Bytes> {
        let mut text = Bytes::new();
        for node in &self.nodes {
            let Node::Character(code) = node else { return None };
            self.syntax.encoding.push(*code, &mut text);
        }
        Some(text)
    }

    /// Returns whether the pattern starts with a literal dot, which is required to match a hidden file.
    pub(crate) fn starts_with_dot(&self) -> bool {
        starts_with_dot(&self.nodes)
    }

    fn boundaries(&self, text: &[u8], from: usize) -> impl Iterator<Item = usize> {
        std::iter::successors(Some(from), move |&at| Some(at + self.syntax.encoding.first(&text[at..])?.1))
    }

    /// Returns the end offsets of all matches of `nodes` from `start`, in ascending order.
    fn ends(&self, mut nodes: &[Node], text: &[u8], mut start: usize) -> Vec<usize> {
        // Most attempts fail here, before anything is allocated.
        while let [node @ (Node::Character(_) | Node::Any | Node::Set { .. }), rest @ ..] = nodes {
            let Some(next) = self.step(node, text, start) else { return Vec::new() };
            start = next;
            nodes = rest;
        }
        let mut positions = vec![start];
        for node in nodes {
            let Some(&first) = positions.first() else { break };
            positions = match node {
                Node::Star => self.boundaries(text, first).collect(),
                Node::Group { sign, alternatives } => self.group_ends(*sign, alternatives, text, positions),
                _ => positions.into_iter().filter_map(|at| self.step(node, text, at)).collect(),
            };
        }
        positions
    }

    fn group_ends(
        &self,
        sign: u8,
        alternatives: &[Vec<Node>],
        text: &[u8],
        mut starts: Vec<usize>,
    ) -> Vec<usize> {
        let mut ends = BTreeSet::new();
        if matches!(sign, b'?' | b'*') {
            ends.extend(&starts);
        }
        while let Some(start) = starts.pop() {
            let once: BTreeSet<usize> =
                alternatives.iter().flat_map(|nodes| self.ends(nodes, text, start)).collect();
            if sign == b'!' {
                ends.extend(self.boundaries(text, start).filter(|end| !once.contains(end)));
                continue;
            }
            if matches!(sign, b'*' | b'+') {
                starts.extend(once.difference(&ends).filter(|&&end| end > start));
            }
            ends.extend(once);
        }
        ends.into_iter().collect()
    }

    /// Returns the position after the character at `at` if the node accepts that character.
    fn step(&self, node: &Node, text: &[u8], at: usize) -> Option<usize> {
        let (code, length) = self.syntax.encoding.first(&text[at..])?;
        let contains = |member: &Member| match *member {
            Member::Range(low, high) => (self.fold(low)..=self.fold(high)).contains(&self.fold(code)),
            Member::Class(class) => self.known(code).is_some_and(class),
        };
        let accepts = match node {
            Node::Character(wanted) => self.fold(*wanted) == self.fold(code),
            Node::Set { is_negated, members } => members.iter().any(contains) != *is_negated,
            Node::Any | Node::Star | Node::Group { .. } => true,
        };
        accepts.then_some(at + length)
    }

    fn known(&self, code: u32) -> Option<char> {
        char::from_u32(code).filter(|c| c.is_ascii() || self.syntax.encoding == Encoding::Utf8)
    }

    fn fold(&self, code: u32) -> u32 {
        if !self.syntax.ignores_case {
            return code;
        }
        self.known(code).and_then(|c| c.to_lowercase().next()).map_or(code, u32::from)
    }
}

fn starts_with_dot(nodes: &[Node]) -> bool {
    for node in nodes {
        match node {
            Node::Character(code) => return *code == u32::from(b'.'),
            Node::Group { sign, alternatives }
                if *sign != b'!' && alternatives.iter().any(|it| starts_with_dot(it)) =>
            {
                return true;
            }
            Node::Group { sign: b'?' | b'*', .. } => {}
            _ => break,
        }
    }
    false
}
