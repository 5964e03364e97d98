//! Builds, inspects and compares small parts of brush's syntax tree.

use brush_parser::SourceSpan;
use brush_parser::ast::{
    AndOrList, Command, CommandPrefixOrSuffixItem, CompoundList, CompoundListItem, IoRedirect, Pipeline,
    SeparatorOperator,
};

use crate::errors::Shell;
use crate::walk::Node;

/// The first command of `text`.
pub(crate) fn command(shell: &Shell, text: &str) -> Option<Command> {
    let list = shell.parse_string(text).ok()?.complete_commands.into_iter().next()?;
    list.0.into_iter().next()?.0.first.seq.into_iter().next()
}

/// The same for a simple command, with these redirections behind its arguments.
pub(crate) fn redirected(shell: &Shell, text: &str, redirects: &[IoRedirect]) -> Option<Command> {
    let Command::Simple(mut simple) = command(shell, text)? else { return None };
    simple.suffix.as_mut()?.0.extend(redirects.iter().cloned().map(CommandPrefixOrSuffixItem::IoRedirect));
    Some(Command::Simple(simple))
}

pub(crate) fn pipeline_of(command: Command) -> Pipeline {
    Pipeline { timed: None, bang: false, seq: vec![command] }
}

pub(crate) fn item_of(command: Command) -> CompoundListItem {
    CompoundListItem(
        AndOrList { first: pipeline_of(command), additional: Vec::new() },
        SeparatorOperator::Sequence,
    )
}

pub(crate) fn list_of(command: Command) -> CompoundList {
    CompoundList(vec![item_of(command)])
}

/// The command of a list that has only one, without `!` or `time`.
pub(crate) fn only_command(list: &mut AndOrList) -> Option<&mut Command> {
    let is_plain = list.additional.is_empty() && !list.first.bang && list.first.timed.is_none();
    match list.first.seq.as_mut_slice() {
        [only] if is_plain => Some(only),
        _ => None,
    }
}

/// The first word of a simple command.
pub(crate) fn name_of(command: &Command) -> Option<&str> {
    let Command::Simple(simple) = command else { return None };
    Some(&simple.word_or_name.as_ref()?.value)
}

/// Whether `source` is this command, wherever it stands.
pub(crate) fn means(shell: &Shell, source: &str, expected: &Command) -> bool {
    let without_positions = |mut command: Command| {
        clear_positions(Node::Command(&mut command));
        command
    };
    command(shell, source)
        .is_some_and(|parsed| without_positions(parsed) == without_positions(expected.clone()))
}

pub(crate) fn clear_positions(node: Node<'_>) {
    node.for_each(&mut |node| match node {
        Node::Span(span) => **span = SourceSpan::default(),
        Node::OptionalSpan(span) => **span = None,
        _ => {}
    });
}
