//! Changes to a syntax tree, where the crate would run it differently from bash.
//!
//! | what is written | what the crate does | what it gets |
//! | --- | --- | --- |
//! | `A &` | runs a task that has no process id and ends with the shell | [`background::START`] |
//! | a loop or function before a `\|` | runs it before its reader starts, and blocks when the pipe is full | `eval`, which has a thread |
//! | the same behind the last `\|` | lets its `exit` end the shell | a subshell |
//! | `( … )` with `trap`, `umask` or `ulimit` | applies them to the whole process | [`background::SUBSHELL`] |
//! | `> /dev/stderr` | opens the process's own, whatever was redirected | `/dev/fd/2` |
//! | `> /dev/tcp/HOST/PORT` | opens a file | see [`sockets`] |
//! | `[[ … =~ … ]]` | reads a regular expression as Perl does | [`regex_test::COMMAND`] |
//! | `[][]` in a pattern | ends the brackets at the first `]` | see [`brackets`] |
//! | `SECONDS=0`, `n=n+1` after `declare -i n` | ignores it, assigns 0 | see [`assignments`] |
//! | a loop at a terminal | goes on after Control-C has ended a program in it | [`builtins::INTERRUPT`] |
//!
//! What replaces a command contains it, so that functions can be exported.

use brush_parser::SourceSpan;
use brush_parser::ast::{
    BraceGroupCommand, Command, CommandPrefixOrSuffixItem, CompoundCommand, CompoundListItem,
    IoFileRedirectTarget, IoRedirect, Program, RedirectList, SeparatorOperator, SimpleCommand,
    SubshellCommand, Word,
};

use crate::errors::Shell;
use crate::walk::{Node, Role};
use crate::{assignments, background, brackets, builtins, jobs, regex_test, sockets, syntax, words};

/// The tree of `text` with these changes; none if it needs none, or does not parse.
pub(crate) fn adapted(shell: &Shell, text: &str) -> Option<Program> {
    let separators = words::separators(shell, text);
    // The check after each command is a command too, which these two would notice.
    let has_typed_loop = shell.options().interactive
        && text.contains("done")
        && !text.contains("PIPESTATUS")
        && !shell.options().exit_on_nonzero_command_exit;
    let computed = assignments::names(shell, text);
    if separators.is_empty() && computed.is_empty() && !has_typed_loop && !may_need_changes(text) {
        return None;
    }
    let original = shell.parse_string(text).ok()?;
    let (mut tree, mut functions) = (original.clone(), Vec::new());
    Node::Program(&mut tree).for_each(&mut |node| {
        if let Node::Function(function) = node {
            functions.push(function.fname.value.clone());
        }
    });
    Adapter { shell, text, functions, computed, separators, has_typed_loop }.visit(Node::Program(&mut tree));
    (tree != original).then_some(tree)
}

/// Spares simple commands the second parse.
fn may_need_changes(text: &str) -> bool {
    if brackets::may_need_changes(text) {
        return true;
    }
    let text = ["&&", "||", ">&", "<&"].iter().fold(text.to_owned(), |text, other| text.replace(other, " "));
    ["&", "|", "$!", "${!}", "/dev/std", "/dev/tcp/", "/dev/udp/", "{0", " %", "=~"]
        .iter()
        .any(|sign| text.contains(sign))
        || changes_the_process(&text)
}

/// Whether a subshell with this text may change what belongs to a process.
pub(crate) fn changes_the_process(text: &str) -> bool {
    ["trap ", "umask ", "ulimit ", "BASHPID"].iter().any(|sign| text.contains(sign))
}

struct Adapter<'a> {
    shell: &'a Shell,
    text: &'a str,
    /// Those that the text defines.
    functions: Vec<String>,
    /// See [`assignments::names`].
    computed: Vec<String>,
    separators: String,
    has_typed_loop: bool,
}

impl Adapter<'_> {
    fn visit(&self, mut node: Node<'_>) {
        if let Node::Redirect(IoRedirect::HereDocument(_, document)) = node {
            if document.requires_expansion {
                let text = &mut document.doc.value;
                let adapted = brackets::adapted_document(self.shell, text);
                *text = words::with_last_process(adapted.as_deref().unwrap_or(text));
            }
            return;
        }
        self.before_children(&mut node);
        node.children(&mut |child| self.visit(child));
        self.after_children(node);
    }

    /// Changes that need the node as it was written. What they put in is adapted in turn.
    fn before_children(&self, node: &mut Node<'_>) {
        match node {
            // It gets a process anyway, which `kill $!` must reach.
            Node::Item(CompoundListItem(list, SeparatorOperator::Async)) => {
                if let Some(Command::Compound(compound, _)) = syntax::only_command(list)
                    && let CompoundCommand::Subshell(SubshellCommand { list, loc }) = compound
                {
                    let group = BraceGroupCommand { list: list.clone(), loc: loc.clone() };
                    *compound = CompoundCommand::BraceGroup(group);
                }
            }
            Node::Pipeline(pipeline) => self.separate_stages(&mut pipeline.seq),
            Node::Command(Command::Simple(command)) => name_jobs(self.shell, command),
            Node::Compound(CompoundCommand::Subshell(subshell)) => {
                if let Some(call) = self.as_process(subshell) {
                    subshell.list = syntax::list_of(call);
                }
            }
            Node::Redirect(
                IoRedirect::File(_, _, IoFileRedirectTarget::Filename(word))
                | IoRedirect::OutputAndError(word, _),
            ) => name_descriptor(word),
            Node::Word(word, role) => {
                if *role == Role::Pattern
                    && let Some(adapted) = brackets::adapted(self.shell, &word.value, true)
                {
                    word.value = adapted;
                }
                word.value =
                    words::adapted(self.shell, &word.value, &self.separators, *role == Role::Argument);
            }
            Node::Arithmetic(text) => **text = words::adapted(self.shell, text, &self.separators, false),
            _ => {}
        }
    }

    /// Changes that wrap a node which is adapted already.
    fn after_children(&self, node: Node<'_>) {
        match node {
            Node::Item(item) if item.1 == SeparatorOperator::Async => {
                if let Some(call) = background::call(&item.0).and_then(|call| self.command(&call)) {
                    *item = syntax::item_of(call);
                }
            }
            Node::Command(command) => {
                if let Some(replacement) = self.replacement(command) {
                    *command = replacement;
                }
                sockets::adapt(self.shell, command);
            }
            Node::Compound(compound) if self.has_typed_loop => self.check_for_interrupts(compound),
            _ => {}
        }
    }

    /// A command of ours that takes the place of this one.
    fn replacement(&self, command: &Command) -> Option<Command> {
        match command {
            Command::Simple(simple) => self.command(&assignments::call(simple, &self.computed)?),
            Command::ExtendedTest(test, redirects) => {
                self.redirected(&regex_test::call(&test.expr)?, redirects)
            }
            Command::Compound(..) | Command::Function(_) => None,
        }
    }

    fn check_for_interrupts(&self, compound: &mut CompoundCommand) {
        let body = match compound {
            CompoundCommand::ForClause(clause) => &mut clause.body.list.0,
            CompoundCommand::ArithmeticForClause(clause) => &mut clause.body.list.0,
            CompoundCommand::WhileClause(clause) | CompoundCommand::UntilClause(clause) => {
                &mut clause.1.list.0
            }
            _ => return,
        };
        if let Some(check) = self.command(builtins::INTERRUPT).map(syntax::item_of) {
            *body = body.drain(..).flat_map(|item| [item, check.clone()]).collect();
        }
    }

    /// The command that runs the body of a subshell in a process, if it needs one.
    fn as_process(&self, subshell: &SubshellCommand) -> Option<Command> {
        let source = self.slice(&subshell.loc).filter(|source| changes_the_process(source))?;
        let body = source.strip_prefix('(')?.strip_suffix(')')?;
        let whole = Command::Compound(CompoundCommand::Subshell(subshell.clone()), None);
        syntax::means(self.shell, source, &whole).then_some(())?;
        self.command(&format!("{} {}", background::SUBSHELL, words::quoted(body)))
    }

    fn separate_stages(&self, stages: &mut [Command]) {
        let Some((last, writers)) = stages.split_last_mut().filter(|(_, writers)| !writers.is_empty()) else {
            return;
        };
        for stage in writers {
            if self.may_be_shell_code(stage)
                && let Some(concurrent) = self.evaluated(stage)
            {
                *stage = concurrent;
            }
        }
        let stays =
            self.text.contains("lastpipe") || self.shell.options().run_last_pipeline_cmd_in_current_shell;
        let leaves = matches!(
            syntax::name_of(last),
            Some("exit" | "return" | "break" | "continue" | "eval" | "." | "source")
        );
        if !stays
            && (leaves || self.may_be_shell_code(last))
            && let Some(Command::Compound(CompoundCommand::Subshell(mut subshell), _)) = self.command("( : )")
        {
            subshell.list = syntax::list_of(last.clone());
            // It has no source in the text.
            subshell.loc.end = subshell.loc.start.clone();
            *last = Command::Compound(CompoundCommand::Subshell(subshell), None);
        }
    }

    /// A compound command, or a name that may be a function's when it runs.
    fn may_be_shell_code(&self, command: &mut Command) -> bool {
        if matches!(command, Command::Compound(..)) || sockets::is_used_by(command) {
            return true;
        }
        let Some(name) = syntax::name_of(command) else { return false };
        if self.functions.iter().any(|function| function == name) || self.shell.funcs().get(name).is_some() {
            return true;
        }
        !(name.contains('/')
            || self.shell.builtins().contains_key(name)
            || self.shell.find_first_executable_in_path(name).is_some())
    }

    /// The command as the argument of `eval`. The redirections of a compound one stay outside.
    fn evaluated(&self, command: &Command) -> Option<Command> {
        let mut bare = command.clone();
        let (written, redirects) = match &mut bare {
            Command::Compound(compound, redirects) => (self.source(compound), redirects.take()),
            Command::Simple(_) | Command::Function(_) | Command::ExtendedTest(..) => (None, None),
        };
        let is_same = |source: &String| syntax::means(self.shell, source, &bare);
        let source =
            written.map(str::to_owned).filter(is_same).or_else(|| Some(bare.to_string()).filter(is_same))?;
        self.redirected(&format!("eval {}", words::quoted(&source)), &redirects)
    }

    fn command(&self, text: &str) -> Option<Command> {
        syntax::command(self.shell, text)
    }

    fn redirected(&self, text: &str, redirects: &Option<RedirectList>) -> Option<Command> {
        syntax::redirected(
            self.shell,
            text,
            redirects.as_ref().map(|list| list.0.as_slice()).unwrap_or_default(),
        )
    }

    fn source(&self, compound: &CompoundCommand) -> Option<&str> {
        self.slice(match compound {
            CompoundCommand::Arithmetic(it) => &it.loc,
            CompoundCommand::ArithmeticForClause(it) => &it.loc,
            CompoundCommand::BraceGroup(it) => &it.loc,
            CompoundCommand::Subshell(it) => &it.loc,
            CompoundCommand::ForClause(it) => &it.loc,
            CompoundCommand::CaseClause(it) => &it.loc,
            CompoundCommand::IfClause(it) => &it.loc,
            CompoundCommand::WhileClause(it) | CompoundCommand::UntilClause(it) => &it.2,
            CompoundCommand::Coprocess(_) => return None,
        })
    }

    /// The parser counts characters.
    fn slice(&self, span: &SourceSpan) -> Option<&str> {
        let offset = |index| self.text.char_indices().nth(index).map_or(self.text.len(), |(at, _)| at);
        self.text.get(offset(span.start.index)..offset(span.end.index))
    }
}

/// `kill %1` and `wait %1` get the process id.
fn name_jobs(shell: &Shell, command: &mut SimpleCommand) {
    if !command.word_or_name.as_ref().is_some_and(|name| matches!(name.value.as_str(), "kill" | "wait")) {
        return;
    }
    for item in command.suffix.iter_mut().flat_map(|suffix| &mut suffix.0) {
        if let CommandPrefixOrSuffixItem::Word(Word { value: word, .. }) = item
            && word.starts_with('%')
        {
            *word = jobs::stopped(shell, word).unwrap_or_else(|| format!("\"$(jobs -p {word})\""));
        }
    }
}

fn name_descriptor(word: &mut Word) {
    if let Some(path) = words::descriptor_path(word.value.trim_matches(['"', '\''])) {
        word.value = path.into();
    }
}
