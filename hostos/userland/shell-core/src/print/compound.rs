//! Formats each kind of command as shell source text.

use super::Printer;
use crate::ast::{Arm, Chain, Command, Condition, Kind, List, Word};

impl Printer {
    pub(super) fn kind(&mut self, kind: &Kind) -> &mut Self {
        self.head(kind);
        match kind {
            Kind::Simple { assignments, words } => {
                let assignments = assignments.iter().map(|it| super::assignment(it, &it.element.value.text));
                self.put(
                    assignments
                        .chain(words.iter().map(|word| word.text.clone()))
                        .collect::<Vec<_>>()
                        .join(&b' '),
                )
            }
            Kind::Group(body) => {
                let is_terminated = self.is_one_line;
                self.put("{ ").block(body, is_terminated).put("}")
            }
            Kind::Subshell(body) => self.put("( ").list(body, false).put(" )"),
            Kind::If { branches, otherwise } => self.branches(branches, otherwise.as_ref()),
            Kind::While { is_until, condition, body } => {
                self.put(if *is_until { "until " } else { "while " }).list(condition, true);
                self.put(" do").block(body, true).put("done")
            }
            Kind::For { body, .. } => self.put(";").new_line().put("do").block(body, true).put("done"),
            Kind::ArithmeticFor { body, .. } => self.new_line().put("do").block(body, true).put("done"),
            Kind::Case { arms, .. } => self.put(" ").arms(arms).put("esac"),
            Kind::Arithmetic(expression) => self.put("((").put(&expression.text).put("))"),
            Kind::Test(condition) => self.put("[[ ").condition(condition).put(" ]]"),
            Kind::Function { name, body } => self.put("function ").function(&name.text, body),
            Kind::Coprocess { name, body } => {
                self.put("coproc ");
                if !matches!(body.kind, Kind::Simple { .. }) {
                    self.put(name).put(" ");
                }
                self.command(body);
                self
            }
        }
    }

    /// Prints the first line of a `for` or `case` command.
    pub(super) fn head(&mut self, kind: &Kind) {
        match kind {
            Kind::For { is_select, name, words, .. } => {
                self.put(if *is_select { "select " } else { "for " }).put(name).put(" in ").words(words, " ")
            }
            Kind::ArithmeticFor { clauses, .. } => self.put("for ((").words(&clauses[..], "; ").put("))"),
            Kind::Case { subject, .. } => self.put("case ").put(&subject.text).put(" in"),
            _ => self,
        };
    }

    pub(super) fn function(&mut self, name: &[u8], body: &Command) -> &mut Self {
        self.put(name).put(" () ").new_line();
        if matches!(body.kind, Kind::Group(_)) {
            self.command(body);
            return self;
        }
        self.put("{ ").indented(|printer| printer.new_line().command(body)).put("}")
    }

    fn indented(&mut self, print: impl FnOnce(&mut Self)) -> &mut Self {
        self.depth += 1;
        print(self);
        self.depth -= 1;
        self.new_line()
    }

    fn block(&mut self, body: &[Chain], is_terminated: bool) -> &mut Self {
        self.indented(|printer| _ = printer.new_line().list(body, is_terminated))
    }

    fn words(&mut self, words: &[Word], separator: &str) -> &mut Self {
        self.put(words.iter().map(|word| &word.text[..]).collect::<Vec<_>>().join(separator.as_bytes()))
    }

    fn branches(&mut self, branches: &[(List, List)], otherwise: Option<&List>) -> &mut Self {
        for (index, (condition, body)) in branches.iter().enumerate() {
            self.put(if index == 0 { "if " } else { "elif " })
                .list(condition, true)
                .put(" then")
                .block(body, true);
        }
        if let Some(body) = otherwise {
            self.put("else").block(body, true);
        }
        self.put("fi")
    }

    fn arms(&mut self, arms: &[Arm]) -> &mut Self {
        self.indented(|printer| {
            for arm in arms {
                printer.new_line().put(if arm.patterns[0].text == b"esac" { "(" } else { "" });
                printer.words(&arm.patterns, " | ").put(")").block(&arm.body, false).put(arm.terminator);
            }
        })
    }

    fn condition(&mut self, condition: &Condition) -> &mut Self {
        match condition {
            Condition::Unary(letter, word) => self.put([b'-', *letter, b' ']).put(&word.text),
            Condition::Binary(left, operator, right) => {
                self.put(&left.text).put(format!(" {operator} ")).put(&right.text)
            }
            Condition::Not(inner) => self.put("! ").condition(inner),
            Condition::Group(inner) => self.put("( ").condition(inner).put(" )"),
            Condition::All(terms) => self.terms(terms, " && "),
            Condition::Any(terms) => self.terms(terms, " || "),
        }
    }

    fn terms(&mut self, terms: &[Condition], operator: &str) -> &mut Self {
        for (index, term) in terms.iter().enumerate() {
            self.put(if index > 0 { operator } else { "" }).condition(term);
        }
        self
    }
}
