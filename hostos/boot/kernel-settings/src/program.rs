//! The program `sysctl`, with the options, messages and exit codes of procps.

use std::ffi::OsString;
use std::fs;
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Parser;

use crate::Parameters;
use crate::parameters::{Parameter, name_of, path_of, write};

/// Show or set parameters of the kernel
#[derive(Debug, Default, Parser)]
#[command(name = "sysctl", override_usage = "sysctl [OPTIONS] [NAME[=VALUE]]...\n       sysctl -p [FILE]...")]
#[allow(clippy::struct_excessive_bools, reason = "each is an option of the command line")]
struct Call {
    /// Show all parameters
    #[arg(short, long, visible_short_aliases = ['A', 'X'])]
    all: bool,
    /// Show values without a line break
    #[arg(short, long)]
    binary: bool,
    /// Ignore unknown parameters
    #[arg(short = 'e', long)]
    ignore: bool,
    /// Show names only
    #[arg(short = 'N', long)]
    names: bool,
    /// Show values only
    #[arg(short = 'n', long)]
    values: bool,
    /// Do not print the values that are set
    #[arg(short, long)]
    quiet: bool,
    /// Set parameters, treating every argument as NAME=VALUE
    #[arg(short, long)]
    write: bool,
    /// Load settings from files (`-` is standard input) [default: /etc/sysctl.conf]
    #[arg(short = 'p', visible_short_alias = 'f', long)]
    load: bool,
    /// Load settings from all system configuration files, as at boot
    #[arg(long)]
    system: bool,
    /// Show what would be set, and set nothing
    #[arg(long)]
    dry_run: bool,
    /// Show only parameters whose name contains PATTERN or matches it as a glob
    #[arg(short = 'r', long, value_name = "PATTERN")]
    pattern: Option<String>,
    /// Accepted for compatibility
    #[arg(short = 'o', short_alias = 'x', hide = true)]
    nothing: bool,
    /// Accepted for compatibility
    #[arg(long, hide = true)]
    deprecated: bool,
    /// Parameters to show or set; with -p, files to load
    #[arg(value_name = "NAME[=VALUE]", allow_hyphen_values = false)]
    words: Vec<String>,
}

/// Runs the program; `args[0]` is its name.
pub fn sysctl(args: Vec<OsString>) -> ExitCode {
    // `--load=FILE` names the first file.
    let args =
        args.into_iter().flat_map(|arg| match arg.to_str().and_then(|text| text.strip_prefix("--load=")) {
            Some(file) => vec!["--load".into(), file.into()],
            None => vec![arg],
        });
    let call = match Call::try_parse_from(args) {
        Ok(call) => call,
        Err(usage) => {
            let _ = usage.print();
            return ExitCode::from(u8::from(usage.use_stderr()));
        }
    };
    let mut run =
        Run { call, root: "/".into(), sys: "/proc/sys".into(), out: Vec::new(), errors: Vec::new() };
    let done = run.all();
    let _ = io::stdout().write_all(&run.out);
    let _ = io::stderr().write_all(&run.errors);
    ExitCode::from(u8::from(!done))
}

/// One invocation of `sysctl`, with its output.
struct Run {
    call: Call,
    root: PathBuf,
    sys: PathBuf,
    out: Vec<u8>,
    errors: Vec<u8>,
}

impl Run {
    /// Performs the whole invocation. Returns whether it succeeded.
    fn all(&mut self) -> bool {
        let words = std::mem::take(&mut self.call.words);
        if self.call.system {
            return self.load_system();
        }
        if self.call.load {
            let files = if words.is_empty() { vec!["/etc/sysctl.conf".to_owned()] } else { words };
            return self.each(&files, Self::load);
        }
        if self.call.all {
            let sys = self.sys.clone();
            return self.show_below(&sys, "");
        }
        if words.is_empty() {
            self.complain("no variables specified\nTry `sysctl --help' for more information.");
            return false;
        }
        self.each(&words, Self::word)
    }

    /// Calls `work` for each of `words`, even after a failure. Returns whether all calls succeeded.
    fn each(&mut self, words: &[String], work: fn(&mut Self, &str) -> bool) -> bool {
        let mut good = true;
        for word in words {
            good &= work(self, word);
        }
        good
    }

    fn word(&mut self, word: &str) -> bool {
        if !word.contains('=') && !self.call.write {
            return self.show(word);
        }
        match Parameter::parse(word, "command line") {
            Some(parameter) if word.contains('=') => self.set(&parameter),
            _ => {
                self.complain(&format!("`{word}` is not an assignment such as vm.swappiness=10"));
                false
            }
        }
    }

    fn set(&mut self, parameter: &Parameter) -> bool {
        let value = parameter.value.clone().unwrap_or_default();
        let result = match self.call.dry_run {
            true => fs::metadata(self.sys.join(&parameter.path)).map(drop),
            false => write(&self.sys, &parameter.path, &value),
        };
        match result {
            Ok(()) => {
                if !self.call.quiet {
                    self.print(&parameter.path, &value);
                }
                true
            }
            Err(error) => self.failed(&parameter.path, &error, "setting") || parameter.may_fail,
        }
    }

    /// Handles an error for a parameter. Returns true if the error is ignored.
    fn failed(&mut self, path: &str, error: &io::Error, doing: &str) -> bool {
        if error.kind() == io::ErrorKind::NotFound {
            if !self.call.ignore {
                self.complain(&format!("cannot stat /proc/sys/{path}: No such file or directory"));
            }
            return self.call.ignore;
        }
        let text = error.to_string();
        let reason = text.split(" (os error").next().unwrap_or_default();
        self.complain(&format!("{doing} key \"{}\": {reason}", name_of(path)));
        false
    }

    fn load(&mut self, file: &str) -> bool {
        let mut parameters = Parameters::default();
        if file == "-" {
            let mut bytes = Vec::new();
            let read = io::stdin().read_to_end(&mut bytes).map_err(|error| error.to_string());
            match read.and_then(|_| text_input::decode(&bytes).map_err(|error| error.to_string())) {
                Ok(text) => parameters.add_text(&text, "-"),
                Err(error) => {
                    self.complain(&format!("cannot read standard input: {error}"));
                    return false;
                }
            }
        } else if let Err(error) = fs::File::open(file) {
            let text = error.to_string();
            let reason = text.split(" (os error").next().unwrap_or_default();
            self.complain(&format!("cannot open \"{file}\": {reason}"));
            return false;
        } else {
            parameters.add_file(Path::new(file));
        }
        self.apply(&parameters)
    }

    fn load_system(&mut self) -> bool {
        let mut parameters = Parameters::default();
        for file in Parameters::files(&self.root) {
            if !self.call.quiet {
                let _ = writeln!(self.out, "* Applying {} ...", file.display());
            }
            parameters.add_file(&file);
        }
        self.apply(&parameters)
    }

    fn apply(&mut self, parameters: &Parameters) -> bool {
        for problem in &parameters.problems {
            self.complain(&problem.to_string());
        }
        let mut set = Vec::new();
        let failed = match self.call.dry_run {
            true => {
                set.extend(parameters.assignments(&self.sys));
                Vec::new()
            }
            false => parameters.apply(&self.sys, |parameter| set.push(parameter.clone())),
        };
        let shown = if self.call.quiet { Vec::new() } else { set };
        for parameter in &shown {
            self.print(&parameter.path, parameter.value.as_deref().unwrap_or_default());
        }
        // As in procps, malformed lines do not count as failures, so they do not fail a unit that loads the files.
        let mut good = true;
        for error in &failed {
            good &= self.failed(&error.parameter.path, &error.source, "setting");
        }
        good
    }

    fn show(&mut self, name: &str) -> bool {
        let Some(path) = path_of(name) else {
            self.complain(&format!("`{name}` is not the name of a parameter"));
            return false;
        };
        let full = self.sys.join(&path);
        match fs::metadata(&full) {
            Ok(meta) if meta.is_dir() => self.show_below(&full, &path),
            Ok(_) => self.show_one(&path, false),
            Err(error) => self.failed(&path, &error, "reading"),
        }
    }

    fn show_below(&mut self, directory: &Path, path: &str) -> bool {
        let mut names: Vec<_> =
            fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.file_name()).collect();
        names.sort();
        let mut good = true;
        for name in names {
            let name = name.to_string_lossy();
            let path = if path.is_empty() { name.into_owned() } else { format!("{path}/{name}") };
            let full = self.sys.join(&path);
            good &= if full.is_dir() { self.show_below(&full, &path) } else { self.show_one(&path, true) };
        }
        good
    }

    /// Prints one parameter, and returns whether that succeeded. If `many` is set, an unreadable parameter is skipped.
    fn show_one(&mut self, path: &str, many: bool) -> bool {
        let name = name_of(path);
        let fits = |pattern: &str| name.contains(pattern) || unit_file::glob::matches(pattern, &name);
        if !self.call.pattern.as_deref().is_none_or(fits) {
            return true;
        }
        match fs::read(self.sys.join(path)) {
            Ok(value) => {
                let value = String::from_utf8_lossy(&value).trim_end_matches('\n').to_owned();
                self.print(path, &value);
                true
            }
            Err(_) if many => true,
            Err(error) => self.failed(path, &error, "reading"),
        }
    }

    fn print(&mut self, path: &str, value: &str) {
        let name = name_of(path);
        let end = if self.call.binary { "" } else { "\n" };
        let _ = match (self.call.names, self.call.values || self.call.binary) {
            (true, _) => writeln!(self.out, "{name}"),
            (_, true) => write!(self.out, "{value}{end}"),
            // If the value has several lines, each line is prefixed with the name.
            _ => value
                .lines()
                .chain(value.is_empty().then_some(""))
                .try_for_each(|line| writeln!(self.out, "{name} = {line}")),
        };
    }

    fn complain(&mut self, message: &str) {
        let _ = writeln!(self.errors, "sysctl: {message}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs `sysctl`, and returns its success, standard output and standard error.
    fn run(sys: &Path, args: &[&str]) -> (bool, String, String) {
        let call = Call::try_parse_from(["sysctl"].iter().chain(args)).expect("valid arguments");
        let mut run = Run { call, root: sys.into(), sys: sys.into(), out: Vec::new(), errors: Vec::new() };
        let good = run.all();
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("text");
        (good, text(run.out), text(run.errors))
    }

    /// Compares the output of `sysctl` with the recorded output of procps 4.0.2.
    #[test]
    fn it_answers_as_procps_does() {
        let sys = tempfile::tempdir().expect("a temporary directory");
        let write = |path: &str, text: &str| {
            let path = sys.path().join(path);
            fs::create_dir_all(path.parent().expect("has one")).expect("a directory");
            fs::write(path, text).expect("a file");
        };
        write("vm/max_map_count", "65530\n");
        write("vm/swappiness", "60\n");
        write("etc/sysctl.d/a.conf", "vm.swappiness=5\n");
        let file = sys.path().join("own.conf");
        fs::write(&file, "vm.swappiness = 7\nbad\n").expect("a file");
        let file = file.display().to_string();
        let missing = "sysctl: cannot stat /proc/sys/foo/bar: No such file or directory\n";
        for (args, good, out, err) in [
            (&["vm.max_map_count"][..], true, "vm.max_map_count = 65530\n", ""),
            (&["-n", "vm/max_map_count"], true, "65530\n", ""),
            (&["-b", "vm.max_map_count"], true, "65530", ""),
            (&["-N", "vm.max_map_count"], true, "vm.max_map_count\n", ""),
            (&["vm"], true, "vm.max_map_count = 65530\nvm.swappiness = 60\n", ""),
            (&["-w", "vm.max_map_count=262144"], true, "vm.max_map_count = 262144\n", ""),
            (&["-q", "-w", "vm.max_map_count=262145"], true, "", ""),
            (&["-n", "vm.max_map_count"], true, "262145\n", ""),
            (&["foo.bar"], false, "", missing),
            (&["-w", "foo.bar=1"], false, "", missing),
            (&["-e", "foo.bar"], true, "", ""),
            (&["-a", "-r", "swap"], true, "vm.swappiness = 60\n", ""),
        ] {
            assert_eq!(run(sys.path(), args), (good, out.to_owned(), err.to_owned()), "{args:?}");
        }
        let (good, out, err) = run(sys.path(), &["-p", &file]);
        assert_eq!((good, out.as_str()), (true, "vm.swappiness = 7\n"));
        assert!(err.contains("own.conf:2: `bad` is not an assignment"), "{err}");
        let (good, out, _) = run(sys.path(), &["--system", "--dry-run"]);
        assert!(good && out.starts_with("* Applying ") && out.ends_with("vm.swappiness = 5\n"), "{out}");
        assert_eq!(run(sys.path(), &["-n", "vm.swappiness"]).1, "7\n", "nothing was set");
        let (good, out, _) = run(sys.path(), &["-q", "--system"]);
        assert_eq!((good, out.as_str()), (true, ""));
        assert_eq!(run(sys.path(), &["-n", "vm.swappiness"]).1, "5\n");
    }
}
