//! Compiles a pattern's syntax tree into the instructions that a search executes.

use crate::parse::{Anchor, Count, Node};
use crate::set::{Member, Set};
use crate::{Options, PatternError};

pub(crate) const MAX_STEPS: usize = 500_000;

/// One instruction of a compiled pattern. Each branching instruction has a unique `choice` number. The search uses that
/// number to record the text positions at which it has already tried the branch.
#[derive(Debug)]
pub(crate) enum Step {
    Byte(u8),
    Set(Box<Set>),
    /// Greedily matches any number of characters from the set.
    Run {
        set: Box<Set>,
        choice: usize,
    },
    Anchor(Anchor),
    /// Stores the position: slots 2n and 2n + 1 are the start and end of group n.
    Save(usize),
    BackReference(usize),
    /// Tries the next step first, then `other`.
    Fork {
        other: usize,
        choice: usize,
    },
    Jump(usize),
    Match,
}

#[derive(Debug)]
pub(crate) struct Program {
    pub(crate) steps: Vec<Step>,
    pub(crate) choices: usize,
    pub(crate) groups: usize,
    /// The groups that have a back-reference.
    pub(crate) referenced: Vec<usize>,
    /// The bytes that a match can start with, or `None` if a match can be empty.
    pub(crate) first_bytes: Option<Box<[bool; 256]>>,
    pub(crate) options: Options,
}

pub(crate) fn compile(node: &Node, groups: usize, options: Options) -> Result<Program, PatternError> {
    let mut program =
        Program { steps: Vec::new(), choices: 0, groups, referenced: Vec::new(), first_bytes: None, options };
    program.add(node, &mut 0)?;
    program.steps.push(Step::Match);
    program.first_bytes = first_bytes(&program.steps);
    Ok(program)
}

impl Program {
    /// Compiles a node. `work` counts the nodes compiled so far, and a limit on it bounds the compile time. Limiting
    /// the number of instructions would not suffice, because repeating a node takes time even if the node produces no
    /// instructions.
    fn add(&mut self, node: &Node, work: &mut usize) -> Result<(), PatternError> {
        *work += 1;
        if *work > MAX_STEPS {
            return Err(PatternError::TooLarge);
        }
        match node {
            Node::Char(code) if self.options.ignore_case => self.steps.push(Step::Set(self.set_of(*code))),
            Node::Char(code) => {
                let mut bytes = Vec::new();
                self.options.encoding.push(*code, &mut bytes);
                self.steps.extend(bytes.into_iter().map(Step::Byte));
            }
            Node::Set(set) => self.steps.push(Step::Set(Box::new(set.clone()))),
            Node::Anchor(anchor) => self.steps.push(Step::Anchor(*anchor)),
            Node::Group(number, inner) => {
                self.steps.push(Step::Save(2 * number));
                self.add(inner, work)?;
                self.steps.push(Step::Save(2 * number + 1));
            }
            Node::BackReference(number) => {
                if !self.referenced.contains(number) {
                    self.referenced.push(*number);
                }
                self.steps.push(Step::BackReference(*number));
            }
            Node::Sequence(nodes) => nodes.iter().try_for_each(|node| self.add(node, work))?,
            Node::Alternatives(branches) => self.add_alternatives(branches, work)?,
            Node::Repeat(inner, count) => self.add_repeated(inner, *count, work)?,
        }
        Ok(())
    }

    fn add_alternatives(&mut self, branches: &[Node], work: &mut usize) -> Result<(), PatternError> {
        let Some((last, others)) = branches.split_last() else { return Ok(()) };
        let mut exits = Vec::new();
        for branch in others {
            let fork = self.reserve();
            self.add(branch, work)?;
            exits.push(self.reserve());
            self.fork_to_end(fork);
        }
        self.add(last, work)?;
        for exit in exits {
            self.steps[exit] = Step::Jump(self.steps.len());
        }
        Ok(())
    }

    fn add_repeated(&mut self, node: &Node, (min, max): Count, work: &mut usize) -> Result<(), PatternError> {
        // The loop's first iteration serves as the last required repetition. After that iteration, `(a*)+` must not add
        // an empty iteration.
        let is_loop = max.is_none() && !matches!(node, Node::Char(_) | Node::Set(_));
        (usize::from(is_loop)..min).try_for_each(|_| self.add(node, work))?;
        let mut forks = Vec::new();
        match (max, node) {
            (None, Node::Char(code)) => self.add_run(self.set_of(*code)),
            (None, Node::Set(set)) => self.add_run(Box::new(set.clone())),
            (None, _) => {
                // Entering is a choice of its own, so that the first round may be empty.
                forks.extend((min == 0).then(|| self.reserve()));
                let body = self.steps.len();
                self.add(node, work)?;
                forks.push(self.reserve());
                self.steps.push(Step::Jump(body));
            }
            (Some(max), _) => {
                for _ in min..max {
                    forks.push(self.reserve());
                    self.add(node, work)?;
                }
            }
        }
        forks.into_iter().for_each(|fork| self.fork_to_end(fork));
        Ok(())
    }

    fn add_run(&mut self, set: Box<Set>) {
        self.steps.push(Step::Run { set, choice: self.choices });
        self.choices += 1;
    }

    fn set_of(&self, code: u32) -> Box<Set> {
        Box::new(Set::new(vec![Member::Range(code, code)], false, self.options))
    }

    /// Reserves a slot for a step whose target is not known yet.
    fn reserve(&mut self) -> usize {
        self.steps.push(Step::Match);
        self.steps.len() - 1
    }

    fn fork_to_end(&mut self, reserved: usize) {
        self.steps[reserved] = Step::Fork { other: self.steps.len(), choice: self.choices };
        self.choices += 1;
    }
}

fn first_bytes(steps: &[Step]) -> Option<Box<[bool; 256]>> {
    let mut bytes = Box::new([false; 256]);
    let mut pending = vec![0];
    let mut seen = vec![false; steps.len()];
    while let Some(at) = pending.pop() {
        if std::mem::replace(&mut seen[at], true) {
            continue;
        }
        match &steps[at] {
            Step::Byte(byte) => bytes[usize::from(*byte)] = true,
            step @ (Step::Set(set) | Step::Run { set, .. }) => {
                (0..=255).for_each(|byte| bytes[usize::from(byte)] |= set.may_start_with(byte));
                pending.extend(matches!(step, Step::Run { .. }).then_some(at + 1));
            }
            Step::Anchor(_) | Step::Save(_) => pending.push(at + 1),
            Step::Fork { other, .. } => pending.extend([at + 1, *other]),
            Step::Jump(target) => pending.push(*target),
            Step::BackReference(_) | Step::Match => return None,
        }
    }
    Some(bytes)
}
