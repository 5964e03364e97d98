//! The command line of `grep`.

use std::ffi::OsString;
use std::io::{self, BufRead as _, IsTerminal as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use clap::{ArgAction, CommandFactory as _, FromArgMatches as _, Parser};
use unit_file::glob;

const VERSION: &str = concat!("(rmachine ", env!("CARGO_PKG_VERSION"), ", compatible with GNU grep) 3.8");

/// Print the lines that match patterns
#[derive(Debug, Parser)]
#[command(name = "grep", version = VERSION, args_override_self = true, infer_long_args = true)]
#[command(disable_help_flag = true, override_usage = "grep [OPTIONS] PATTERNS [FILE]...")]
pub(super) struct Grep {
    /// Patterns are extended regular expressions
    #[arg(short = 'E', long, group = "syntax")]
    pub(super) extended_regexp: bool,
    /// Patterns are plain text
    #[arg(short = 'F', long, group = "syntax")]
    pub(super) fixed_strings: bool,
    /// Patterns are basic regular expressions, which is the default
    #[arg(short = 'G', long, group = "syntax")]
    basic_regexp: bool,
    /// Patterns are Perl's regular expressions
    #[arg(short = 'P', long, group = "syntax")]
    pub(super) perl_regexp: bool,
    /// Patterns to search for, one per line
    #[arg(short = 'e', long, value_name = "PATTERNS", allow_hyphen_values = true)]
    regexp: Vec<OsString>,
    /// Read patterns from this file
    #[arg(short, long)]
    file: Vec<PathBuf>,
    /// Ignore case
    #[arg(short, long, short_alias = 'y', overrides_with = "no_ignore_case")]
    pub(super) ignore_case: bool,
    /// Match case (the default)
    #[arg(long)]
    no_ignore_case: bool,
    /// Match whole words only
    #[arg(short, long)]
    pub(super) word_regexp: bool,
    /// Match whole lines only
    #[arg(short = 'x', long)]
    pub(super) line_regexp: bool,
    /// Select the lines that do not match
    #[arg(short = 'v', long)]
    pub(super) invert_match: bool,
    /// Lines end in NUL
    #[arg(short = 'z', long)]
    pub(super) null_data: bool,
    /// Stop reading a file after NUMBER selected lines
    #[arg(short, long, value_name = "NUMBER", allow_negative_numbers = true)]
    pub(super) max_count: Option<i64>,

    /// Print nothing
    #[arg(short, long, visible_alias = "silent")]
    pub(super) quiet: bool,
    /// Do not report files that cannot be read
    #[arg(short = 's', long)]
    pub(super) no_messages: bool,
    /// Print the number of selected lines
    #[arg(short, long)]
    pub(super) count: bool,
    /// Print the names of files with selected lines
    #[arg(short = 'l', long, overrides_with = "files_without_match")]
    pub(super) files_with_matches: bool,
    /// Print the names of files without selected lines
    #[arg(short = 'L', long)]
    pub(super) files_without_match: bool,
    /// Print only the parts that match
    #[arg(short, long)]
    pub(super) only_matching: bool,
    /// Print line numbers
    #[arg(short = 'n', long)]
    pub(super) line_number: bool,
    /// Print byte offsets
    #[arg(short, long)]
    pub(super) byte_offset: bool,
    /// Print file names
    #[arg(short = 'H', long, overrides_with = "no_filename")]
    pub(super) with_filename: bool,
    /// Print no file names
    #[arg(short = 'h', long)]
    pub(super) no_filename: bool,
    /// File name to show for standard input
    #[arg(long, default_value = "(standard input)")]
    pub(super) label: OsString,
    /// Print NUL after a file name
    #[arg(short = 'Z', long)]
    pub(super) null: bool,
    /// Print a tab between the prefix and the line
    #[arg(short = 'T', long)]
    pub(super) initial_tab: bool,
    /// Flush the output after each line
    #[arg(long)]
    pub(super) line_buffered: bool,
    /// Highlight matches
    #[arg(long, alias = "colour", value_name = "WHEN", value_parser = ["always", "never", "auto", "yes", "no", "none", "tty"])]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "auto")]
    color: Option<String>,
    /// Print NUMBER lines before each match
    #[arg(short = 'B', long, value_name = "NUMBER")]
    pub(super) before_context: Option<usize>,
    /// Print NUMBER lines after each match
    #[arg(short = 'A', long, value_name = "NUMBER")]
    pub(super) after_context: Option<usize>,
    /// Lines to print before and after a match; also -NUMBER
    #[arg(short = 'C', long, value_name = "NUMBER")]
    context: Option<usize>,
    /// Print this between groups of lines
    #[arg(long, value_name = "TEXT", default_value = "--", allow_hyphen_values = true)]
    pub(super) group_separator: String,
    /// Print no separator between groups
    #[arg(long)]
    pub(super) no_group_separator: bool,

    /// How to treat binary files
    #[arg(long, value_name = "TYPE", value_parser = ["binary", "text", "without-match"])]
    binary_files: Option<String>,
    /// Treat binary files as text
    #[arg(short = 'a', long)]
    pub(super) text: bool,
    /// Skip binary files
    #[arg(short = 'I')]
    pub(super) skip_binary: bool,
    /// Keep carriage returns, which is always done
    #[arg(short = 'U', long)]
    binary: bool,
    /// How to treat directories
    #[arg(short, long, value_name = "ACTION", value_parser = ["read", "recurse", "skip"], default_value = "read")]
    directories: String,
    /// How to treat devices and pipes
    #[arg(short = 'D', long, value_name = "ACTION", value_parser = ["read", "skip"])]
    pub(super) devices: Option<String>,
    /// Search directories recursively
    #[arg(short, long)]
    recursive: bool,
    /// Like -r, but follow all symbolic links
    #[arg(short = 'R', long)]
    pub(super) dereference_recursive: bool,
    /// Search only the files whose names match GLOB
    #[arg(long, value_name = "GLOB")]
    include: Vec<String>,
    /// Skip the files whose names match GLOB
    #[arg(long, value_name = "GLOB")]
    exclude: Vec<String>,
    /// Read --exclude globs from this file
    #[arg(long, value_name = "FILE")]
    exclude_from: Vec<PathBuf>,
    /// Skip the directories whose names match GLOB
    #[arg(long, value_name = "GLOB")]
    exclude_dir: Vec<String>,
    /// Print help
    #[arg(long, action = ArgAction::Help)]
    help: Option<bool>,
    #[arg(hide = true)]
    pub(super) operands: Vec<OsString>,
    /// The file filters: position on the command line, glob, and whether the filter includes or excludes.
    #[arg(skip)]
    filters: Vec<(usize, String, bool)>,
}

impl Grep {
    pub(super) fn read(args: Vec<OsString>) -> Result<Self, clap::Error> {
        let name = args.first().map(PathBuf::from).unwrap_or_default();
        let command = Self::command();
        let words = crate::words::separate(&command, args, Some("--context"));
        let matches = command.try_get_matches_from(words)?;
        let mut call = Self::from_arg_matches(&matches)?;
        call.extended_regexp |= name.ends_with("egrep");
        call.fixed_strings |= name.ends_with("fgrep");
        call.text |= call.binary_files.as_deref() == Some("text");
        call.skip_binary |= call.binary_files.as_deref() == Some("without-match");
        call.before_context = call.before_context.or(call.context);
        call.after_context = call.after_context.or(call.context);
        call.line_buffered |= io::stdout().is_terminal();
        let positions = |id| matches.indices_of(id).into_iter().flatten();
        for (id, globs) in [("include", &call.include), ("exclude", &call.exclude)] {
            call.filters
                .extend(positions(id).zip(globs).map(|(at, glob)| (at, glob.clone(), id == "include")));
        }
        for (at, file) in positions("exclude_from").zip(&call.exclude_from) {
            call.filters.extend(crate::read_lines(file)?.into_iter().map(|glob| (at, glob, false)));
        }
        call.filters.sort();
        Ok(call)
    }

    /// Collects the patterns, leaving only file names in the operands.
    pub(super) fn take_patterns(&mut self) -> io::Result<Vec<Vec<u8>>> {
        if self.regexp.is_empty() && self.file.is_empty() {
            if self.operands.is_empty() {
                return Err(io::Error::other("no pattern\nUsage: grep [OPTIONS] PATTERNS [FILE]..."));
            }
            self.regexp.push(self.operands.remove(0));
        }
        let lines = self.regexp.iter().flat_map(|text| <[u8]>::split(text.as_bytes(), |byte| *byte == b'\n'));
        let mut patterns: Vec<_> = lines.map(<[u8]>::to_vec).collect();
        for file in &self.file {
            for line in crate::open_input(file)?.split(b'\n') {
                patterns.push(line?);
            }
        }
        Ok(patterns)
    }

    /// Returns whether the options and patterns make it impossible for any line to be selected. In that case GNU grep
    /// opens no file, so it does not print a count even with `-c`.
    pub(super) fn selects_nothing(&self, patterns: &[Vec<u8>]) -> bool {
        let is_anchored = self.line_regexp || self.word_regexp;
        match patterns {
            _ if self.max_count == Some(0) => true,
            [] => !self.invert_match,
            _ => self.invert_match && !is_anchored && patterns.iter().all(Vec::is_empty),
        }
    }

    pub(super) fn recurses(&self) -> bool {
        self.recursive || self.dereference_recursive || self.directories == "recurse"
    }

    pub(super) fn needs_one_match(&self) -> bool {
        self.quiet || self.files_with_matches || self.files_without_match
    }

    pub(super) fn prints_lines(&self) -> bool {
        !self.needs_one_match() && !self.count
    }

    pub(super) fn has_colour(&self) -> bool {
        match self.color.as_deref() {
            Some("always" | "yes") => true,
            Some("auto" | "tty") => {
                io::stdout().is_terminal() && std::env::var("TERM").is_ok_and(|it| it != "dumb")
            }
            _ => false,
        }
    }

    /// Returns whether to search a file. The last matching filter decides. If none matches, the file is searched unless
    /// the first filter is an `--include`.
    pub(super) fn includes(&self, name: &Path) -> bool {
        match self.filters.iter().rfind(|(_, glob, _)| ends_like(glob, name)) {
            Some((.., includes)) => *includes,
            None => self.filters.first().is_none_or(|(.., includes)| !includes),
        }
    }

    pub(super) fn skips_directory(&self, name: &Path) -> bool {
        self.directories == "skip"
            || self.exclude_dir.iter().any(|glob| ends_like(glob.trim_end_matches('/'), name))
    }
}

fn ends_like(glob: &str, name: &Path) -> bool {
    let name = name.to_string_lossy();
    let mut ends = std::iter::successors(Some(&*name), |rest| Some(rest.split_once('/')?.1));
    ends.any(|end| !end.is_empty() && glob::matches(glob, end))
}
