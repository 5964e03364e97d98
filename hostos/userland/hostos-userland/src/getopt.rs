//! util-linux's `getopt`: reorders a script's arguments so that the options come first, each as a separate quoted word.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::Parser;

/// The exit code of `-T`, which signals support for long options and quoting.
const ENHANCED: u8 = 4;

/// Parse the options of a script
#[derive(Debug, Default, Parser)]
#[command(name = "getopt", version, args_override_self = true, infer_long_args = true)]
struct Call {
    /// Short options to accept; append : for a required value, :: for an optional value
    #[arg(short, long, allow_hyphen_values = true)]
    options: Option<String>,
    /// The long options, separated by commas
    #[arg(short, long)]
    longoptions: Vec<String>,
    /// Long options may begin with one dash
    #[arg(short, long)]
    alternative: bool,
    /// Program name to use in error messages
    #[arg(short, long, allow_hyphen_values = true)]
    name: Option<String>,
    /// Print no errors
    #[arg(short, long)]
    quiet: bool,
    /// Print no result
    #[arg(short = 'Q', long)]
    quiet_output: bool,
    /// Quote for this shell
    #[arg(short, long, value_parser = ["sh", "bash"])]
    shell: Option<String>,
    /// Do not quote the output
    #[arg(short, long)]
    unquoted: bool,
    /// Do nothing and exit with code 4, to identify an enhanced getopt
    #[arg(short = 'T', long)]
    test: bool,
    /// The script's arguments
    #[arg(trailing_var_arg = true, required_unless_present_any = ["options", "test"])]
    parameters: Vec<String>,
}

pub(crate) fn run(mut args: Vec<OsString>) -> ExitCode {
    // The old form: `getopt ab: "$@"`.
    if args.get(1).is_some_and(|first| !first.as_encoded_bytes().starts_with(b"-")) {
        args.splice(1..1, ["-u".into(), "--".into()]);
    }
    crate::with_options(args, |mut call: Call| {
        if call.test {
            return Ok(ENHANCED);
        }
        let short = call.options.take().unwrap_or_else(|| call.parameters.remove(0));
        let mut scan = Scan {
            call: &call,
            short: &short,
            rest: call.parameters.iter(),
            out: String::new(),
            errors: Vec::new(),
        };
        scan.all();
        let is_quiet = call.quiet || short.trim_start_matches(['+', '-']).starts_with(':');
        if !is_quiet {
            for error in &scan.errors {
                eprintln!("{}: {error}", call.name.as_deref().unwrap_or("getopt"));
            }
        }
        if !call.quiet_output {
            println!("{}", scan.out);
        }
        Ok(u8::from(!scan.errors.is_empty()))
    })
}

struct Scan<'a> {
    call: &'a Call,
    short: &'a str,
    rest: std::slice::Iter<'a, String>,
    out: String,
    errors: Vec<String>,
}

impl<'a> Scan<'a> {
    fn all(&mut self) {
        let stops_early = self.short.starts_with('+') || std::env::var_os("POSIXLY_CORRECT").is_some();
        let mut operands = Vec::new();
        while let Some(word) = self.rest.next().filter(|word| *word != "--") {
            if let Some(text) = word.strip_prefix("--") {
                self.long(text);
            } else if let Some(text) = word.strip_prefix('-').filter(|text| !text.is_empty()) {
                let is_letter = text.len() == 1 && self.short.contains(text);
                let is_long = self.call.alternative && !is_letter && !self.candidates(text).is_empty();
                if is_long { self.long(text) } else { self.letters(text) }
            } else if self.short.starts_with('-') {
                self.value(word);
            } else {
                operands.push(word);
                if stops_early {
                    break;
                }
            }
        }
        self.out += " --";
        for operand in operands.into_iter().chain(self.rest.clone()) {
            self.value(operand);
        }
    }

    /// Returns the declared long options that the argument `NAME[=VALUE]` may abbreviate. Each result is the option's
    /// name and the trailing colons of its declaration, which say whether the option takes a value.
    fn candidates(&self, text: &str) -> Vec<(&'a str, &'a str)> {
        let given = text.split('=').next().unwrap_or_default();
        let declared = self.call.longoptions.iter().flat_map(|list| list.split([',', ' ', '\t', '\n']));
        let all = declared.map(|option| option.split_at(option.trim_end_matches(':').len()));
        let all: Vec<_> = all.filter(|(name, _)| !given.is_empty() && name.starts_with(given)).collect();
        all.iter().copied().find(|(name, _)| *name == given).map_or(all, |exact| vec![exact])
    }

    fn long(&mut self, text: &'a str) {
        let value = text.split_once('=').map(|(_, value)| value);
        match self.candidates(text)[..] {
            [] => self.errors.push(format!("unrecognized option '--{text}'")),
            [(name, "")] if value.is_some() => {
                self.errors.push(format!("option '--{name}' doesn't allow an argument"))
            }
            [(name, colons)] => self.option(&format!("--{name}"), colons, value),
            _ => self.errors.push(format!("option '--{text}' is ambiguous")),
        }
    }

    fn letters(&mut self, text: &'a str) {
        let mut letters = text.chars();
        while let Some(letter) = letters.next() {
            let declared = if letter == ':' {
                None
            } else {
                self.short.trim_start_matches(['+', '-']).split_once(letter)
            };
            let Some((_, colons)) = declared else {
                self.errors.push(format!("invalid option -- '{letter}'"));
                continue;
            };
            self.option(
                &format!("-{letter}"),
                colons,
                Some(letters.as_str()).filter(|rest| !rest.is_empty()),
            );
            if colons.starts_with(':') {
                break;
            }
        }
    }

    fn option(&mut self, name: &str, colons: &str, attached: Option<&'a str>) {
        let value = match colons.as_bytes() {
            [b':', b':', ..] => attached.or(Some("")),
            [b':', ..] => match attached.or_else(|| self.rest.next().map(String::as_str)) {
                None => return self.errors.push(format!("option '{name}' requires an argument")),
                value => value,
            },
            _ => None,
        };
        self.out += &format!(" {name}");
        if let Some(value) = value {
            self.value(value);
        }
    }

    fn value(&mut self, text: &str) {
        self.out += &if self.call.unquoted {
            format!(" {text}")
        } else {
            format!(" '{}'", text.replace('\'', r"'\''"))
        };
    }
}
