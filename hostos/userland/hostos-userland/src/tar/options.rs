//! The command line of `tar`, and the lists of names that it refers to.

use std::ffi::{OsStr, OsString};
use std::io::{self, BufRead as _};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::path::{Path, PathBuf};

use clap::{ArgAction, ArgMatches, CommandFactory as _, FromArgMatches as _, Parser, ValueEnum};
use unit_file::glob;

use super::transform::{Subject, Transform};
use super::xattrs;
use crate::compress::Codec;

/// The version text. It contains "GNU tar", because scripts and Ansible check for that before they use long options.
const VERSION: &str = concat!("(rmachine ", env!("CARGO_PKG_VERSION"), ", compatible with GNU tar) 1.34");

const VERSION_CONTROL: &str = ".git .gitignore .gitattributes .gitmodules .svn .hg .hgignore .hgtags .bzr .bzrignore \
                               .bzrtags CVS .cvsignore RCS SCCS _darcs";

/// Pack and unpack archives
#[derive(Debug, Parser)]
#[command(name = "tar", version = VERSION, args_override_self = true, infer_long_args = true)]
#[command(disable_help_flag = true, disable_version_flag = true)]
#[command(group = clap::ArgGroup::new("compression").args(["gzip", "bzip2", "xz", "zstd", "use_compress_program"]))]
pub(super) struct Tar {
    /// Create an archive
    #[arg(short, long)]
    pub(super) create: bool,
    /// Unpack an archive
    #[arg(short = 'x', long, visible_alias = "get")]
    pub(super) extract: bool,
    /// List the members of an archive
    #[arg(short = 't', long)]
    pub(super) list: bool,
    /// Compare the members of an archive with the files on disk
    #[arg(short, long, visible_alias = "compare")]
    pub(super) diff: bool,
    /// Archive file; - is standard input or output [default: $TAPE if set, or -]
    #[arg(short, long)]
    file: Option<PathBuf>,
    /// Change to this directory for the names that follow
    #[arg(short = 'C', long)]
    directory: Vec<PathBuf>,
    /// List the members as they are processed; repeat, or use with -t, for details
    #[arg(short, long, action = ArgAction::Count)]
    pub(super) verbose: u8,
    /// Turn a warning on or off: none, no-file-changed, no-file-ignored, …
    #[arg(long, value_name = "KEYWORD")]
    warning: Vec<String>,
    /// Print help
    #[arg(long, action = ArgAction::Help)]
    help: Option<bool>,
    /// Print the version
    #[arg(long, action = ArgAction::Version)]
    version: Option<bool>,

    /// Compress with gzip; compression is detected automatically when reading
    #[arg(short = 'z', long, alias = "gunzip", alias = "ungzip")]
    gzip: bool,
    /// Compress with bzip2
    #[arg(short = 'j', long)]
    bzip2: bool,
    /// Decompress with xz; creating xz archives is not supported
    #[arg(short = 'J', long)]
    xz: bool,
    /// Compress with zstd
    #[arg(long)]
    zstd: bool,
    /// Choose the compression from the archive's file name (always on)
    #[arg(short, long)]
    auto_compress: bool,
    /// Filter through this command, which must accept -d
    #[arg(short = 'I', long, value_name = "COMMAND")]
    pub(super) use_compress_program: Option<String>,

    /// Read the names to pack or unpack from this file
    #[arg(short = 'T', long, value_name = "FILE")]
    files_from: Vec<PathBuf>,
    /// Read NUL-terminated names with --files-from
    #[arg(long)]
    null: bool,
    /// Allow names read with --files-from to begin with a dash
    #[arg(long)]
    verbatim_files_from: bool,
    /// Leave out what matches this pattern
    #[arg(long, value_name = "PATTERN")]
    exclude: Vec<String>,
    /// Read --exclude patterns from this file
    #[arg(short = 'X', long, value_name = "FILE")]
    exclude_from: Vec<PathBuf>,
    /// Leave out the files of version control systems
    #[arg(long)]
    exclude_vcs: bool,
    /// Treat member names on the command line as patterns
    #[arg(long)]
    wildcards: bool,
    /// Let patterns match after any slash
    #[arg(long)]
    no_anchored: bool,
    /// Do not descend into directories
    #[arg(long, num_args = 0, default_missing_value = "true")]
    no_recursion: Vec<bool>,
    /// Descend into directories (the default)
    #[arg(long, num_args = 0, default_missing_value = "true")]
    recursion: Vec<bool>,
    /// Remove NUMBER leading components from each file name
    #[arg(long, alias = "strip", value_name = "NUMBER", default_value_t = 0)]
    pub(super) strip_components: usize,
    /// Rename files with a sed expression: s/PATTERN/REPLACEMENT/FLAGS
    #[arg(long, visible_alias = "xform", value_name = "EXPRESSION")]
    transform: Vec<OsString>,
    /// Show names after applying --transform and --strip-components
    #[arg(long, alias = "show-stored-names")]
    pub(super) show_transformed_names: bool,
    /// Keep a leading / and allow .. in file names
    #[arg(short = 'P', long)]
    pub(super) absolute_names: bool,
    /// Use numeric user and group ids instead of names
    #[arg(long)]
    pub(super) numeric_owner: bool,
    #[command(flatten)]
    pub(super) xattrs: xattrs::Selection,
    #[command(flatten)]
    pub(super) packing: Packing,
    #[command(flatten)]
    pub(super) unpacking: Unpacking,
    /// Files to pack, or archive members to read
    paths: Vec<PathBuf>,

    #[arg(skip)]
    pub(super) operands: Vec<Operand>,
    /// The directory that results from applying all `-C` options.
    #[arg(skip)]
    pub(super) last_directory: PathBuf,
    #[arg(skip)]
    transforms: Vec<Transform>,
    /// The patterns of all options that exclude, each with its position on the command line.
    #[arg(skip)]
    exclusions: Vec<(usize, String)>,
    /// An option that applies only to the file names after it, but was given after the last name.
    #[arg(skip)]
    pub(super) trailing_option: Option<String>,
}

#[derive(Debug, clap::Args)]
pub(super) struct Packing {
    /// Write this format
    #[arg(short = 'H', long, default_value = "gnu", default_value_if("posix", "true", "posix"))]
    pub(super) format: Format,
    /// The same as --format=posix
    #[arg(long)]
    posix: bool,
    /// Pack what symbolic links point to
    #[arg(short = 'h', long)]
    pub(super) dereference: bool,
    /// Do not enter other filesystems
    #[arg(long)]
    pub(super) one_file_system: bool,
    /// Do not store the holes of files
    #[arg(short = 'S', long)]
    pub(super) sparse: bool,
    /// Store this owner: NAME, NUMBER or NAME:NUMBER
    #[arg(long)]
    pub(super) owner: Option<String>,
    /// Store this group
    #[arg(long)]
    pub(super) group: Option<String>,
    /// Store this time: @SECONDS, or a date as in ISO 8601
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    pub(super) mtime: Option<i64>,
    /// Leave out files that were modified before this time
    #[arg(long, value_name = "TIME", value_parser = seconds, conflicts_with_all = ["extract", "list", "diff"])]
    pub(super) newer_mtime: Option<i64>,
    /// Change the stored modes, as chmod would
    #[arg(long, value_name = "CHANGES", value_parser = mode_changes)]
    pub(super) mode: Option<String>,
    /// Ignored: directory entries are always sorted by name
    #[arg(long, value_name = "ORDER", value_parser = ["name", "none"])]
    sort: Option<String>,
    /// Warn instead of failing when a file cannot be read
    #[arg(long)]
    pub(super) ignore_failed_read: bool,
}

#[derive(Debug, clap::Args)]
pub(super) struct Unpacking {
    /// Unpack to standard output
    #[arg(short = 'O', long)]
    pub(super) to_stdout: bool,
    /// Restore permissions without applying the umask (the default for root)
    #[arg(short, long, alias = "same-permissions", overrides_with = "no_same_permissions")]
    pub(super) preserve_permissions: bool,
    /// Apply the umask
    #[arg(long)]
    pub(super) no_same_permissions: bool,
    /// Restore file owners (requires root)
    #[arg(long, overrides_with = "no_same_owner")]
    same_owner: bool,
    /// Do not restore owners
    #[arg(short = 'o', long)]
    pub(super) no_same_owner: bool,
    /// Do not restore times
    #[arg(short = 'm', long)]
    pub(super) touch: bool,
    /// Replace files that exist, which is the default
    #[arg(short = 'U', long)]
    unlink_first: bool,
    /// Write into files that exist, so that their other links and mounts change too
    #[arg(long, conflicts_with = "unlink_first")]
    pub(super) overwrite: bool,
    /// Do not replace existing files, and report them as errors
    #[arg(short, long)]
    pub(super) keep_old_files: bool,
    /// Skip existing files without an error
    #[arg(long)]
    pub(super) skip_old_files: bool,
    /// Replace an existing file only if the copy in the archive is newer
    #[arg(long)]
    pub(super) keep_newer_files: bool,
    /// Keep mode and owner of directories that exist
    #[arg(long)]
    pub(super) no_overwrite_dir: bool,
    /// Keep links to directories below the target, and unpack through them
    #[arg(long)]
    pub(super) keep_directory_symlink: bool,
    /// Read past end-of-archive markers
    #[arg(short, long)]
    pub(super) ignore_zeros: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Format {
    #[value(alias = "oldgnu")]
    Gnu,
    #[value(alias = "pax")]
    Posix,
    Ustar,
}

/// A name on the command line, with the directory that the preceding `-C` options select.
#[derive(Debug)]
pub(super) struct Operand {
    pub(super) directory: PathBuf,
    pub(super) name: PathBuf,
    /// The operand's position on the command line.
    pub(super) position: usize,
    /// Whether to recurse into the operand. False after `--no-recursion`.
    pub(super) recurses: bool,
}

impl Tar {
    pub(super) fn read(args: Vec<OsString>) -> Result<Self, clap::Error> {
        let args = crate::words::with_variable(with_dashes(args), "TAR_OPTIONS")?;
        let matches = Self::command().try_get_matches_from(args)?;
        let mut call = Self::from_arg_matches(&matches)?;
        call.file = call.file.or_else(|| std::env::var_os("TAPE").map(PathBuf::from));
        let invalid = |error| clap::Error::raw(clap::error::ErrorKind::InvalidValue, format!("{error}\n"));
        call.read_operands(&matches).and_then(|()| call.read_patterns(&matches)).map_err(invalid)?;
        Ok(call)
    }

    fn read_operands(&mut self, matches: &ArgMatches) -> io::Result<()> {
        let mut words = Vec::new();
        for (id, values) in
            [("directory", &self.directory), ("files_from", &self.files_from), ("paths", &self.paths)]
        {
            words.extend(positions(matches, id).zip(values).map(|(position, value)| (position, id, value)));
        }
        words.sort();
        let mut directory = PathBuf::from(".");
        for &(position, id, value) in &words {
            let last = |id| positions(matches, id).filter(|option| *option < position).max();
            let recurses = last("recursion") >= last("no_recursion");
            let names = match id {
                "directory" => {
                    directory.push(value);
                    continue;
                }
                "files_from" => self.names_in(value)?,
                _ => vec![value.to_path_buf()],
            };
            self.operands.extend(names.into_iter().map(|name| Operand {
                directory: directory.clone(),
                name,
                position,
                recurses,
            }));
        }
        // A single `-C` that follows all the names applies to those names.
        if self.directory.len() == 1 && words.last().is_some_and(|(_, id, _)| *id == "directory") {
            self.operands.iter_mut().for_each(|operand| operand.directory.clone_from(&directory));
        }
        self.last_directory = directory;
        let last_name = positions(matches, "paths").chain(positions(matches, "files_from")).max();
        self.trailing_option = ["exclude", "exclude_from", "exclude_vcs", "no_recursion"]
            .into_iter()
            .find(|id| positions(matches, id).max() > last_name)
            .map(|id| id.replace('_', "-"));
        if self.create && self.paths.is_empty() && self.files_from.is_empty() {
            return Err(io::Error::other("name what to pack"));
        }
        Ok(())
    }

    fn names_in(&self, list: &Path) -> io::Result<Vec<PathBuf>> {
        let mut names = Vec::new();
        for name in crate::open_input(list)?.split(if self.null { 0 } else { b'\n' }) {
            let name = name?;
            if name.starts_with(b"-") && !self.null && !self.verbatim_files_from {
                let problem = "options in a list of names are not supported; see --verbatim-files-from";
                return Err(io::Error::other(format!("{}: {problem}", list.display())));
            }
            if !name.is_empty() {
                let name =
                    if self.null || self.verbatim_files_from { name } else { super::list::unquoted(&name) };
                names.push(OsString::from_vec(name).into());
            }
        }
        Ok(names)
    }

    fn read_patterns(&mut self, matches: &ArgMatches) -> io::Result<()> {
        self.exclusions.extend(positions(matches, "exclude").zip(self.exclude.iter().cloned()));
        for (position, file) in positions(matches, "exclude_from").zip(&self.exclude_from) {
            self.exclusions
                .extend(crate::read_lines(file)?.iter().map(|line| (position, line.trim_end().to_owned())));
        }
        for position in positions(matches, "exclude_vcs") {
            self.exclusions.extend(VERSION_CONTROL.split(' ').map(|name| (position, name.to_owned())));
        }
        for expression in &self.transform {
            let invalid =
                |reason| io::Error::other(format!("--transform {}: {reason}", expression.display()));
            self.transforms.extend(Transform::parse(expression.as_bytes()).map_err(invalid)?);
        }
        Ok(())
    }

    /// Returns the archive's path, or `None` for standard input or output.
    pub(super) fn archive(&self) -> Option<&Path> {
        self.file.as_deref().filter(|file| *file != Path::new("-"))
    }

    pub(super) fn codec(&self) -> Option<Codec> {
        let mut options = [self.gzip, self.bzip2, self.xz, self.zstd].into_iter().zip(Codec::ALL);
        let is_named = |codec: &Codec| self.archive().is_some_and(|file| codec.plain_name(file).is_some());
        options
            .find_map(|(is_chosen, codec)| is_chosen.then_some(codec))
            .or(Codec::ALL.into_iter().find(is_named))
    }

    /// Returns whether `path` is excluded by an option that comes before position `before` on the command line.
    pub(super) fn excludes(&self, path: &Path, before: usize) -> bool {
        self.exclusions
            .iter()
            .filter(|(position, _)| *position < before)
            .any(|(_, pattern)| runs(path).any(|run| glob::matches(pattern, &run.to_string_lossy())))
    }

    /// Returns whether an operand names this member, or a directory that it is in.
    pub(super) fn selects(&self, operand: &Operand, member: &Path) -> bool {
        let pattern = operand.name.to_string_lossy();
        let name = without_final_slashes(operand.name.as_os_str().as_bytes());
        let fits = |part: &Path| {
            without_final_slashes(part.as_os_str().as_bytes()) == name
                || self.wildcards && glob::matches(pattern.trim_end_matches('/'), &part.to_string_lossy())
        };
        if self.no_anchored {
            runs(member).any(|run| fits(&run))
        } else if !operand.recurses {
            fits(member)
        } else {
            member.ancestors().any(fits)
        }
    }

    pub(super) fn renamed(&self, name: &[u8], subject: Subject) -> io::Result<Vec<u8>> {
        self.transforms.iter().try_fold(name.to_vec(), |name, transform| transform.apply(name, subject))
    }

    /// Prints a warning, unless `--warning` has turned its keyword off.
    pub(super) fn warn(&self, keyword: &str, name: &Path, message: &str) {
        let is_about_it = |word: &&String| [keyword, "all", "none"].contains(&word.trim_start_matches("no-"));
        if self.warning.iter().rfind(is_about_it).is_none_or(|word| !word.starts_with("no")) {
            eprintln!("tar: {}: {message}", name.display());
        }
    }
}

pub(super) fn as_path(name: &[u8]) -> &Path {
    Path::new(OsStr::from_bytes(name))
}

/// Removes trailing slashes, but keeps the root `/`.
pub(super) fn without_final_slashes(mut name: &[u8]) -> &[u8] {
    while let [_, .., b'/'] = name {
        name = &name[..name.len() - 1];
    }
    name
}

/// Returns the positions of an option on the command line, ignoring the index that clap gives to a default value.
fn positions(matches: &ArgMatches, id: &str) -> impl Iterator<Item = usize> {
    let is_given = matches.value_source(id) == Some(clap::parser::ValueSource::CommandLine);
    let indices = if is_given { matches.indices_of(id) } else { None };
    indices.into_iter().flatten()
}

/// Returns every contiguous sequence of the path's components.
fn runs(path: &Path) -> impl Iterator<Item = PathBuf> {
    path.ancestors()
        .flat_map(|start| (0..start.iter().count()).map(move |first| start.iter().skip(first).collect()))
}

/// Converts the traditional form `tar xfz FILE` to dashed options. In that form, the option values follow in the order
/// of the option letters.
fn with_dashes(mut args: Vec<OsString>) -> Vec<OsString> {
    let first = args.get(1).and_then(|word| word.to_str()).filter(|word| !word.starts_with('-'));
    let Some(letters) = first.map(str::to_owned) else { return args };
    let mut rest = args.split_off(2).into_iter();
    args.pop();
    for letter in letters.chars() {
        args.push(format!("-{letter}").into());
        args.extend("fCHITX".contains(letter).then(|| rest.next()).flatten());
    }
    args.extend(rest);
    args
}

fn mode_changes(text: &str) -> Result<String, String> {
    uucore::mode::parse(text, false, 0).map(|_| text.to_owned()).map_err(|error| error.to_string())
}

fn seconds(text: &str) -> Result<i64, jiff::Error> {
    if let Some(seconds) = text.strip_prefix('@').and_then(|number| number.parse().ok()) {
        return Ok(seconds);
    }
    if let Ok(time) = text.parse::<jiff::Timestamp>() {
        return Ok(time.as_second());
    }
    let zone = if text.contains("UTC") { jiff::tz::TimeZone::UTC } else { jiff::tz::TimeZone::system() };
    let time: jiff::civil::DateTime = text.replace("UTC", "").trim().parse()?;
    Ok(time.to_zoned_datetime(zone)?.timestamp().as_second())
}
