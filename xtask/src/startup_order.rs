//! `cargo xtask startup-order`: records which functions of hostbox run while a cluster member boots, so that
//! `images/hostbox/real-ld` can link them next to each other.
//!
//! If these functions are scattered, a machine has to decompress and cache several times as much code as it runs. The
//! list omits the hashes in the functions' names, so it survives most changes. The linker silently ignores an outdated
//! name, so CI counts the outdated names.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use anyhow::{Context, Result, ensure};
use hostos_api::Arch;

use crate::bench::guest::Guest;
use crate::{cargo, image, toolchain};

const LIST: &str = "images/hostbox/startup.txt";
/// The start of a mangled name's hash, which is followed by 16 digits and `E`.
const HASH: &str = "17h";
/// The minimum percentage of the listed names that must still exist.
const LEAST_PERCENT: usize = 85;

/// A piece of code in the linker's map.
struct Section<'a> {
    address: u64,
    object: &'a str,
    /// The name of a function in the section.
    symbol: &'a str,
}

/// Fails if too few of the functions in the recorded list still existed when hostbox was last linked.
pub(crate) fn check() -> Result<()> {
    if !is_recorded_build() {
        return Ok(());
    }
    let report = fs::read_to_string(image::rmachine().with_file_name("hostbox.map.order"));
    judge(&report.context("hostbox was linked without its order of functions, which needs GCC and lld")?)
}

/// Returns whether this build uses the compiler with which the list was recorded. Other compilers name and inline
/// functions differently.
fn is_recorded_build() -> bool {
    toolchain::is_reference() && Arch::NATIVE == Arch::Amd64
}

fn judge(report: &str) -> Result<()> {
    let (found, listed) = report.trim().split_once(' ').context("the linker's report is damaged")?;
    let percent = 100 * found.parse::<usize>()? / listed.parse::<usize>()?.max(1);
    ensure!(
        percent >= LEAST_PERCENT,
        "only {percent} % of the functions in {LIST} exist, so machines boot slowly; run `cargo xtask startup-order`"
    );
    Ok(())
}

pub(crate) fn run() -> Result<()> {
    ensure!(
        is_recorded_build(),
        "record the order on amd64 with Rust {}, as releases are built",
        toolchain::REFERENCE
    );
    // Touch the list to force a relink, because the latest linker map may come from hostbox's unit tests.
    fs::File::open(cargo::root().join(LIST))?.set_modified(std::time::SystemTime::now())?;
    image::run(&image::Args::default())?;
    let programs = image::rmachine().with_file_name("");
    let map = fs::read_to_string(programs.join("hostbox.map")).context("could not read the linker's map")?;
    let sections = sections(&map);
    let (first, last) = sections.first().zip(sections.last()).context("the linker's map lists no code")?;

    let log = cargo::target_dir().join("bench/startup.log");
    let flags = format!("-d in_asm -dfilter {}..{} -D '{}'", first.address, last.address, log.display());
    let qemu =
        Guest::script("startup-qemu", &format!("#!/bin/sh\nexec qemu-system-x86_64 \"$@\" {flags}\n"))?;
    let flags = ["--cluster", "startup", "--timeout", "600", "--qemu-program", &qemu.to_string_lossy()];
    let guest = Guest::create("startup", &[], &flags)?;
    let log = fs::read_to_string(log).context("could not read QEMU's log")?;
    drop(guest);

    let ran = ran(&sections, &log);
    ensure!(!ran.is_empty(), "QEMU logged no code of hostbox");
    fs::write(cargo::root().join(LIST), list(&ran)).with_context(|| format!("could not write {LIST}"))
}

/// Parses the linker's map into sections, sorted by address.
fn sections(map: &str) -> Vec<Section<'_>> {
    fn section<'a>((line, next): (&'a str, &'a str)) -> Option<Section<'a>> {
        let (head, name) = line.strip_suffix(')')?.rsplit_once(":(.text")?;
        let address = u64::from_str_radix(head.split_whitespace().next()?, 16).ok()?;
        // The map lists each symbol on a line after its section. Rust symbols are demangled on that line, so take them
        // from the section's name instead.
        let name = name.trim_start_matches(".unlikely").trim_start_matches('.');
        let symbol = if is_rust(name) || next.ends_with(')') { name } else { next.rsplit(' ').next()? };
        Some(Section { address, object: head.rsplit(['/', '(']).next()?, symbol })
    }
    map.lines().zip(map.lines().skip(1)).filter_map(section).collect()
}

fn is_rust(symbol: &str) -> bool {
    symbol.starts_with("_ZN") || symbol.starts_with("_R")
}

/// Returns the functions that ran, according to QEMU's log of translated code, grouped by crate.
fn ran<'a>(sections: &[Section<'a>], log: &str) -> BTreeMap<&'a str, BTreeSet<&'a str>> {
    let index = |line: &str| {
        let address = u64::from_str_radix(line.strip_prefix("0x")?.split_once(':')?.0, 16).ok()?;
        sections.partition_point(|it| it.address <= address).checked_sub(1)
    };
    // Skip the log up to the program's start in `crt1`, because the kernel first unpacks itself at the same addresses.
    let indexes: BTreeSet<usize> =
        log.lines().filter_map(index).skip_while(|at| !sections[*at].object.contains("crt1")).collect();
    let mut ran: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for Section { object, symbol, .. } in indexes.into_iter().map(|at| &sections[at]) {
        let krate = if is_rust(symbol) { object.split('-').next().unwrap_or_default() } else { "C" };
        let name = match symbol.rsplit_once(HASH) {
            Some((path, _)) if symbol.starts_with("_ZN") => path,
            _ => *symbol,
        };
        ran.entry(krate).or_default().insert(name);
    }
    ran
}

fn list(ran: &BTreeMap<&str, BTreeSet<&str>>) -> String {
    let mut lines = vec!["# Generated by `cargo xtask startup-order`.".to_owned()];
    for (krate, names) in ran {
        lines.push(format!("{krate}:"));
        lines.extend(names.iter().map(|name| (*name).to_owned()));
    }
    lines.join("\n") + "\n"
}

#[test]
fn only_what_ran_after_the_start_is_named_and_without_hashes() {
    let map = "10 10 8 16 /lib/crt1.o:(.text)\n\
               10 10 8 1 _start\n\
               20 20 8 16 /t/liba-12.rlib(a-12.o):(.text._ZN1a1f17h0123456789abcdefE)\n\
               20 20 8 1 a::f::h0123456789abcdef\n\
               30 30 8 16 /t/liba-12.rlib(a-12.o):(.text._ZN1a1g17h0123456789abcdefE)\n\
               40 40 8 16 /lib/libc.a(dl-tls.o):(.text)\n\
               40 40 8 1 allocate_dtv\n";
    let list = list(&ran(&sections(map), "0x30: nop\nIN:\n0x10: nop\n0x27: nop\n0x40: nop\n"));
    assert!(list.ends_with("\nC:\n_start\nallocate_dtv\na:\n_ZN1a1f\n"), "{list}");
}

#[test]
fn an_outdated_or_empty_list_fails() {
    assert_eq!(
        ["90 100\n", "5 100\n", "0 0\n", ""].map(|report| judge(report).is_ok()),
        [true, false, false, false]
    );
}
