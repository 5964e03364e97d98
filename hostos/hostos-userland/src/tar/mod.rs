//! `tar`, as far as units fetch things with it and people back up directories.

mod pack;
mod xattrs;

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, BufReader, Read, Write};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Parser;
use nix::sys::stat::{Mode, SFlag, makedev, mknod};
use tar::{Archive, Entry, EntryType};
use unit_file::glob;

use crate::compress::Codec;
use crate::named;
use pack::pack;

/// Pack and unpack archives
#[derive(Debug, Parser)]
#[command(name = "tar")]
struct Tar {
    /// Make one
    #[arg(short = 'c', long)]
    create: bool,
    /// Unpack one
    #[arg(short = 'x', long, visible_alias = "get")]
    extract: bool,
    /// Say what is in it
    #[arg(short = 't', long)]
    list: bool,
    /// Compress it with gzip; reading finds out by itself
    #[arg(short = 'z', long, alias = "gunzip", alias = "ungzip")]
    gzip: bool,
    /// Compress it with bzip2
    #[arg(short = 'j', long)]
    bzip2: bool,
    /// It is compressed with xz, which can only be read
    #[arg(short = 'J', long)]
    xz: bool,
    /// Compress it with zstd
    #[arg(long)]
    zstd: bool,
    /// Compress it as its name suggests, which is always done
    #[arg(short = 'a', long)]
    auto_compress: bool,
    #[command(flatten)]
    xattrs: xattrs::Selection,
    /// The archive; - and nothing mean standard input or output
    #[arg(short = 'f', long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Go to this directory first
    #[arg(short = 'C', long, value_name = "DIRECTORY")]
    directory: Option<PathBuf>,
    /// Name what is packed or unpacked
    #[arg(short = 'v', long)]
    verbose: bool,
    /// Leave out so many directories of each name
    #[arg(long, alias = "strip", value_name = "NUMBER", default_value_t = 0)]
    strip_components: usize,
    /// Keep the permissions as they are
    #[arg(short = 'p', long, alias = "same-permissions")]
    preserve_permissions: bool,
    /// Do not give files to their old owners
    #[arg(short = 'o', long)]
    no_same_owner: bool,
    /// Take owners by number, which is always so
    #[arg(long, aliases = ["same-owner", "overwrite"])]
    numeric_owner: bool,
    /// Leave out what fits this pattern
    #[arg(long, value_name = "PATTERN")]
    exclude: Vec<String>,
    /// Take the paths to unpack as patterns
    #[arg(long)]
    wildcards: bool,
    /// Unpack to standard output
    #[arg(short = 'O', long)]
    to_stdout: bool,
    /// What to pack, or what of it to unpack
    paths: Vec<PathBuf>,
}

pub(crate) fn run(args: Vec<OsString>) -> ExitCode {
    let call = match Tar::try_parse_from(with_dashes(args)) {
        Ok(call) => call,
        Err(usage) => return crate::misused(&usage),
    };
    let done = match (call.create, call.extract, call.list) {
        (true, false, false) => pack(&call),
        (false, true, false) => unpack(&call),
        (false, false, true) => list(&call),
        _ => return crate::failed("tar", "say one of -c, -x and -t"),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => ExitCode::from(2),
        Err(error) => {
            eprintln!("tar: {error}");
            ExitCode::from(2)
        }
    }
}

/// The old form, `tar xfz FILE`: the values follow in the order of their letters.
fn with_dashes(mut args: Vec<OsString>) -> Vec<OsString> {
    let first = args.get(1).and_then(|word| word.to_str()).filter(|word| !word.starts_with('-'));
    let Some(letters) = first.map(str::to_owned) else { return args };
    let mut rest = args.split_off(2).into_iter();
    args.pop();
    for letter in letters.chars() {
        args.push(format!("-{letter}").into());
        args.extend(matches!(letter, 'f' | 'C').then(|| rest.next()).flatten());
    }
    args.extend(rest);
    args
}

impl Tar {
    fn codec(&self) -> Option<Codec> {
        let chosen = [
            (self.gzip, Codec::Gzip),
            (self.bzip2, Codec::Bzip2),
            (self.xz, Codec::Xz),
            (self.zstd, Codec::Zstd),
        ];
        let chosen = chosen.into_iter().find_map(|(is_chosen, codec)| is_chosen.then_some(codec));
        chosen.or_else(|| {
            Codec::ALL
                .into_iter()
                .find(|codec| self.file.as_deref().is_some_and(|it| codec.plain_name(it).is_some()))
        })
    }

    /// A pattern may match any run of whole components.
    fn excludes(&self, path: &Path) -> bool {
        let parts: Vec<_> = path.iter().collect();
        let runs = (0..parts.len()).flat_map(|first| (first..parts.len()).map(move |last| first..=last));
        let mut names = runs.map(|run| parts[run].iter().collect::<PathBuf>().to_string_lossy().into_owned());
        !self.exclude.is_empty()
            && names.any(|name| {
                self.exclude.iter().any(|pattern| glob::matches(pattern.trim_end_matches('/'), &name))
            })
    }
}

fn is_standard(file: Option<&Path>) -> bool {
    file.is_none_or(|file| file == Path::new("-"))
}

/// The bytes of the archive, without their compression.
fn source(call: &Tar) -> io::Result<Box<dyn Read>> {
    let raw: Box<dyn Read> = match call.file.as_deref().filter(|file| !is_standard(Some(file))) {
        Some(file) => Box::new(File::open(file).map_err(|error| named(file, &error))?),
        None => Box::new(io::stdin()),
    };
    let mut raw = BufReader::new(raw);
    match Codec::detect(io::BufRead::fill_buf(&mut raw)?) {
        Some(codec) => codec.decoder(raw),
        None => Ok(Box::new(raw)),
    }
}

fn unpack(call: &Tar) -> io::Result<()> {
    let mut archive = Archive::new(source(call)?);
    let root = nix::unistd::geteuid().is_root();
    archive.set_preserve_permissions(root || call.preserve_permissions);
    archive.set_preserve_ownerships(root && !call.no_same_owner);
    archive.set_overwrite(true);
    let into = call.directory.clone().unwrap_or_else(|| PathBuf::from("."));
    fs::metadata(&into).map_err(|error| named(&into, &error))?;
    let mut found = vec![false; call.paths.len()];
    for entry in archive.entries()? {
        let mut entry = entry?;
        let path = entry.path()?.into_owned();
        if entry.header().entry_type().is_pax_global_extensions() || !wanted(call, &path, &mut found) {
            continue;
        }
        let parts = stripped(&path, call.strip_components);
        if parts.as_os_str().is_empty() {
            continue;
        }
        if call.verbose && !call.to_stdout {
            println!("{}", path.display());
        }
        if call.to_stdout {
            io::copy(&mut entry, &mut io::stdout())?;
            continue;
        }
        if parts.components().any(|part| part == std::path::Component::ParentDir) {
            let message = format!("{}: it leads out of the directory", path.display());
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }
        let target = into.join(&parts);
        let attributes = call.xattrs.stored(&mut entry)?;
        if call.strip_components == 0 {
            entry.unpack_in(&into)?;
        } else {
            unpack_stripped(&mut entry, &into, &target, call.strip_components)
                .map_err(|error| named(&target, &error))?;
        }
        make_special(&entry, &target).map_err(|error| named(&target, &error))?;
        xattrs::restore(&target, &attributes);
    }
    io::stdout().flush()?;
    missing(call, &found)
}

/// Nothing is written through a link that leads out of `into`.
fn unpack_stripped(
    entry: &mut Entry<'_, impl Read>,
    into: &Path,
    target: &Path,
    strip: usize,
) -> io::Result<()> {
    let check_inside = |path: &Path| {
        let existing = path.ancestors().skip(1).find(|parent| parent.exists()).unwrap_or(into);
        let is_inside = existing.canonicalize()?.starts_with(into.canonicalize()?);
        if is_inside { Ok(()) } else { Err(io::Error::other("it leads out of the directory")) }
    };
    check_inside(target)?;
    fs::create_dir_all(target.parent().unwrap_or(into))?;
    if !entry.header().entry_type().is_hard_link() {
        return entry.unpack(target).map(drop);
    }
    let original = into.join(stripped(&entry.link_name()?.unwrap_or_default(), strip));
    check_inside(&original)?;
    let _ = fs::remove_file(target);
    fs::hard_link(original, target)
}

/// A name without its first components, of which `.` is one.
fn stripped(path: &Path, count: usize) -> PathBuf {
    let parts = path.components().filter(|part| *part != std::path::Component::RootDir).skip(count);
    parts.filter(|part| *part != std::path::Component::CurDir).collect()
}

/// The crate unpacks a pipe or a device as an empty file.
fn make_special(entry: &Entry<'_, impl Read>, target: &Path) -> io::Result<()> {
    let header = entry.header();
    let kind = match header.entry_type() {
        EntryType::Fifo => SFlag::S_IFIFO,
        EntryType::Char => SFlag::S_IFCHR,
        EntryType::Block => SFlag::S_IFBLK,
        _ => return Ok(()),
    };
    let number = |part: io::Result<Option<u32>>| part.ok().flatten().unwrap_or(0).into();
    let file = fs::metadata(target)?;
    fs::remove_file(target)?;
    mknod(
        target,
        kind,
        Mode::empty(),
        makedev(number(header.device_major()), number(header.device_minor())),
    )?;
    std::os::unix::fs::chown(target, Some(file.uid()), Some(file.gid()))?;
    fs::set_permissions(target, file.permissions())
}

fn list(call: &Tar) -> io::Result<()> {
    let mut archive = Archive::new(source(call)?);
    let mut found = vec![false; call.paths.len()];
    for entry in archive.entries()? {
        let entry = entry?;
        let path = entry.path()?.into_owned();
        if wanted(call, &path, &mut found) {
            writeln!(io::stdout(), "{}", path.display())?;
        }
    }
    missing(call, &found)
}

/// Whether the call names this entry, or a directory that it is in, or nothing at all.
fn wanted(call: &Tar, path: &Path, found: &mut [bool]) -> bool {
    let plain = path.strip_prefix(".").unwrap_or(path);
    let mut any = call.paths.is_empty();
    for (requested, found) in call.paths.iter().zip(found) {
        let fits = |part: &Path| glob::matches(&requested.to_string_lossy(), &part.to_string_lossy());
        if plain.starts_with(requested.strip_prefix(".").unwrap_or(requested))
            || call.wildcards && path.ancestors().any(fits)
        {
            (*found, any) = (true, true);
        }
    }
    any && !call.excludes(path)
}

fn missing(call: &Tar, found: &[bool]) -> io::Result<()> {
    match call.paths.iter().zip(found).find(|(_, found)| !**found) {
        None => Ok(()),
        Some((path, _)) => {
            let message = format!("{}: Not found in archive", path.display());
            Err(io::Error::new(io::ErrorKind::NotFound, message))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileTypeExt as _;

    use tar::Builder;

    use super::*;

    fn run(words: &[&str]) -> io::Result<()> {
        let call =
            Tar::try_parse_from(with_dashes(["tar"].iter().chain(words).map(OsString::from).collect()))
                .expect("it parses");
        if call.create { pack(&call) } else { unpack(&call) }
    }

    #[test]
    fn what_is_packed_comes_out_again() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let at = |name: &str| dir.path().join(name).display().to_string();
        fs::create_dir_all(at("in/sub")).expect("made");
        fs::write(at("in/sub/file"), "x").expect("written");
        std::os::unix::fs::symlink("sub/file", at("in/link")).expect("made");
        fs::create_dir_all(at("out")).expect("made");
        let archive = at("a.tar.gz");
        run(&["-c", "-z", "-f", &archive, "-C", &at("in"), "sub", "link"]).expect("it packs");
        run(&["-x", "-f", &archive, "-C", &at("out"), "--strip-components", "1"]).expect("it unpacks");
        assert_eq!(fs::read_to_string(at("out/file")).expect("there"), "x");
        run(&["-x", "-f", &archive, "-C", &at("out"), "link"]).expect("it unpacks");
        assert!(fs::symlink_metadata(at("out/link")).expect("there").is_symlink());
        assert!(!dir.path().join("out/sub").exists());
        assert!(run(&["-x", "-f", &archive, "-C", &at("out"), "nothing"]).is_err());
    }

    #[test]
    fn a_backup_keeps_links_and_pipes_and_passes_over_sockets_and_itself() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let at = |name: &str| dir.path().join(name).display().to_string();
        for directory in ["in/data/cache", "out"] {
            fs::create_dir_all(at(directory)).expect("made");
        }
        for file in ["in/data/file", "in/data/a.log", "in/data/cache/x"] {
            fs::write(at(file), "x").expect("written");
        }
        fs::hard_link(at("in/data/file"), at("in/data/same")).expect("made");
        nix::unistd::mkfifo(at("in/data/pipe").as_str(), Mode::S_IRWXU).expect("made");
        std::os::unix::net::UnixListener::bind(at("in/data/socket")).expect("made");
        let archive = at("in/data/self.tgz");
        run(&["cfzC", &archive, &at("in"), "--exclude=*.log", "--exclude", "data/cache", "."])
            .expect("it packs");
        run(&["xf", &archive, "-C", &at("out"), "--strip-components=1"]).expect("it unpacks");
        let mut names: Vec<_> =
            fs::read_dir(at("out")).expect("there").flatten().map(|it| it.file_name()).collect();
        names.sort();
        assert_eq!(names, ["file", "pipe", "same"]);
        assert_eq!(fs::metadata(at("out/same")).expect("there").nlink(), 2);
        assert!(fs::metadata(at("out/pipe")).expect("there").file_type().is_fifo());
    }

    #[test]
    fn nothing_is_unpacked_outside() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut builder = Builder::new(Vec::new());
        let mut header = tar::Header::new_gnu();
        header.set_size(1);
        header.as_gnu_mut().expect("gnu").name[..9].copy_from_slice(b"../escape");
        header.set_cksum();
        builder.append(&header, &b"x"[..]).expect("it packs");
        let archive = dir.path().join("a.tar");
        fs::write(&archive, builder.into_inner().expect("bytes")).expect("written");
        let into = dir.path().join("in");
        fs::create_dir(&into).expect("made");
        let words = ["-x", "-f", archive.to_str().expect("text"), "-C", into.to_str().expect("text")];
        assert!(run(&words).is_err());
        assert!(!dir.path().join("escape").exists());
    }
}
