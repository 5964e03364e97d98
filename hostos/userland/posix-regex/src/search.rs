//! Runs a compiled pattern over a text. It backtracks without recursion, and never tries the same choice twice at the
//! same position.
//!
//! The search continues after a match to find the longest match. If several paths through the pattern end at the same
//! position, the first path determines the captured groups.

use std::collections::HashSet;
use std::ops::Range;

use crate::SearchError;
use crate::compile::{Program, Step};
use crate::parse::Anchor;
use crate::set::is_word;

const UNSET: usize = usize::MAX;
/// The maximum number of choices that are waiting to be tried. This limit, `MAX_VISITED_WORDS` and `MAX_VISITED_STATES`
/// each allow about 256 MiB of memory.
const MAX_PENDING: usize = 8 << 20;
const MAX_VISITED_WORDS: usize = 32 << 20;
const MAX_VISITED_STATES: usize = 2 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Goal {
    Any,
    Longest,
}

/// Memory that is kept between searches.
#[derive(Debug, Default)]
pub(crate) struct Scratch {
    /// The positions of the best match found. Entries 2n and 2n + 1 are the start and end of group n.
    pub(crate) best: Vec<usize>,
    slots: Vec<usize>,
    pending: Vec<Pending>,
    /// A bitmap of the branches that have been tried. It has one bit for each `choice` number at each text position
    /// from `base` on.
    visited: Vec<u64>,
    base: usize,
    /// The visited states for patterns with back-references, where the outcome of a choice also depends on the
    /// referenced groups.
    visited_states: HashSet<Vec<usize>>,
}

#[derive(Debug)]
enum Pending {
    /// Continue with `step` at each position from `last` back to `first`.
    Try {
        step: usize,
        first: usize,
        last: usize,
    },
    Restore {
        slot: usize,
        value: usize,
    },
}

pub(crate) fn group(slots: &[usize], number: usize) -> Option<Range<usize>> {
    let &start = slots.get(2 * number)?;
    let &end = slots.get(2 * number + 1)?;
    (start <= end && end != UNSET).then_some(start..end)
}

/// Returns whether there is a match at or after `from`, and stores the match in [`Scratch::best`].
pub(crate) fn search(
    program: &Program,
    scratch: &mut Scratch,
    text: &[u8],
    from: usize,
    goal: Goal,
) -> Result<bool, SearchError> {
    scratch.best.clear();
    scratch.pending.clear();
    scratch.visited.clear();
    scratch.base = from;
    scratch.slots.clear();
    scratch.slots.resize(2 * program.groups + 2, UNSET);
    let is_anchored = matches!(program.steps[0], Step::Anchor(Anchor::TextStart));
    let mut search = Search { program, scratch, text, goal };
    let mut start = from;
    while start <= text.len() {
        if !is_anchored && let Some(bytes) = &program.first_bytes {
            let Some(skipped) = text[start..].iter().position(|byte| bytes[usize::from(*byte)]) else {
                break;
            };
            start += skipped;
        }
        search.start_at(start)?;
        if is_anchored || !search.scratch.best.is_empty() {
            break;
        }
        start += program.options.encoding.first(&text[start..]).map_or(1, |(_, length)| length);
    }
    Ok(!scratch.best.is_empty())
}

struct Search<'a> {
    program: &'a Program,
    scratch: &'a mut Scratch,
    text: &'a [u8],
    goal: Goal,
}

impl Search<'_> {
    fn start_at(&mut self, start: usize) -> Result<(), SearchError> {
        let scratch = &mut *self.scratch;
        // A state that failed from an earlier start would fail again. The `visited` bits are therefore kept until half
        // of them describe positions before `start`.
        if (start - scratch.base) * self.program.choices >= scratch.visited.len() * 32 {
            scratch.visited.clear();
            scratch.base = start;
        }
        if !scratch.visited_states.is_empty() {
            scratch.visited_states = HashSet::new();
        }
        scratch.slots[0] = start;
        self.follow(0, start)?;
        while let Some(pending) = self.scratch.pending.pop() {
            match pending {
                Pending::Restore { slot, value } => self.scratch.slots[slot] = value,
                Pending::Try { step, first, mut last } => {
                    if let Step::Byte(byte @ 0..128) = self.program.steps[step] {
                        let candidates = &self.text[first..self.text.len().min(last + 1)];
                        let Some(offset) = candidates.iter().rposition(|it| *it == byte) else { continue };
                        last = first + offset;
                    }
                    if let Some((_, length)) = self.program.options.encoding.last(&self.text[first..last]) {
                        self.scratch.pending.push(Pending::Try { step, first, last: last - length });
                    }
                    self.follow(step, last)?;
                }
            }
        }
        Ok(())
    }

    /// Follows the preferred path until it fails or matches, and leaves the other choices pending.
    fn follow(&mut self, mut step: usize, mut at: usize) -> Result<(), SearchError> {
        let program = self.program;
        let text = self.text;
        loop {
            step += 1;
            let length = match &program.steps[step - 1] {
                Step::Byte(byte) => (text.get(at) == Some(byte)).then_some(1),
                Step::Set(set) => set.accept(&text[at..]),
                Step::Anchor(anchor) => self.holds(*anchor, at).then_some(0),
                Step::BackReference(number) => self.repeats(*number, at),
                Step::Run { set, choice } => {
                    let is_tracked = program.referenced.is_empty();
                    if is_tracked && !self.visit(*choice, at)? {
                        return Ok(());
                    }
                    let first = at;
                    while let Some(length) = set.accept(&text[at..])
                        && (!is_tracked || self.visit(*choice, at + length)?)
                    {
                        at += length;
                    }
                    return self.postpone(Pending::Try { step, first, last: at });
                }
                Step::Save(slot) => {
                    let value = std::mem::replace(&mut self.scratch.slots[*slot], at);
                    self.postpone(Pending::Restore { slot: *slot, value })?;
                    Some(0)
                }
                Step::Fork { other, choice } => {
                    let is_tracked = program.referenced.is_empty();
                    if !(if is_tracked { self.visit(*choice, at)? } else { self.visit_state(*choice, at)? }) {
                        return Ok(());
                    }
                    self.postpone(Pending::Try { step: *other, first: at, last: at })?;
                    Some(0)
                }
                Step::Jump(target) => {
                    step = *target;
                    Some(0)
                }
                Step::Match => {
                    self.record(at);
                    None
                }
            };
            let Some(length) = length else { return Ok(()) };
            at += length;
        }
    }

    fn record(&mut self, end: usize) {
        let Scratch { best, slots, pending, .. } = self.scratch;
        if best.get(1).is_none_or(|longest| end > *longest) {
            best.clone_from(slots);
            best[1] = end;
        }
        if self.goal == Goal::Any || end == self.text.len() {
            pending.clear();
        }
    }

    fn postpone(&mut self, pending: Pending) -> Result<(), SearchError> {
        self.scratch.pending.push(pending);
        if self.scratch.pending.len() > MAX_PENDING { Err(SearchError) } else { Ok(()) }
    }

    /// Marks a choice as visited at this position, and returns whether this is the first visit.
    #[inline]
    fn visit(&mut self, choice: usize, at: usize) -> Result<bool, SearchError> {
        let Scratch { visited, base, .. } = self.scratch;
        let index = (at - *base) * self.program.choices + choice;
        let word = index / 64;
        let bit = 1 << (index % 64);
        if word >= visited.len() {
            if word >= MAX_VISITED_WORDS {
                return Err(SearchError);
            }
            visited.resize(word + 1, 0);
        }
        let is_new = visited[word] & bit == 0;
        visited[word] |= bit;
        Ok(is_new)
    }

    fn visit_state(&mut self, choice: usize, at: usize) -> Result<bool, SearchError> {
        let Scratch { visited_states, slots, .. } = self.scratch;
        if visited_states.len() > MAX_VISITED_STATES {
            return Err(SearchError);
        }
        let groups =
            self.program.referenced.iter().flat_map(|number| [slots[2 * number], slots[2 * number + 1]]);
        Ok(visited_states.insert(groups.chain([choice, at]).collect()))
    }

    /// Matches a back-reference: returns the length of the group's text if that text occurs again at `at`.
    fn repeats(&self, number: usize, at: usize) -> Option<usize> {
        let wanted = &self.text[group(&self.scratch.slots, number)?];
        let found = self.text.get(at..at + wanted.len())?;
        let options = self.program.options;
        let lower = |text| options.encoding.to_lower(text);
        (wanted == found || options.ignore_case && lower(wanted) == lower(found)).then_some(wanted.len())
    }

    fn holds(&self, anchor: Anchor, at: usize) -> bool {
        let (before, after) = self.text.split_at(at);
        let encoding = self.program.options.encoding;
        let in_word =
            |c: Option<(u32, usize)>| c.and_then(|(code, _)| encoding.known(code)).is_some_and(is_word);
        let sides = || (in_word(encoding.last(before)), in_word(encoding.first(after)));
        match anchor {
            Anchor::TextStart => before.is_empty(),
            Anchor::TextEnd => after.is_empty(),
            Anchor::LineStart(separator) => before.last().is_none_or(|byte| *byte == separator),
            Anchor::LineEnd(separator) => after.first().is_none_or(|byte| *byte == separator),
            Anchor::WordStart => sides() == (false, true),
            Anchor::WordEnd => sides() == (true, false),
            Anchor::WordBoundary => matches!(sides(), (true, false) | (false, true)),
            Anchor::NoWordBoundary => matches!(sides(), (true, true) | (false, false)),
        }
    }
}
