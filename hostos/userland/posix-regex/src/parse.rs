//! Reads a pattern into a tree. All differences between the dialects are here.

use crate::encoding::INVALID;
use crate::set::{self, Member, Set};
use crate::{Options, PatternError, Syntax};

/// POSIX's `RE_DUP_MAX`, as in glibc.
pub(crate) const MAX_COUNT: usize = 32_767;
pub(crate) const MAX_DEPTH: usize = 250;

#[derive(Debug)]
pub(crate) enum Node {
    Char(u32),
    Set(Set),
    Anchor(Anchor),
    Group(usize, Box<Node>),
    BackReference(usize),
    Sequence(Vec<Node>),
    Alternatives(Vec<Node>),
    Repeat(Box<Node>, Count),
}

/// The minimum and optional maximum number of repetitions.
pub(crate) type Count = (usize, Option<usize>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Anchor {
    TextStart,
    TextEnd,
    LineStart(u8),
    LineEnd(u8),
    WordStart,
    WordEnd,
    WordBoundary,
    NoWordBoundary,
}

/// Parses a pattern, and returns its tree and its number of groups.
pub(crate) fn parse(pattern: &[u8], options: Options) -> Result<(Node, usize), PatternError> {
    let mut parser = Parser { rest: pattern, options, groups: 0, open: Vec::new() };
    Ok((parser.alternatives()?, parser.groups))
}

struct Parser<'a> {
    rest: &'a [u8],
    options: Options,
    groups: usize,
    /// The groups that are open at the current position.
    open: Vec<usize>,
}

impl Parser<'_> {
    fn alternatives(&mut self) -> Result<Node, PatternError> {
        let mut branches = vec![self.sequence()?];
        while self.eat_operator(b'|') {
            branches.push(self.sequence()?);
        }
        Ok(Node::Alternatives(branches))
    }

    fn sequence(&mut self) -> Result<Node, PatternError> {
        let mut nodes = Vec::new();
        while !self.is_at_branch_end() {
            let mut node = self.atom(nodes.is_empty())?;
            while !matches!(node, Node::Anchor(_))
                && let Some(count) = self.repetition()?
            {
                // `a**` means `(a*)*`. Stacked repetitions are merged or limited, because each would add a level to the
                // tree.
                node = match node {
                    Node::Repeat(inner, (min @ (0 | 1), None)) if count.0 <= 1 && count.1 != Some(0) => {
                        Node::Repeat(inner, (min * count.0, None))
                    }
                    Node::Repeat(ref inner, _) if matches!(**inner, Node::Repeat(..)) => {
                        return Err(PatternError::NothingToRepeat);
                    }
                    node => Node::Repeat(Box::new(node), count),
                };
            }
            nodes.push(node);
        }
        Ok(Node::Sequence(nodes))
    }

    fn is_at_branch_end(&self) -> bool {
        self.rest.is_empty()
            || self.operator_length(b'|').is_some()
            || !self.open.is_empty() && self.operator_length(b')').is_some()
    }

    fn atom(&mut self, is_first: bool) -> Result<Node, PatternError> {
        let Options { syntax, line_separator, .. } = self.options;
        if self.eat_operator(b'(') {
            return self.group();
        }
        if syntax != Syntax::Awk && self.eat_operator(b')') {
            return Err(PatternError::Unmatched(')'));
        }
        let is_repetition = match syntax {
            Syntax::Basic => self.rest.starts_with(b"\\{"),
            Syntax::Extended => matches!(self.rest, [b'*' | b'+' | b'?' | b'{', ..]),
            Syntax::Awk => false,
        };
        if is_repetition {
            return Err(PatternError::NothingToRepeat);
        }
        let code = self.char().ok_or(PatternError::TrailingBackslash)?;
        Ok(match char::from_u32(code) {
            Some('.') => self.negated(Vec::new()),
            Some('[') => self.brackets()?,
            Some('\\') => self.escape()?,
            Some('^') if is_first || syntax != Syntax::Basic => {
                Node::Anchor(line_separator.map_or(Anchor::TextStart, Anchor::LineStart))
            }
            Some('$') if self.is_at_branch_end() || syntax != Syntax::Basic => {
                Node::Anchor(line_separator.map_or(Anchor::TextEnd, Anchor::LineEnd))
            }
            _ => Node::Char(code),
        })
    }

    fn group(&mut self) -> Result<Node, PatternError> {
        if self.open.len() >= MAX_DEPTH {
            return Err(PatternError::TooDeep);
        }
        self.groups += 1;
        let number = self.groups;
        self.open.push(number);
        let inner = self.alternatives()?;
        self.open.pop();
        if !self.eat_operator(b')') {
            return Err(PatternError::Unmatched('('));
        }
        Ok(Node::Group(number, Box::new(inner)))
    }

    fn escape(&mut self) -> Result<Node, PatternError> {
        let code = self.char().ok_or(PatternError::TrailingBackslash)?;
        let options = self.options;
        let is_awk = self.options.syntax == Syntax::Awk;
        let class = |class, is_negated| Node::Set(Set::new(vec![Member::Class(class)], is_negated, options));
        Ok(match char::from_u32(code) {
            Some(letter @ ('w' | 'W')) => class(set::is_word, letter == 'W'),
            Some(letter @ ('s' | 'S')) => class(set::is_space, letter == 'S'),
            Some('b') if !is_awk => Node::Anchor(Anchor::WordBoundary),
            Some('y') if is_awk => Node::Anchor(Anchor::WordBoundary),
            Some('B') => Node::Anchor(Anchor::NoWordBoundary),
            Some('<') => Node::Anchor(Anchor::WordStart),
            Some('>') => Node::Anchor(Anchor::WordEnd),
            Some('`') => Node::Anchor(Anchor::TextStart),
            Some('\'') => Node::Anchor(Anchor::TextEnd),
            Some(digit @ '1'..='9') if !is_awk => {
                let number = digit as usize - '0' as usize;
                if number > self.groups || self.open.contains(&number) {
                    return Err(PatternError::BackReference(number));
                }
                Node::BackReference(number)
            }
            _ => Node::Char(code),
        })
    }

    fn repetition(&mut self) -> Result<Option<Count>, PatternError> {
        let before = self.rest;
        Ok(if self.eat(b"*") {
            Some((0, None))
        } else if self.eat_operator(b'+') {
            Some((1, None))
        } else if self.eat_operator(b'?') {
            Some((0, Some(1)))
        } else if !self.eat_operator(b'{') {
            None
        } else if let Some((min, max)) = self.count() {
            if max.unwrap_or(min) > MAX_COUNT || max.is_some_and(|max| max < min) {
                return Err(PatternError::Count);
            }
            Some((min, max))
        } else if self.options.syntax == Syntax::Awk {
            self.rest = before;
            None
        } else {
            return Err(PatternError::Count);
        })
    }

    /// Parses the repetition count after a `{`.
    fn count(&mut self) -> Option<Count> {
        let min = self.number();
        let count = if self.eat(b",") { (min.unwrap_or(0), self.number()) } else { (min?, min) };
        self.eat_operator(b'}').then_some(count)
    }

    fn number(&mut self) -> Option<usize> {
        let length = self.rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        let digits = self.rest.split_off(..length).filter(|digits| !digits.is_empty())?;
        Some(digits.iter().fold(0, |sum, digit| (sum * 10 + usize::from(digit - b'0')).min(MAX_COUNT + 1)))
    }

    /// Parses a bracket expression after its `[`. A leading `]` is a literal, and so is a `[` that does not start `[:`,
    /// `[.` or `[=`.
    fn brackets(&mut self) -> Result<Node, PatternError> {
        let whole = self.rest;
        let is_negated = self.eat(b"^");
        let mut members = Vec::new();
        while members.is_empty() || !self.eat(b"]") {
            let mut member = self.member()?;
            if let (Member::Range(first, _), [b'-', next, ..]) = (member, self.rest)
                && *next != b']'
            {
                self.rest = &self.rest[1..];
                member = match self.member()? {
                    Member::Range(last, _) if first <= last && last < INVALID => Member::Range(first, last),
                    _ => return Err(PatternError::Range),
                };
            }
            members.push(member);
        }
        if let [b':', name @ .., b':', b']'] = &whole[..whole.len() - self.rest.len()]
            && self.options.syntax != Syntax::Awk
            && set::class(name).is_some()
        {
            return Err(PatternError::BareClass);
        }
        Ok(if is_negated { self.negated(members) } else { Node::Set(Set::new(members, false, self.options)) })
    }

    fn member(&mut self) -> Result<Member, PatternError> {
        if let [b'[', kind @ (b':' | b'.' | b'='), inner @ ..] = self.rest {
            let length = inner.windows(2).position(|pair| pair == [*kind, b']']);
            let name = &inner[..length.ok_or(PatternError::Unmatched('['))?];
            self.rest = &inner[name.len() + 2..];
            let member = match (kind, self.options.encoding.first(name)) {
                (b':', _) => set::class(name).map(Member::Class),
                (_, Some((code, length))) if length == name.len() => Some(Member::Range(code, code)),
                _ => None,
            };
            return member.ok_or_else(|| PatternError::Class(String::from_utf8_lossy(name).into_owned()));
        }
        if self.options.syntax == Syntax::Awk {
            self.eat(b"\\");
        }
        self.char().map(|code| Member::Range(code, code)).ok_or(PatternError::Unmatched('['))
    }

    fn negated(&self, mut members: Vec<Member>) -> Node {
        members.extend(self.options.line_separator.map(|byte| Member::Range(byte.into(), byte.into())));
        Node::Set(Set::new(members, true, self.options))
    }

    fn char(&mut self) -> Option<u32> {
        let (code, length) = self.options.encoding.first(self.rest)?;
        self.rest = &self.rest[length..];
        Some(code)
    }

    fn eat(&mut self, prefix: &[u8]) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    fn eat_operator(&mut self, operator: u8) -> bool {
        self.operator_length(operator).map(|length| self.rest = &self.rest[length..]).is_some()
    }

    /// Returns the length of `operator` if the remaining pattern starts with it. In the basic syntax, the operator is
    /// preceded by a backslash, which counts towards the length.
    fn operator_length(&self, operator: u8) -> Option<usize> {
        let escaped = [b'\\', operator];
        let written = if self.options.syntax == Syntax::Basic { &escaped[..] } else { &escaped[1..] };
        self.rest.starts_with(written).then_some(written.len())
    }
}
