//! Parses the lines of a rules file: tables, chains, policies and the commands that add rules.

use crate::rule::{self, Context};
use crate::{Chain, ParseError, Rule, Ruleset, Step, Table, USER_CHAIN};

/// The maximum number of rules. It is limited because one system call must load all rules.
const MAX_RULES: usize = 5000;
/// The deepest nesting of jumps that the kernel follows.
const MAX_DEPTH: usize = 15;

/// The built-in chains, indexed by hook number.
const BUILT_IN: [&str; 5] = ["PREROUTING", "INPUT", "FORWARD", "OUTPUT", "POSTROUTING"];

/// The chains that Docker creates, which `iptables-save` prints besides the operator's rules.
const DOCKER_CHAINS: &str = "DOCKER DOCKER-BRIDGE DOCKER-CT DOCKER-FORWARD DOCKER-INGRESS DOCKER-INTERNAL \
                             DOCKER-ISOLATION DOCKER-ISOLATION-STAGE-1 DOCKER-ISOLATION-STAGE-2";

/// Parses a whole file. `interface` maps an interface's name in a rule, which may be an alternative name, to the
/// kernel's name.
///
/// # Errors
/// Fails if a line is invalid or unsupported, or if the file has no table.
pub fn parse(text: &str, ipv6: bool, interface: &dyn Fn(&str) -> String) -> Result<Ruleset, ParseError> {
    let mut parser =
        Parser { ruleset: Ruleset { ipv6, tables: Vec::new() }, open: None, rules: 0, interface };
    for (index, text) in text.lines().enumerate() {
        parser.line(text.trim(), index + 1).map_err(|message| ParseError { line: index + 1, message })?;
    }
    let at_end = |message| Err(ParseError { line: text.lines().count().max(1), message });
    if let Some(table) = parser.open {
        return at_end(format!("the table `{}` does not end with COMMIT", table.name));
    }
    if parser.ruleset.tables.is_empty() {
        return at_end("there is no table; rules stand between `*filter` and `COMMIT`".into());
    }
    parser.ruleset.tables.iter().try_for_each(check_jumps)?;
    Ok(parser.ruleset)
}

struct Parser<'a> {
    ruleset: Ruleset,
    open: Option<Table>,
    rules: usize,
    interface: &'a dyn Fn(&str) -> String,
}

impl Parser<'_> {
    fn line(&mut self, text: &str, line: usize) -> Result<(), String> {
        if text.is_empty() || text.starts_with('#') {
            return Ok(());
        }
        let Some(table) = &mut self.open else {
            let name = text.strip_prefix('*').ok_or("expected a table, such as `*filter`")?;
            if self.ruleset.tables.iter().any(|table| table.name == name) {
                return Err(format!("the table `{name}` appears twice"));
            }
            self.open = Some(new_table(name)?);
            return Ok(());
        };
        let words = split(text)?;
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        // Counters of `iptables-save -c` may come first.
        match &words[usize::from(text.starts_with('['))..] {
            ["COMMIT"] => self.ruleset.tables.extend(self.open.take()),
            [name, policy] | [name, policy, _] if name.starts_with(':') => {
                declare(table, &name[1..], policy)?
            }
            ["-N" | "--new-chain", name] => declare(table, name, "-")?,
            ["-P" | "--policy", name, policy] => declare(table, name, policy)?,
            ["-F" | "--flush", name] => find(table, name)?.rules.clear(),
            [command @ ("-A" | "--append" | "-I" | "--insert"), name, rest @ ..] => {
                let count = find(table, name)?.rules.len();
                let (index, rest) = match (*command, rest.first().and_then(|it| it.parse::<usize>().ok())) {
                    ("-A" | "--append", _) => (count, rest),
                    (_, None) => (0, rest),
                    (_, Some(number)) if (1..=count + 1).contains(&number) => (number - 1, &rest[1..]),
                    (_, Some(number)) => return Err(format!("`{name}` has no position {number}")),
                };
                let context =
                    Context { ipv6: self.ruleset.ipv6, table, chain: name, interface: self.interface };
                let variants = rule::parse(&context, rest)?;
                self.rules += variants.len();
                if self.rules > MAX_RULES {
                    return Err(format!("there are more than {MAX_RULES} rules"));
                }
                find(table, name)?.rules.insert(index, Rule { line, variants });
            }
            _ => {
                return Err(format!(
                    "`{text}` is not supported; expected a chain, -A, -I, -N, -P, -F or COMMIT"
                ));
            }
        }
        Ok(())
    }
}

fn new_table(name: &str) -> Result<Table, String> {
    let hooks: &[u32] = match name {
        "filter" => &[1, 2, 3],
        "nat" => &[0, 1, 3, 4],
        "mangle" => &[0, 1, 2, 3, 4],
        "raw" => &[0, 3],
        _ => {
            return Err(format!(
                "the table `{name}` is not supported; there are filter, nat, mangle and raw"
            ));
        }
    };
    let mut chains: Vec<_> =
        hooks.iter().map(|hook| new_chain(BUILT_IN[*hook as usize], Some(*hook))).collect();
    chains.extend((name == "filter").then(|| new_chain(USER_CHAIN, None)));
    Ok(Table { name: name.into(), chains })
}

fn new_chain(name: &str, hook: Option<u32>) -> Chain {
    Chain { name: name.into(), hook, drops: false, rules: Vec::new() }
}

fn find<'t>(table: &'t mut Table, name: &str) -> Result<&'t mut Chain, String> {
    let chain = table.chains.iter_mut().find(|chain| chain.name == name);
    chain.ok_or_else(|| format!("the chain `{name}` is not declared; add the line `:{name} - [0:0]` above"))
}

fn declare(table: &mut Table, name: &str, policy: &str) -> Result<(), String> {
    if DOCKER_CHAINS.split(' ').any(|chain| chain == name) {
        return Err(format!(
            "the chain `{name}` is Docker's; remove it and its rules, the engine writes its own"
        ));
    }
    if !(1..=28).contains(&name.len()) || table.chains.len() >= MAX_RULES {
        return Err(format!("a chain's name has 1 to 28 characters, and a table at most {MAX_RULES} chains"));
    }
    if find(table, name).is_err() {
        table.chains.push(new_chain(name, None));
    }
    let is_nat = table.name == "nat";
    let chain = find(table, name)?;
    match (policy, chain.hook) {
        ("-", _) => {}
        ("ACCEPT", Some(_)) => chain.drops = false,
        ("DROP", Some(_)) if !is_nat => chain.drops = true,
        _ => return Err(format!("the chain `{name}` cannot have the policy `{policy}`")),
    }
    Ok(())
}

/// Fails if a table's jumps form a loop or are nested too deeply. A loop shows as a depth that never stops growing.
fn check_jumps(table: &Table) -> Result<(), ParseError> {
    let mut jumps = Vec::new();
    for (from, chain) in table.chains.iter().enumerate() {
        for rule in &chain.rules {
            if let Some(Step::Jump(name) | Step::Goto(name)) = rule.variants[0].last() {
                jumps.extend(
                    table.chains.iter().position(|it| it.name == *name).map(|to| (from, to, rule.line)),
                );
            }
        }
    }
    let mut depths = vec![0; table.chains.len()];
    for _ in 0..=MAX_DEPTH {
        for &(from, to, line) in &jumps {
            depths[to] = depths[to].max(depths[from] + 1);
            if depths[to] > MAX_DEPTH {
                let message = format!("the jumps form a loop, or are more than {MAX_DEPTH} deep");
                return Err(ParseError { line, message });
            }
        }
    }
    Ok(())
}

/// Splits a line into words, handling double quotes and backslashes as `iptables-restore` does.
fn split(text: &str) -> Result<Vec<String>, String> {
    let mut words = Vec::new();
    let mut word = None::<String>;
    let mut is_quoted = false;
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        match character {
            '"' => {
                is_quoted = !is_quoted;
                word.get_or_insert_default();
            }
            '\\' if is_quoted => word.get_or_insert_default().extend(characters.next()),
            ' ' | '\t' if !is_quoted => words.extend(word.take()),
            other => word.get_or_insert_default().push(other),
        }
    }
    words.extend(word);
    if is_quoted { Err("a quotation mark is not closed".into()) } else { Ok(words) }
}
