//! The image's `jq`: its command line, and the loop over its inputs.
//!
//! `jaq-core` parses and runs the filter. This crate defines the values and functions, because jaq's versions differ
//! from jq's in ways that affect scripts. In jaq, for example, `4 / 2` prints `2.0`, and `{} | .a.b = 1` is an error.
//! jq modules are not supported.

mod functions;
mod input;
mod json;
mod operators;
mod paths;
mod regex;
mod time;
mod value;

use std::ffi::OsString;
use std::io::{self, BufWriter, IsTerminal as _, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Parser;
use jaq_core::load::{self, Arena, File, Loader};
use jaq_core::{Compiler, Ctx, Filter, Vars};

use functions::Data;
use json::Style;
use value::{Map, Value};

/// The stack size, which allows for recursive filters and nested values. Only the pages that are used take memory.
const STACK: usize = 256 << 20;

const MISUSED: u8 = 2;
const INVALID_FILTER: u8 = 3;
const NO_OUTPUT: u8 = 4;
const FAILED: u8 = 5;

/// Filter and transform JSON
#[derive(Debug, Parser)]
#[command(name = "jq", args_override_self = true)]
struct Call {
    /// Run the filter once, with null as its input
    #[arg(short, long)]
    null_input: bool,
    /// Read lines as strings
    #[arg(short = 'R', long)]
    raw_input: bool,
    /// Read all inputs into one array
    #[arg(short, long)]
    slurp: bool,
    /// Print each result on one line
    #[arg(short, long)]
    compact_output: bool,
    /// Print strings without quotes
    #[arg(short, long)]
    raw_output: bool,
    /// Like -r, without newlines
    #[arg(short, long)]
    join_output: bool,
    /// Like -r, with NUL after each result
    #[arg(long)]
    raw_output0: bool,
    /// Escape characters that are not ASCII
    #[arg(short, long)]
    ascii_output: bool,
    /// Sort the keys of objects
    #[arg(short = 'S', long)]
    sort_keys: bool,
    /// Colour the output, even if it is not a terminal
    #[arg(short = 'C', long)]
    color_output: bool,
    /// Use no colours
    #[arg(short = 'M', long)]
    monochrome_output: bool,
    /// Indent with tabs
    #[arg(long)]
    tab: bool,
    /// Indent with N spaces
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = clap::value_parser!(u8).range(..8))]
    indent: u8,
    /// Flush after each result, and not only after each input
    #[arg(long)]
    unbuffered: bool,
    /// Exit with 1 if the last result is false or null, with 4 if there is none
    #[arg(short, long)]
    exit_status: bool,
    /// Read the filter from the file that FILTER names
    #[arg(short, long)]
    from_file: bool,
    /// Set $NAME to a string
    #[arg(long, num_args = 2, value_names = ["NAME", "TEXT"], allow_hyphen_values = true)]
    arg: Vec<String>,
    /// Set $NAME to a JSON value
    #[arg(long, num_args = 2, value_names = ["NAME", "JSON"], allow_hyphen_values = true)]
    argjson: Vec<String>,
    /// Set $NAME to an array of the values in a file
    #[arg(long, num_args = 2, value_names = ["NAME", "FILE"])]
    slurpfile: Vec<String>,
    /// Set $NAME to the text of a file
    #[arg(long, num_args = 2, value_names = ["NAME", "FILE"])]
    rawfile: Vec<String>,
    /// Put the operands into $ARGS.positional, as strings
    #[arg(long)]
    args: bool,
    /// Put the operands into $ARGS.positional, as JSON
    #[arg(long, conflicts_with = "args")]
    jsonargs: bool,
    /// Print the jq version that this implementation follows
    #[arg(short = 'V', long)]
    version: bool,
    /// The filter
    #[arg(default_value = ".", allow_negative_numbers = true)]
    filter: String,
    /// Files to read instead of standard input
    operands: Vec<String>,
}

/// Runs `jq`. The first argument is the program's name.
pub fn run(args: Vec<OsString>) -> ExitCode {
    let call = match Call::try_parse_from(args) {
        Ok(call) => call,
        Err(usage) => {
            let _ = usage.print();
            return ExitCode::from(if usage.use_stderr() { MISUSED } else { 0 });
        }
    };
    let thread = std::thread::Builder::new().stack_size(STACK).spawn(move || call.run());
    let outcome = thread.and_then(|thread| thread.join().unwrap_or(Ok(FAILED)));
    ExitCode::from(outcome.unwrap_or_else(|error| {
        if error.kind() != io::ErrorKind::BrokenPipe {
            eprintln!("jq: error: {error}");
        }
        MISUSED
    }))
}

impl Call {
    fn run(&self) -> io::Result<u8> {
        let mut out = BufWriter::new(io::stdout().lock());
        if self.version {
            return writeln!(out, "jq-1.6 (rmachine)").and_then(|()| out.flush()).map(|()| 0);
        }
        let code = match self.from_file {
            true => {
                text_input::read(Path::new(&self.filter)).map_err(|it| input::named(&self.filter, &it))?
            }
            false => self.filter.clone(),
        };
        let variables = self.variables()?;
        let names: Vec<_> = variables.keys().map(|name| format!("${name}")).collect();
        let filter = match compile(if code.trim().is_empty() { "." } else { &code }, &names) {
            Ok(filter) => filter,
            Err(problem) => {
                eprintln!("jq: error: {problem}\njq: 1 compile error");
                return Ok(INVALID_FILTER);
            }
        };
        let file_names: &[String] = if self.args || self.jsonargs { &[] } else { &self.operands };
        let files = file_names.iter().map(PathBuf::from);
        input::open(files.collect(), self.raw_input, self.slurp);
        let context = Ctx::<Data>::new(&filter.lut, Vars::new(variables.into_values()));
        let style = self.style();
        let mut null = Some(Value::Null);
        let mut last = None;
        let mut failed = false;
        while let Some(input) = if self.null_input { null.take() } else { input::next()? } {
            failed = false;
            for result in filter.id.run((context.clone(), input)) {
                match result.map_err(jaq_core::Exn::get_err) {
                    Ok(value) => {
                        self.print(&mut out, &value, &style)?;
                        last = Some(value.is_true());
                    }
                    Err(Ok(error)) => {
                        out.flush()?;
                        eprintln!("jq: error (at {}): {}", input::name(), error.into_val().to_text());
                        failed = true;
                        break;
                    }
                    Err(Err(halt)) => {
                        return out.flush().map(|()| halt.get_halt().map_or(FAILED, |it| it as u8));
                    }
                }
            }
            out.flush()?;
        }
        Ok(match last {
            _ if input::has_skipped_files() => MISUSED,
            _ if failed => FAILED,
            None if self.exit_status => NO_OUTPUT,
            Some(false) if self.exit_status => 1,
            _ => 0,
        })
    }

    fn variables(&self) -> io::Result<Map> {
        type Convert = fn(&str) -> io::Result<Value>;
        let text: Convert = |text| Ok(text.into());
        let parsed: Convert = |text| json::parse(text).map_err(|error| input::named(text, &error));
        let kinds: [(&[String], Convert); 4] = [
            (&self.arg, text),
            (&self.argjson, parsed),
            (&self.slurpfile, |path| input::read_file(path, false)),
            (&self.rawfile, |path| input::read_file(path, true)),
        ];
        let mut named = Map::new();
        for (words, convert) in kinds {
            for pair in words.as_chunks::<2>().0 {
                named.insert(pair[0].as_str().into(), convert(&pair[1])?);
            }
        }
        let convert = if self.jsonargs { parsed } else { text };
        let operands: &[String] = if self.args || self.jsonargs { &self.operands } else { &[] };
        let positional = operands.iter().map(|word| convert(word)).collect::<io::Result<Value>>()?;
        let all = Value::object([("positional", positional), ("named", named.clone().into())]);
        named.insert("ARGS".into(), all);
        named.insert("ENV".into(), functions::environment());
        Ok(named)
    }

    fn style(&self) -> Style {
        let wants_color = io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none();
        Style {
            indent: match (self.compact_output, self.tab) {
                (true, _) => String::new(),
                (false, true) => "\t".to_owned(),
                (false, false) => " ".repeat(self.indent.into()),
            },
            sort_keys: self.sort_keys,
            ascii: self.ascii_output,
            color: (self.color_output || wants_color) && !self.monochrome_output,
        }
    }

    fn print(&self, out: &mut impl Write, value: &Value, style: &Style) -> io::Result<()> {
        let is_raw = (self.raw_output || self.join_output || self.raw_output0) && !self.ascii_output;
        match value {
            Value::String(text) if is_raw => out.write_all(text.as_bytes())?,
            value => out.write_all(style.format(value).as_bytes())?,
        }
        match (self.raw_output0, self.join_output) {
            (true, _) => out.write_all(b"\0")?,
            (false, false) => out.write_all(b"\n")?,
            (false, true) => {}
        }
        if self.unbuffered { out.flush() } else { Ok(()) }
    }
}

fn compile(code: &str, variables: &[String]) -> Result<Filter<Data>, String> {
    let own = load::parse(include_str!("prelude.jq"), |parser| parser.defs()).expect("the prelude is valid");
    let arena = Arena::default();
    let expected = |what: &str, at: &str| match at.lines().next() {
        Some(at) => format!("syntax error: expected {what} at `{at}`"),
        None => format!("syntax error: expected {what} at the end of the filter"),
    };
    let loader = Loader::new(jaq_core::defs().chain(own));
    let modules = loader.load(&arena, File { code, path: () }).map_err(|files| {
        let first = files.first().and_then(|(_, error)| match error {
            load::Error::Io(_) => None,
            load::Error::Lex(errors) => errors.first().map(|(what, at)| expected(what.as_str(), at)),
            load::Error::Parse(errors) => errors.first().map(|(what, at)| expected(what.as_str(), at)),
        });
        first.unwrap_or_else(|| "modules are not supported".to_owned())
    })?;
    let compiler = Compiler::<&str, Data>::default().with_funs(functions::all());
    compiler.with_global_vars(variables.iter().map(String::as_str)).compile(modules).map_err(|files| {
        let names = files.iter().flat_map(|(_, errors)| errors).map(|(name, kind)| match kind {
            jaq_core::compile::Undefined::Filter(arity) => format!("{name}/{arity} is not defined"),
            _ => format!("{name} is not defined"),
        });
        names.collect::<Vec<_>>().join(", ")
    })
}
