//! Explains why a program that exists is reported as "not found". `execve` also returns `ENOENT` if the dynamic loader
//! or a script's interpreter is missing. The image has no dynamic loader, so this happens with most downloaded
//! programs.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

/// The number of bytes that are read from the start of a program to find its loader. This is ample, because linkers put
/// the loader's name into the first page.
const HEAD: u64 = 64 * 1024;
const PT_INTERP: usize = 3;

/// Returns an explanation if the program's loader or interpreter does not exist, and `None` otherwise.
#[must_use]
pub fn explain(program: &Path) -> Option<String> {
    let head = head(program)?;
    let (kind, name, hint) = match head.strip_prefix(b"#!") {
        Some(line) => {
            ("interpreter", line.split(|byte| b" \t\n".contains(byte)).find(|it| !it.is_empty())?, "")
        }
        None => ("dynamic loader", loader(&head)?, "; use a static build, or run it in a container"),
    };
    let name = String::from_utf8_lossy(name);
    (!Path::new(&*name).exists())
        .then(|| format!("cannot execute: required file not found: the {kind} {}{hint}", name.escape_debug()))
}

/// Returns whether the program's dynamic loader is below /opt, which means that the machine's operator supplied it. The
/// program's libraries may still be missing.
#[must_use]
pub fn is_supplied(program: &Path) -> bool {
    let real = || std::fs::canonicalize(str::from_utf8(loader(&head(program)?)?).ok()?).ok();
    real().is_some_and(|path| path.starts_with("/var/opt"))
}

fn head(program: &Path) -> Option<Vec<u8>> {
    let mut head = Vec::new();
    program.is_file().then(|| File::open(program).ok())??.take(HEAD).read_to_end(&mut head).ok()?;
    Some(head)
}

/// The loader that a 64-bit little-endian ELF file names.
fn loader(file: &[u8]) -> Option<&[u8]> {
    let bytes = |at: usize, length: usize| file.get(at..)?.get(..length);
    let number = |at, length| {
        Some(bytes(at, length)?.iter().rfold(0_usize, |sum, byte| (sum << 8) | usize::from(*byte)))
    };
    file.starts_with(b"\x7fELF\x02\x01").then_some(())?;
    let table = number(32, 8)?.min(file.len());
    let size = number(54, 2)?;
    let count = number(56, 2)?;
    let header = (0..count).map(|index| table + index * size).find(|at| number(*at, 4) == Some(PT_INTERP))?;
    bytes(number(header + 8, 8)?, number(header + 32, 8)?)?.strip_suffix(b"\0")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn explained(content: &[u8]) -> Option<String> {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, content).expect("it is written");
        explain(file.path())
    }

    #[test]
    fn a_missing_loader_is_named() {
        let mut program = std::fs::read("/bin/true").expect("a dynamic program");
        assert_eq!(explained(&program), None);
        let at = program.windows(4).position(|bytes| bytes == b"/ld-").expect("it has a loader");
        program[at..at + 4].copy_from_slice(b"/no-");
        assert!(
            explained(&program)
                .is_some_and(|text| text.contains("dynamic loader /") && text.contains("/no-"))
        );
        assert_eq!(explained(&program[..100]), None);
    }

    #[test]
    fn a_missing_interpreter_is_named_with_its_carriage_return() {
        assert_eq!(explained(b"#! /bin/sh -e\n"), None);
        assert!(explained(b"#!/bin/sh\r\n").is_some_and(|text| text.ends_with("the interpreter /bin/sh\\r")));
    }
}
