//! Collects the licence notices for Rust's standard library, glibc and libgcc, which the toolchain links into the
//! static programs.
//!
//! If the build host uses dpkg, dpkg reports the exact packages of glibc and libgcc. On other systems the C compiler
//! reports their upstream versions.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use hostos_api::Arch;

use super::debian::{self, Control};
use super::{Component, Notices, Part, Source, cannot_read, texts};
use crate::programs::cross_compiler;

const RUST_LICENSE: &str = "(MIT OR Apache-2.0) AND Unicode-3.0 AND Apache-2.0 WITH LLVM-exception";
const RUST_NOTE: &str = "Copyright The Rust Project Developers. This includes compiler-builtins and the crates that the library uses.";
const GLIBC_LICENSE: &str = "LGPL-2.1-or-later";
const GLIBC_NOTE: &str = "Copyright Free Software Foundation, Inc. and others. The GNU C Library is linked statically. \
                          To use a modified one, install it and build rmachine from its source.";
const LIBGCC_LICENSE: &str = "GPL-3.0-or-later WITH GCC-exception-3.1";
const LIBGCC_NOTE: &str =
    "Copyright Free Software Foundation, Inc. GCC's runtime library is linked statically.";

pub(crate) fn collect(workspace: &Path, arch: Arch) -> io::Result<Notices> {
    let mut notices = Notices::default();
    add_rust(&mut notices, workspace)?;
    add_glibc(&mut notices, arch, installed_package(&c_library(arch)?))?;
    add_libgcc(&mut notices, arch, installed_package(&library(arch, "libgcc.a")?))?;
    Ok(notices)
}

/// The path of the static C library that programs for `arch` are linked with.
pub fn c_library(arch: Arch) -> io::Result<PathBuf> {
    library(arch, "libc.a")
}

fn add_rust(notices: &mut Notices, workspace: &Path) -> io::Result<()> {
    let program = std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
    let rustc = |flag| output(Command::new(&program).arg(flag).current_dir(workspace));
    let banner = rustc("--version")?;
    let version = banner.split(' ').nth(1).unwrap_or(&banner);
    let mut files = texts::standard(RUST_LICENSE);
    // rustup's toolchains have this page, but those of distributions may not.
    let page = Path::new(&rustc("--print=sysroot")?).join("share/doc/rust/COPYRIGHT-library.html");
    if page.exists() {
        files.extend(texts_of_page(&texts::read(&page)?));
    }
    notices.add(
        Component::new(Part::Programs, "rust-std", version, Some(RUST_LICENSE)).with_note(RUST_NOTE),
        files,
    )
}

pub(super) fn add_glibc(notices: &mut Notices, arch: Arch, package: Option<Control>) -> io::Result<()> {
    let mut component =
        Component::new(Part::Programs, "glibc", "", Some(GLIBC_LICENSE)).with_note(GLIBC_NOTE);
    if let Some(package) = &package {
        component.version = package.version().to_owned();
        component.purl = Some(package.purl());
        component.sources = package.sources("glibc");
    } else {
        let macros =
            output(compiler(arch).args(["-E", "-dM", "-include", "features.h", "-xc", "/dev/null"]))?;
        component.version = version_in(&macros, &["__GLIBC__", "__GLIBC_MINOR__"])?;
        component.sources.push(Source {
            name: "glibc".to_owned(),
            version: component.version.clone(),
            suite: None,
        });
    }
    let mut files = texts::standard(GLIBC_LICENSE);
    // Minimal installations have no documentation.
    let copyright =
        package.map(|package| package.copyright_below(Path::new("/"))).filter(|path| path.exists());
    let licence_dir = Path::new("/usr/share/licenses/glibc");
    if let Some(copyright) = copyright {
        files.extend(debian::with_common_licences(&copyright)?);
    } else if licence_dir.exists() {
        files.extend(texts::find(licence_dir)?);
    }
    notices.add(component, files)
}

/// Adds libgcc's notice. The notice names no source, because GCC's runtime exception does not require us to provide it.
/// The package's copyright file is omitted, since it describes all of GCC.
pub(super) fn add_libgcc(notices: &mut Notices, arch: Arch, package: Option<Control>) -> io::Result<()> {
    let version = match &package {
        Some(package) => package.version().to_owned(),
        None => output(compiler(arch).arg("-dumpfullversion")).or_else(|error| {
            // Clang does not have that flag. The library's directory is named after GCC's version.
            let path = library(arch, "libgcc.a")?;
            path.parent().and_then(Path::file_name).map(|name| name.display().to_string()).ok_or(error)
        })?,
    };
    let mut component = Component::new(Part::Programs, "libgcc", &version, Some(LIBGCC_LICENSE));
    component.purl = package.map(|package| package.purl());
    notices.add(component.with_note(LIBGCC_NOTE), texts::standard(LIBGCC_LICENSE))
}

fn compiler(arch: Arch) -> Command {
    Command::new(if arch == Arch::NATIVE { "cc".to_owned() } else { cross_compiler(arch) })
}

/// Queries the C compiler for a library's path. The result is just `name` if the compiler leaves the search to the
/// linker.
fn library(arch: Arch, name: &str) -> io::Result<PathBuf> {
    let path = PathBuf::from(output(compiler(arch).arg(format!("-print-file-name={name}")))?);
    if path.is_absolute() { path.canonicalize().map_err(cannot_read(&path)) } else { Ok(path) }
}

/// The package that `file` belongs to, if dpkg has installed it.
fn installed_package(file: &Path) -> Option<Control> {
    if file.is_relative() {
        return None;
    }
    let owner = output(Command::new("dpkg-query").arg("--search").arg(file)).ok()?;
    let (name, _) = owner.split_once(": ")?;
    let fields = output(Command::new("dpkg-query").args(["--status", name])).ok()?;
    let system = fs::read_to_string("/etc/os-release").ok()?;
    let value = |key| system.lines().find_map(|line| line.strip_prefix(key)).map(|it| it.trim_matches('"'));
    Some(Control::installed(fields, value("ID=")?, value("VERSION_CODENAME=")))
}

/// Builds a version number by joining the values that `header` defines for `macros` with dots.
pub(super) fn version_in(header: &str, macros: &[&str]) -> io::Result<String> {
    let mut numbers = Vec::new();
    for name in macros {
        let definition = header.lines().find(|line| line.split_whitespace().take(2).eq(["#define", name]));
        let number = definition.and_then(|line| line.split_whitespace().nth(2));
        numbers.push(number.ok_or_else(|| io::Error::other(format!("the C macro {name} is not defined")))?);
    }
    Ok(numbers.join("."))
}

/// Splits Rust's HTML page of copyright notices into its prose and the licence texts that it quotes. The page repeats
/// most of these texts many times, but each is returned only once.
pub(super) fn texts_of_page(html: &str) -> Vec<(String, String)> {
    let mut quotes: Vec<&str> = Vec::new();
    let mut prose = String::new();
    for section in html.split("</pre>") {
        let (before, quote) = section.split_once("<pre>").unwrap_or((section, ""));
        for line in plain(before).lines().map(str::trim).filter(|line| !line.is_empty()) {
            prose += &format!("{line}\n");
        }
        if !quote.is_empty() {
            let index = quotes.iter().position(|earlier| *earlier == quote).unwrap_or(quotes.len());
            if index == quotes.len() {
                quotes.push(quote);
            }
            prose += &format!("[See notice {:02} of rust-std.]\n", index + 1);
        }
    }
    let mut files = vec![("COPYRIGHT-library".to_owned(), prose)];
    files.extend(quotes.iter().zip(1..).map(|(quote, number)| (format!("notice {number:02}"), plain(quote))));
    files
}

fn plain(html: &str) -> String {
    let mut text: String =
        html.split('<').map(|part| part.split_once('>').map_or(part, |(_, after)| after)).collect();
    for character in ['"', '\'', '<', '>', '&'] {
        text = text.replace(&format!("&#{};", u32::from(character)), &character.to_string());
    }
    text
}

/// Runs a program, and returns what it printed without the white space around it.
pub(super) fn output(command: &mut Command) -> io::Result<String> {
    let program = command.get_program().display().to_string();
    let output = command
        .env("LC_ALL", "C")
        .output()
        .map_err(|error| io::Error::other(format!("cannot run `{program}`: {error}")))?;
    if !output.status.success() {
        let reason = String::from_utf8_lossy(&output.stderr);
        return Err(io::Error::other(format!("`{program}` failed: {}", reason.trim())));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
