//! A parsed Dockerfile that keeps the line numbers, flags and here-documents that the builders need.

use std::ops::RangeInclusive;

use super::heredoc::{self, Heredoc};
use super::instruction::{GivenFlags, parse_with_flags};
use super::lines::{self, Block};
use super::{Command, ParseError, words};

pub(crate) struct Document {
    /// `ARG`s before the first `FROM`.
    pub global_args: Vec<Statement>,
    pub stages: Vec<Stage>,
    pub escape: char,
    pub warnings: Vec<String>,
}

pub(crate) struct Stage {
    pub from: String,
    /// The stage's name in lower case. Empty without `AS`.
    pub name: String,
    pub platform: String,
    pub text: String,
    pub lines: RangeInclusive<usize>,
    pub statements: Vec<Statement>,
}

/// One instruction.
#[derive(Debug, Clone)]
pub(crate) struct Statement {
    pub command: Command,
    /// The instruction's text with continuation lines joined, without here-documents.
    pub text: String,
    pub lines: RangeInclusive<usize>,
    pub heredocs: Vec<Heredoc>,
    flags: GivenFlags,
}

/// A [`ParseError`] with its location, if known.
#[derive(Debug)]
pub(crate) struct SyntaxError {
    pub error: ParseError,
    pub lines: Option<RangeInclusive<usize>>,
}

impl Document {
    pub(crate) fn parse(text: &str) -> Result<Self, SyntaxError> {
        let split = lines::blocks(text).map_err(|error| SyntaxError { error, lines: None })?;
        let mut document = Self {
            global_args: Vec::new(),
            stages: Vec::new(),
            escape: split.escape,
            warnings: split.warnings,
        };
        let read = |block: Block| {
            let lines = Some(block.lines.clone());
            Statement::of(block, split.escape).map_err(|error| SyntaxError { error, lines })
        };
        let statements: Vec<Statement> = split.blocks.into_iter().map(read).collect::<Result<_, _>>()?;
        statements.into_iter().try_for_each(|statement| document.add(statement))?;
        Ok(document)
    }

    fn add(&mut self, statement: Statement) -> Result<(), SyntaxError> {
        match (&statement.command, self.stages.last_mut()) {
            (Command::From { image, name, platform }, _) => self.stages.push(Stage {
                from: image.clone(),
                name: name.clone(),
                platform: platform.clone(),
                text: statement.text,
                lines: statement.lines,
                statements: Vec::new(),
            }),
            (Command::Arg(_), None) => self.global_args.push(statement),
            (_, None) => {
                let error = ParseError::Other("no build stage in current context".into());
                return Err(SyntaxError { error, lines: Some(statement.lines) });
            }
            (_, Some(stage)) => stage.statements.push(statement),
        }
        Ok(())
    }

    /// Finds the last stage with this name among the first `count` stages.
    pub(crate) fn named(&self, name: &str, count: usize) -> Option<usize> {
        let lower = name.to_lowercase();
        self.stages.iter().take(count).rposition(|stage| !stage.name.is_empty() && stage.name == lower)
    }

    /// The stage with this name or number.
    pub(crate) fn stage(&self, name: &str) -> Option<usize> {
        let numbered = || name.parse().ok().filter(|index| *index < self.stages.len());
        self.named(name, self.stages.len()).or_else(numbered)
    }
}

impl Statement {
    fn of(block: Block, escape: char) -> Result<Self, ParseError> {
        let (mut instruction, flags) = parse_with_flags(&block.text, *block.lines.start(), escape)?;
        if let Command::OnBuild(trigger) = &mut instruction.command {
            *trigger = heredoc::reassembled(trigger, &block.heredocs);
        }
        let command = instruction.command;
        let text = instruction.text;
        Ok(Self { command, text, lines: block.lines, heredocs: block.heredocs, flags })
    }

    /// Parses an `ONBUILD` trigger of an image, and attributes it to the given lines.
    pub(crate) fn of_trigger(
        text: &str,
        lines: &RangeInclusive<usize>,
        escape: char,
    ) -> Result<Self, ParseError> {
        let Ok([block]) = <[Block; 1]>::try_from(lines::blocks(text)?.blocks) else {
            return Err(ParseError::Other("onbuild trigger should be a single expression".into()));
        };
        Ok(Self { lines: lines.clone(), ..Self::of(block, escape)? })
    }

    /// Creates an instruction that comes from the client's options instead of the Dockerfile.
    pub(crate) fn added(command: Command, text: String) -> Self {
        Self { command, text, lines: 0..=0, heredocs: Vec::new(), flags: Vec::new() }
    }

    /// The values of a flag, without quotes, not yet expanded.
    pub(crate) fn values<'a>(&'a self, name: &'a str) -> impl Iterator<Item = String> + 'a {
        let given = self.flags.iter().filter(move |(flag, _)| flag == name);
        given.map(|(_, value)| words::unquoted(value.as_deref().unwrap_or_default()))
    }

    /// Returns the value of a flag that occurs at most once, or an empty string if the flag is absent.
    pub(crate) fn value(&self, name: &str) -> String {
        self.values(name).next().unwrap_or_default()
    }

    /// Reads a boolean flag. A flag that is present is true unless its value is `false`.
    pub(crate) fn switch(&self, name: &str) -> Option<bool> {
        self.values(name).next().map(|value| !value.eq_ignore_ascii_case("false"))
    }

    /// Whether the instruction uses a feature that Docker's classic builder lacks.
    pub(crate) fn needs_solver(&self) -> bool {
        match &self.command {
            Command::Run { buildkit_flag, .. } | Command::Copy { buildkit_flag, .. } => {
                buildkit_flag.is_some() || !self.heredocs.is_empty() || self.switch("unpack").is_some()
            }
            _ => false,
        }
    }

    /// Returns the unexpanded values of `--from` and of each mount's `from=`.
    pub(crate) fn sources(&self) -> Vec<String> {
        let mounts: Vec<String> = self.values("mount").collect();
        let fields =
            mounts.iter().flat_map(|mount| mount.split(',')).filter_map(|field| field.split_once('='));
        let from =
            fields.filter(|(key, _)| key.eq_ignore_ascii_case("from")).map(|(_, name)| name.to_owned());
        self.values("from").chain(from).collect()
    }
}
