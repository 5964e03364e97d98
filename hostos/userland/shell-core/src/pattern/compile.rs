//! Compiles a pattern. Every pattern is valid, because an unclosed construct is treated as literal text.

use super::{Node, Syntax};

/// The maximum nesting depth of groups. Deeper groups are treated as literal text.
const MAX_DEPTH: usize = 200;

pub(super) enum Member {
    Range(u32, u32),
    Class(fn(char) -> bool),
}

pub(super) fn nodes(mut text: &[u8], syntax: Syntax, depth: usize) -> Vec<Node> {
    let mut nodes = Vec::with_capacity(text.len());
    while let Some((&first, rest)) = text.split_first() {
        let may_be_group = syntax.has_groups && depth < MAX_DEPTH && rest.first() == Some(&b'(');
        let special = match first {
            b'?' | b'*' | b'+' | b'@' | b'!'
                if may_be_group && let Some(group) = group(text, syntax, depth) =>
            {
                Some(group)
            }
            b'*' => Some((Node::Star, rest)),
            b'?' => Some((Node::Any, rest)),
            b'[' => brackets(rest, syntax),
            _ => None,
        };
        match special {
            Some((node, rest)) => {
                nodes.push(node);
                text = rest;
            }
            None => nodes.extend(character(&mut text, syntax).map(Node::Character)),
        }
    }
    nodes
}

fn character(text: &mut &[u8], syntax: Syntax) -> Option<u32> {
    if let [b'\\', _, ..] = text {
        *text = &text[1..];
    }
    let (code, length) = syntax.encoding.first(text)?;
    *text = &text[length..];
    Some(code)
}

fn group(text: &[u8], syntax: Syntax, depth: usize) -> Option<(Node, &[u8])> {
    let mut sources = Vec::new();
    let mut start = &text[2..];
    let mut rest = start;
    let mut open = 1;
    while open > 0 {
        let byte = *rest.split_off_first()?;
        if open == 1 && matches!(byte, b'|' | b')') {
            sources.push(&start[..start.len() - rest.len() - 1]);
            start = rest;
        }
        match byte {
            b'\\' => rest = rest.get(1..)?,
            b'[' => rest = brackets(rest, syntax).map_or(rest, |(_, rest)| rest),
            b'(' => open += 1,
            b')' => open -= 1,
            _ => {}
        }
    }
    let alternatives = sources.into_iter().map(|source| nodes(source, syntax, depth + 1)).collect();
    Some((Node::Group { sign: text[0], alternatives }, rest))
}

fn brackets(text: &[u8], syntax: Syntax) -> Option<(Node, &[u8])> {
    let is_negated = matches!(text.first(), Some(b'!' | b'^'));
    let mut rest = &text[usize::from(is_negated)..];
    let mut members = Vec::new();
    while members.is_empty() || *rest.first()? != b']' {
        if let [b'[', kind @ (b':' | b'.' | b'='), inner @ ..] = rest
            && let Some(end) = inner.windows(2).position(|pair| pair == [*kind, b']'])
        {
            let (code, _) = syntax.encoding.first(inner)?;
            members.push(if *kind == b':' {
                Member::Class(class(&inner[..end]))
            } else {
                Member::Range(code, code)
            });
            rest = &inner[end + 2..];
            continue;
        }
        let low = character(&mut rest, syntax)?;
        let mut high = low;
        if matches!(rest, [b'-', next, ..] if *next != b']') {
            rest = &rest[1..];
            high = character(&mut rest, syntax)?;
        }
        members.push(Member::Range(low, high));
    }
    Some((Node::Set { is_negated, members }, &rest[1..]))
}

fn class(name: &[u8]) -> fn(char) -> bool {
    match name {
        b"ascii" => |c| c.is_ascii(),
        b"word" => |c| c.is_alphanumeric() || c == '_',
        _ => posix_regex::character_class(name).unwrap_or(|_| false),
    }
}
