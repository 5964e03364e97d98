//! The one walk over brush's syntax tree. It knows the children of each node; callers decide what to do with them.
//!
//! Variants and fields are all named, so that a new one in brush is a compile error here.

use brush_parser::SourceSpan;
use brush_parser::ast::{
    AndOr, AndOrList, ArithmeticCommand, ArithmeticForClauseCommand, Assignment, AssignmentValue,
    BinaryPredicate, BraceGroupCommand, CaseClauseCommand, CaseItem, Command, CommandPrefixOrSuffixItem,
    CompoundCommand, CompoundList, CompoundListItem, CoprocessCommand, DoGroupCommand, ElseClause,
    ExtendedTestExpr, ExtendedTestExprCommand, ForClauseCommand, FunctionBody, FunctionDefinition,
    IfClauseCommand, IoFileRedirectTarget, IoHereDocument, IoRedirect, Pipeline, PipelineTimed, Program,
    RedirectList, SimpleCommand, SubshellCommand, WhileOrUntilClauseCommand, Word,
};

/// A part of a tree, which may be changed.
pub(crate) enum Node<'a> {
    Program(&'a mut Program),
    /// Pipelines up to a `;` or `&`.
    Item(&'a mut CompoundListItem),
    Pipeline(&'a mut Pipeline),
    Command(&'a mut Command),
    Function(&'a mut FunctionDefinition),
    /// A compound command or the body of a function, without its redirections.
    Compound(&'a mut CompoundCommand),
    /// An assignment, and the same as one word.
    Assignment(&'a mut Assignment, &'a mut Word),
    Redirect(&'a mut IoRedirect),
    Word(&'a mut Word, Role),
    /// The text of `(( … ))`, or of one part of `for (( … ))`.
    Arithmetic(&'a mut String),
    Span(&'a mut SourceSpan),
    OptionalSpan(&'a mut Option<SourceSpan>),
}

/// How the shell uses a word.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// Split into fields and matched against files: a command's words, the values of `for`, the file of a redirection.
    Argument,
    /// Of `case`, or on the right of `==` and `!=` in `[[ ]]`.
    Pattern,
    Other,
}

type Visit<'v> = dyn FnMut(Node<'_>) + 'v;

impl Node<'_> {
    /// Visits this node and all below it, parents first.
    pub(crate) fn for_each(mut self, visit: &mut dyn FnMut(&mut Node<'_>)) {
        visit(&mut self);
        self.children(&mut |child| child.for_each(visit));
    }

    /// Visits the nodes directly below this one.
    pub(crate) fn children(&mut self, visit: &mut Visit<'_>) {
        match self {
            Node::Program(Program { complete_commands }) => {
                complete_commands.iter_mut().for_each(|list| items(list, visit));
            }
            Node::Item(CompoundListItem(AndOrList { first, additional }, _)) => {
                visit(Node::Pipeline(first));
                for AndOr::And(pipeline) | AndOr::Or(pipeline) in additional {
                    visit(Node::Pipeline(pipeline));
                }
            }
            Node::Pipeline(Pipeline { timed, bang: _, seq }) => {
                if let Some(timed) = timed {
                    let (PipelineTimed::Timed(loc) | PipelineTimed::TimedWithPosixOutput(loc)) = timed;
                    visit(Node::Span(loc));
                }
                seq.iter_mut().for_each(|stage| visit(Node::Command(stage)));
            }
            Node::Command(it) => command(it, visit),
            Node::Function(FunctionDefinition { fname, body: FunctionBody(body, list) }) => {
                visit(Node::Word(fname, Role::Other));
                visit(Node::Compound(body));
                redirects(list, visit);
            }
            Node::Compound(it) => compound(it, visit),
            Node::Assignment(Assignment { name: _, value, append: _, loc }, whole) => {
                match value {
                    AssignmentValue::Scalar(word) => visit(Node::Word(word, Role::Other)),
                    AssignmentValue::Array(elements) => {
                        let words =
                            elements.iter_mut().flat_map(|(key, value)| key.iter_mut().chain([value]));
                        words.for_each(|word| visit(Node::Word(word, Role::Other)));
                    }
                }
                visit(Node::Span(loc));
                visit(Node::Word(whole, Role::Other));
            }
            Node::Redirect(it) => redirect(it, visit),
            Node::Word(Word { value: _, loc }, _) => visit(Node::OptionalSpan(loc)),
            Node::Arithmetic(_) | Node::Span(_) | Node::OptionalSpan(_) => {}
        }
    }
}

fn command(command: &mut Command, visit: &mut Visit<'_>) {
    match command {
        Command::Simple(SimpleCommand { prefix, word_or_name, suffix }) => {
            prefix.iter_mut().flat_map(|prefix| &mut prefix.0).for_each(|it| part(it, visit));
            word_or_name.iter_mut().for_each(|name| visit(Node::Word(name, Role::Argument)));
            suffix.iter_mut().flat_map(|suffix| &mut suffix.0).for_each(|it| part(it, visit));
        }
        Command::Compound(compound, list) => {
            visit(Node::Compound(compound));
            redirects(list, visit);
        }
        Command::Function(function) => visit(Node::Function(function)),
        Command::ExtendedTest(ExtendedTestExprCommand { expr, loc }, list) => {
            condition(expr, visit);
            visit(Node::Span(loc));
            redirects(list, visit);
        }
    }
}

fn part(part: &mut CommandPrefixOrSuffixItem, visit: &mut Visit<'_>) {
    match part {
        CommandPrefixOrSuffixItem::IoRedirect(redirect) => visit(Node::Redirect(redirect)),
        CommandPrefixOrSuffixItem::Word(word) => visit(Node::Word(word, Role::Argument)),
        CommandPrefixOrSuffixItem::AssignmentWord(assignment, word) => {
            visit(Node::Assignment(assignment, word))
        }
        CommandPrefixOrSuffixItem::ProcessSubstitution(_, SubshellCommand { list, loc }) => {
            block(list, loc, visit)
        }
    }
}

fn compound(compound: &mut CompoundCommand, visit: &mut Visit<'_>) {
    let loc = match compound {
        CompoundCommand::Arithmetic(ArithmeticCommand { expr, loc }) => {
            visit(Node::Arithmetic(&mut expr.value));
            loc
        }
        CompoundCommand::ArithmeticForClause(clause) => {
            let ArithmeticForClauseCommand { initializer, condition, updater, body, loc } = clause;
            for expression in [initializer, condition, updater].into_iter().flatten() {
                visit(Node::Arithmetic(&mut expression.value));
            }
            loop_body(body, visit);
            loc
        }
        CompoundCommand::BraceGroup(BraceGroupCommand { list, loc })
        | CompoundCommand::Subshell(SubshellCommand { list, loc }) => {
            items(list, visit);
            loc
        }
        CompoundCommand::ForClause(ForClauseCommand { variable_name: _, values, body, loc }) => {
            values.iter_mut().flatten().for_each(|word| visit(Node::Word(word, Role::Argument)));
            loop_body(body, visit);
            loc
        }
        CompoundCommand::CaseClause(CaseClauseCommand { value, cases, loc }) => {
            visit(Node::Word(value, Role::Other));
            for CaseItem { patterns, cmd, post_action: _, loc } in cases {
                patterns.iter_mut().for_each(|word| visit(Node::Word(word, Role::Pattern)));
                cmd.iter_mut().for_each(|list| items(list, visit));
                visit(Node::OptionalSpan(loc));
            }
            loc
        }
        CompoundCommand::IfClause(IfClauseCommand { condition, then, elses, loc }) => {
            items(condition, visit);
            items(then, visit);
            for ElseClause { condition, body } in elses.iter_mut().flatten() {
                condition.iter_mut().chain([body]).for_each(|list| items(list, visit));
            }
            loc
        }
        CompoundCommand::WhileClause(WhileOrUntilClauseCommand(condition, body, loc))
        | CompoundCommand::UntilClause(WhileOrUntilClauseCommand(condition, body, loc)) => {
            items(condition, visit);
            loop_body(body, visit);
            loc
        }
        CompoundCommand::Coprocess(CoprocessCommand { name, body, loc }) => {
            name.iter_mut().for_each(|name| visit(Node::Word(name, Role::Other)));
            visit(Node::Command(body));
            loc
        }
    };
    visit(Node::Span(loc));
}

fn redirect(redirect: &mut IoRedirect, visit: &mut Visit<'_>) {
    match redirect {
        IoRedirect::File(_, _, target) => match target {
            IoFileRedirectTarget::Filename(word) => visit(Node::Word(word, Role::Argument)),
            IoFileRedirectTarget::Duplicate(word) => visit(Node::Word(word, Role::Other)),
            IoFileRedirectTarget::ProcessSubstitution(_, SubshellCommand { list, loc }) => {
                block(list, loc, visit)
            }
            IoFileRedirectTarget::Fd(_) => {}
        },
        IoRedirect::HereDocument(
            _,
            IoHereDocument { remove_tabs: _, requires_expansion: _, here_end, doc },
        ) => {
            visit(Node::Word(here_end, Role::Other));
            visit(Node::Word(doc, Role::Other));
        }
        IoRedirect::HereString(_, word) | IoRedirect::OutputAndError(word, _) => {
            visit(Node::Word(word, Role::Other))
        }
    }
}

fn condition(expression: &mut ExtendedTestExpr, visit: &mut Visit<'_>) {
    use BinaryPredicate::{StringDoesNotExactlyMatchPattern, StringExactlyMatchesPattern};
    match expression {
        ExtendedTestExpr::And(left, right) | ExtendedTestExpr::Or(left, right) => {
            condition(left, visit);
            condition(right, visit);
        }
        ExtendedTestExpr::Not(inner) | ExtendedTestExpr::Parenthesized(inner) => condition(inner, visit),
        ExtendedTestExpr::UnaryTest(_, word) => visit(Node::Word(word, Role::Other)),
        ExtendedTestExpr::BinaryTest(predicate, left, right) => {
            let is_pattern =
                matches!(predicate, StringExactlyMatchesPattern | StringDoesNotExactlyMatchPattern);
            visit(Node::Word(left, Role::Other));
            visit(Node::Word(right, if is_pattern { Role::Pattern } else { Role::Other }));
        }
    }
}

fn loop_body(DoGroupCommand { list, loc }: &mut DoGroupCommand, visit: &mut Visit<'_>) {
    block(list, loc, visit);
}

fn block(list: &mut CompoundList, loc: &mut SourceSpan, visit: &mut Visit<'_>) {
    items(list, visit);
    visit(Node::Span(loc));
}

fn items(list: &mut CompoundList, visit: &mut Visit<'_>) {
    list.0.iter_mut().for_each(|item| visit(Node::Item(item)));
}

fn redirects(list: &mut Option<RedirectList>, visit: &mut Visit<'_>) {
    list.iter_mut().flat_map(|list| &mut list.0).for_each(|redirect| visit(Node::Redirect(redirect)));
}

#[cfg(test)]
mod tests {
    use brush_parser::{Parser, ParserOptions};

    use super::*;

    /// Each `w` is in another kind of place.
    const EVERY_KIND: &str = "\
        v=w a=(w [w]=w) w w <(w) >w >&w <<<w &>w < <(w) | w && time ! w || w & w
        ((w)); for ((w; w; w)); do w; done; for i in w; do w; done; { w; } >w; (w)
        case w in w | w) w;; w) esac; if w; then w; elif w; then w; else w; fi
        while w; do w; done; until w; do w; done; coproc w { w; }; w() { w; } >w
        [[ -n w && ! (w == w || w -lt w) ]] >w
        cat <<w\nw.\nw\n";

    fn parse(text: &str) -> Program {
        Parser::new(text.as_bytes(), &ParserOptions::default()).parse_program().expect("it is valid")
    }

    #[test]
    fn every_word_is_reached() {
        let mut program = parse(EVERY_KIND);
        Node::Program(&mut program).for_each(&mut |node| match node {
            Node::Word(word, _) => word.value = word.value.replace('w', "x"),
            Node::Arithmetic(text) => **text = text.replace('w', "x"),
            _ => {}
        });
        assert_eq!(program, parse(&EVERY_KIND.replace('w', "x").replace("xhile", "while")));
    }

    #[test]
    fn every_position_is_reached() {
        let [near, far] = ["", "\n  "].map(|indent| {
            let mut program = parse(&format!("{indent}{EVERY_KIND}"));
            crate::syntax::clear_positions(Node::Program(&mut program));
            program
        });
        assert_eq!(near, far);
    }

    #[test]
    fn words_have_their_roles() {
        let mut program =
            parse("a b >c <<<o; for i in d; do e; done; case o in p) ;; esac; [[ o != q && o < o ]]");
        let mut words = Vec::new();
        Node::Program(&mut program).for_each(&mut |node| {
            if let Node::Word(word, role) = node {
                words.push((word.value.clone(), *role));
            }
        });
        let with = |role| words.iter().filter(|it| it.1 == role).map(|it| it.0.as_str()).collect::<String>();
        assert_eq!([Role::Argument, Role::Pattern, Role::Other].map(with), ["abcde", "pq", "ooooo"]);
    }
}
