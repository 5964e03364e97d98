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
//! The tree is changed in the form that serde gives it: lists are arrays of `[pipelines, "Async" or "Sequence"]`,
//! words are objects with a text `value`. What replaces a command contains it, so that functions can be exported.

use brush_parser::ast::Command;
use serde_json::{Value, json};

use crate::errors::Shell;
use crate::{assignments, background, brackets, builtins, jobs, regex_test, sockets, words};

/// The tree of `text` with these changes; none if it needs none, or does not parse.
pub(crate) fn adapted(shell: &Shell, text: &str) -> Option<Value> {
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
    let original = parse(shell, text)?;
    let mut functions = Vec::new();
    find_functions(&original, &mut functions);
    let mut tree = original.clone();
    Adapter { shell, text, functions, computed, separators, has_typed_loop }.visit(&mut tree, false);
    (tree != original).then_some(tree)
}

pub(crate) fn parse(shell: &Shell, text: &str) -> Option<Value> {
    serde_json::to_value(shell.parse_string(text).ok()?).ok()
}

/// The first command of `text`.
pub(crate) fn command(shell: &Shell, text: &str) -> Option<Value> {
    parse(shell, text)?.pointer_mut("/complete_commands/0/0/0/first/seq/0").map(Value::take)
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

fn find_functions(node: &Value, names: &mut Vec<String>) {
    names.extend(node["fname"]["value"].as_str().map(str::to_owned));
    match node {
        Value::Array(items) => items.iter().for_each(|item| find_functions(item, names)),
        Value::Object(fields) => fields.values().for_each(|field| find_functions(field, names)),
        _ => {}
    }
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
    /// `is_argument`: words here are split into fields.
    fn visit(&self, node: &mut Value, is_argument: bool) {
        match node {
            Value::Array(items) => match items.as_mut_slice() {
                [list @ Value::Object(_), separator] if separator == "Async" => {
                    self.start_in_background(list, separator);
                }
                items => items.iter_mut().for_each(|item| self.visit(item, is_argument)),
            },
            Value::Object(fields) => {
                for (key, field) in fields {
                    self.visit_field(key, field, is_argument);
                }
                if let Some(command) = self.replacement(node) {
                    *node = command;
                }
                sockets::adapt(self.shell, node);
            }
            _ => {}
        }
    }

    /// A command of ours that takes the place of this one.
    fn replacement(&self, node: &Value) -> Option<Value> {
        if let Some(simple) = node.get("Simple") {
            return self.command(&assignments::call(simple, &self.computed)?);
        }
        let test = node.get("ExtendedTest")?;
        let mut call = self.command(&regex_test::call(test)?)?;
        add_redirects(&mut call, &test[1]).map(|()| call)
    }

    fn visit_field(&self, key: &str, field: &mut Value, is_argument: bool) {
        match (key, &mut *field) {
            ("value", Value::String(word)) => {
                *word = words::adapted(self.shell, word, &self.separators, is_argument);
            }
            ("HereDocument", document) => {
                let expands = document[1]["requires_expansion"] == true;
                if let Some(Value::String(text)) = document.pointer_mut("/1/doc/value").filter(|_| expands) {
                    let adapted = brackets::adapted_document(self.shell, text);
                    *text = words::with_last_process(adapted.as_ref().unwrap_or(text));
                }
                return;
            }
            ("seq", Value::Array(stages)) => self.separate_stages(stages),
            ("Subshell", subshell) => drop(self.run_as_process(subshell)),
            ("Simple", command) => name_jobs(self.shell, command),
            ("patterns", Value::Array(patterns)) => patterns.iter_mut().for_each(|it| self.adapt_pattern(it)),
            ("BinaryTest", test) if test[0].as_str().is_some_and(|kind| kind.ends_with("Pattern")) => {
                self.adapt_pattern(&mut test[2]);
            }
            ("Filename", word) => name_descriptor(word),
            ("OutputAndError", redirect) => name_descriptor(&mut redirect[0]),
            _ => {}
        }
        self.visit(field, matches!(key, "Word" | "word_or_name" | "values" | "Filename"));
        let body = match key {
            "ForClause" | "ArithmeticForClause" => field.pointer_mut("/body/list"),
            "WhileClause" | "UntilClause" => field.pointer_mut("/1/list"),
            _ => None,
        };
        if let Some(Value::Array(commands)) = body.filter(|_| self.has_typed_loop)
            && let Some(check) = self.command(builtins::INTERRUPT).map(|check| list_of(check)[0].take())
        {
            *commands = commands.drain(..).flat_map(|command| [command, check.clone()]).collect();
        }
    }

    fn adapt_pattern(&self, word: &mut Value) {
        if let Some(adapted) =
            word["value"].as_str().and_then(|text| brackets::adapted(self.shell, text, true))
        {
            word["value"] = adapted.into();
        }
    }

    fn start_in_background(&self, list: &mut Value, separator: &mut Value) {
        // It gets a process anyway, which `kill $!` must reach.
        if let Some(compound) = background::only_command(list).and_then(|it| it.pointer_mut("/Compound/0"))
            && let Some(body) = compound.get_mut("Subshell").map(Value::take)
        {
            *compound = json!({ "BraceGroup": body });
        }
        self.visit(list, false);
        // As input, which `set -x` does not show.
        let call = format!("{} <<< {}", background::START, words::quoted(&list.to_string()));
        if let Some(call) = self.command(&call) {
            (*list, *separator) = (json!({ "first": { "seq": [call] } }), "Sequence".into());
        }
    }

    fn run_as_process(&self, subshell: &mut Value) -> Option<()> {
        let source = self.slice(&subshell["loc"]).filter(|source| changes_the_process(source))?;
        let body = source.strip_prefix('(')?.strip_suffix(')')?;
        self.means(source, &json!({ "Compound": [{ "Subshell": subshell }, null] })).then_some(())?;
        subshell["list"] =
            list_of(self.command(&format!("{} {}", background::SUBSHELL, words::quoted(body)))?);
        Some(())
    }

    fn separate_stages(&self, stages: &mut [Value]) {
        let Some((last, writers)) = stages.split_last_mut().filter(|(_, writers)| !writers.is_empty()) else {
            return;
        };
        for stage in writers.iter_mut().filter(|stage| self.may_be_shell_code(stage)) {
            if let Some(concurrent) = self.evaluated(stage) {
                *stage = concurrent;
            }
        }
        let stays =
            self.text.contains("lastpipe") || self.shell.options().run_last_pipeline_cmd_in_current_shell;
        let leaves =
            matches!(name_of(last), Some("exit" | "return" | "break" | "continue" | "eval" | "." | "source"));
        if !stays
            && (leaves || self.may_be_shell_code(last))
            && let Some(mut subshell) = self.command("( : )")
        {
            subshell["Compound"][0]["Subshell"]["list"] = list_of(last.take());
            subshell["Compound"][0]["Subshell"]["loc"]["end"] =
                subshell["Compound"][0]["Subshell"]["loc"]["start"].clone();
            *last = subshell;
        }
    }

    /// A compound command, or a name that may be a function's when it runs.
    fn may_be_shell_code(&self, command: &Value) -> bool {
        if sockets::is_used_by(command) {
            return true;
        }
        let Some(name) = name_of(command) else { return command.get("Compound").is_some() };
        if self.functions.iter().any(|function| function == name) || self.shell.funcs().get(name).is_some() {
            return true;
        }
        !(name.contains('/')
            || self.shell.builtins().contains_key(name)
            || self.shell.find_first_executable_in_path(name).is_some())
    }

    /// The command as the argument of `eval`. The redirections of a compound one stay outside.
    fn evaluated(&self, command: &Value) -> Option<Value> {
        let mut bare = command.clone();
        let redirects = bare.pointer_mut("/Compound/1").map(Value::take).unwrap_or_default();
        let body = bare["Compound"][0].as_object().and_then(|kinds| kinds.values().next());
        let written =
            body.and_then(|body| self.slice(body.get("loc").unwrap_or(&body[2]))).map(str::to_owned);
        let printed = || serde_json::from_value::<Command>(bare.clone()).ok().map(|it| it.to_string());
        let is_same = |source: &String| self.means(source, &bare);
        let source = written.filter(is_same).or_else(|| printed().filter(is_same))?;
        let mut call = self.command(&format!("eval {}", words::quoted(&source)))?;
        add_redirects(&mut call, &redirects).map(|()| call)
    }

    /// Whether `source` is this command, wherever it stands.
    fn means(&self, source: &str, command: &Value) -> bool {
        self.command(source).is_some_and(|parsed| is_equivalent(&parsed, command))
    }

    fn command(&self, text: &str) -> Option<Value> {
        command(self.shell, text)
    }

    /// The parser counts characters.
    fn slice(&self, span: &Value) -> Option<&str> {
        let offset = |end: &str| {
            let index = usize::try_from(span[end]["index"].as_u64()?).ok()?;
            Some(self.text.char_indices().nth(index).map_or(self.text.len(), |(at, _)| at))
        };
        self.text.get(offset("start")?..offset("end")?)
    }
}

fn name_of(command: &Value) -> Option<&str> {
    command["Simple"]["word_or_name"]["value"].as_str()
}

pub(crate) fn add_redirects(command: &mut Value, redirects: &Value) -> Option<()> {
    let redirects = redirects.as_array().into_iter().flatten().map(|it| json!({ "IoRedirect": it }));
    command["Simple"]["suffix"].as_array_mut().map(|suffix| suffix.extend(redirects))
}

fn list_of(command: Value) -> Value {
    Value::from(vec![Value::from(vec![
        json!({ "first": { "seq": Value::from(vec![command]) } }),
        "Sequence".into(),
    ])])
}

/// Equal but for their positions.
fn is_equivalent(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::Array(a), Value::Array(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| is_equivalent(a, b))
        }
        (Value::Object(a), Value::Object(b)) => {
            let same = |(key, a): (&String, &Value)| {
                matches!(key.as_str(), "loc" | "start" | "end")
                    || b.get(key).is_some_and(|b| is_equivalent(a, b))
            };
            a.len() == b.len() && a.iter().all(same)
        }
        _ => a == b,
    }
}

/// `kill %1` and `wait %1` get the process id.
fn name_jobs(shell: &Shell, command: &mut Value) {
    if !matches!(command["word_or_name"]["value"].as_str(), Some("kill" | "wait")) {
        return;
    }
    for item in command.get_mut("suffix").and_then(Value::as_array_mut).into_iter().flatten() {
        if let Some(Value::String(word)) = item.pointer_mut("/Word/value")
            && word.starts_with('%')
        {
            *word = jobs::stopped(shell, word).unwrap_or_else(|| format!("\"$(jobs -p {word})\""));
        }
    }
}

fn name_descriptor(word: &mut Value) {
    let name = word["value"].as_str().unwrap_or_default().trim_matches(['"', '\'']);
    if let Some(path) = words::descriptor_path(name) {
        word["value"] = path.into();
    }
}
