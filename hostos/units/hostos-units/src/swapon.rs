//! The programs `swapon` and `swapoff`. They bypass swap units, so the state of those units does not change.

use std::ffi::OsString;
use std::io;
use std::path::PathBuf;
use std::process::ExitCode;

use crate::arguments::{Argument, split};
use crate::fstab::unescape;
use crate::swap;

const HELP: &str = "\
usage: swapon [-p PRIORITY] [-d] FILE|DEVICE|LABEL=…|UUID=…
       swapon -a                      all of /etc/fstab
       swapon [--show] [--noheadings] [--bytes] | -s
       swapoff FILE|DEVICE|LABEL=…|UUID=… | -a";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Area {
    name: String,
    priority: Option<u16>,
    discard: bool,
    may_be_missing: bool,
}

/// Runs `swapon`. The first argument is the program name.
pub fn swapon(args: &[OsString]) -> ExitCode {
    finish("swapon", run(args, true))
}

/// Runs `swapoff`. The first argument is the program name.
pub fn swapoff(args: &[OsString]) -> ExitCode {
    finish("swapoff", run(args, false))
}

fn finish(program: &str, outcome: Result<Vec<String>, String>) -> ExitCode {
    let problems = outcome.unwrap_or_else(|problem| vec![problem]);
    problems.iter().for_each(|problem| eprintln!("{program}: {problem}"));
    ExitCode::from(u8::from(!problems.is_empty()))
}

/// Turns swap areas on or off. Continues after an area fails, and returns the errors of all failed areas in `Ok`.
fn run(args: &[OsString], is_on: bool) -> Result<Vec<String>, String> {
    let mut names = Vec::new();
    let mut flags = Vec::new();
    let mut given = Area::default();
    for argument in split(args.get(1..).unwrap_or_default(), &["-p", "--priority"])? {
        let (option, value) = match argument {
            Argument::Word(name) => {
                names.push(name);
                continue;
            }
            Argument::Option(option, value) => (option, value),
        };
        match (option.as_str(), value) {
            ("-h" | "--help", None) => {
                println!("{HELP}");
                return Ok(Vec::new());
            }
            ("-a" | "--all" | "-v" | "--verbose", None) => flags.push(option.clone()),
            ("-s" | "--summary" | "--show" | "--noheadings" | "--bytes", None) if is_on => {
                flags.push(option.clone())
            }
            ("-d" | "--discard", None) if is_on => given.discard = true,
            ("-p" | "--priority", Some(value)) if is_on => {
                given.priority = Some(priority(&value).ok_or("a priority is a number from 0 to 32767")?);
            }
            (_, Some(value)) => return Err(format!("unrecognized option '{option}={value}'")),
            (_, None) => return Err(format!("unrecognized option '{option}'")),
        }
    }
    let has = |names: &[&str]| flags.iter().any(|flag| names.contains(&flag.as_str()));
    let swaps = std::fs::read_to_string("/proc/swaps").map_err(|error| format!("/proc/swaps: {error}"))?;
    let is_all = has(&["-a", "--all"]);
    if is_all && !is_on {
        names.extend(swaps.lines().skip(1).filter_map(|line| line.split_whitespace().next()).map(unescape));
    }
    let mut areas: Vec<_> = names.into_iter().map(|name| Area { name, ..given.clone() }).collect();
    match (is_all, is_on) {
        (true, true) => match text_input::read("/etc/fstab") {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(format!("/etc/fstab: {error}"));
            }
            fstab => areas.extend(listed(&fstab.unwrap_or_default())),
        },
        (false, false) if areas.is_empty() => return Err("name a file or device, or use -a".to_owned()),
        (false, true) if areas.is_empty() && swaps.lines().count() > 1 => match has(&["-s", "--summary"]) {
            true => print!("{swaps}"),
            false => print!("{}", table(&swaps, !has(&["--noheadings"]), has(&["--bytes"]))),
        },
        _ => {}
    }
    let change = |area: &Area| {
        let path = block_devices::find(&area.name).unwrap_or_else(|| PathBuf::from(&area.name));
        if has(&["-v", "--verbose"]) {
            println!("{} {}", if is_on { "swapon" } else { "swapoff" }, path.display());
        }
        let error =
            if is_on { swap::enable(&path, area.priority, area.discard) } else { swap::disable(&path) }
                .err()?;
        let hint = match error.raw_os_error() {
            Some(libc::EBUSY) if is_all => return None,
            Some(libc::ENOENT) if area.may_be_missing => return None,
            Some(libc::EINVAL) if is_on => "; a swap file must be on a disk and have no holes",
            Some(libc::EINVAL) => "; it is not in use as swap",
            _ => "",
        };
        Some(format!("{}: {error}{hint}", area.name))
    };
    Ok(areas.iter().filter_map(change).collect())
}

fn priority(text: &str) -> Option<u16> {
    text.parse().ok().filter(|priority| *priority < 0x8000)
}

/// Returns the swap areas of an fstab that are not marked `noauto`.
fn listed(fstab: &str) -> Vec<Area> {
    let area = |line: &str| {
        let fields: Vec<_> = line.split_whitespace().collect();
        let options: Vec<_> = fields.get(3).unwrap_or(&"").split(',').collect();
        let is_wanted =
            *fields.get(2)? == "swap" && !fields[0].starts_with('#') && !options.contains(&"noauto");
        is_wanted.then(|| Area {
            name: unescape(fields[0]),
            priority: options.iter().find_map(|option| priority(option.strip_prefix("pri=")?)),
            discard: options.iter().any(|option| option.starts_with("discard")),
            may_be_missing: options.contains(&"nofail"),
        })
    };
    fstab.lines().filter_map(area).collect()
}

/// Formats the text of `/proc/swaps`, whose sizes are in KiB, for `--show`.
fn table(swaps: &str, has_heading: bool, in_bytes: bool) -> String {
    let size = |kib: &str| {
        let bytes = kib.parse::<u64>().unwrap_or(0) * 1024;
        let unit = (bytes.max(1).ilog2() / 10).min(4);
        let rounded = (bytes as f64 / 1024_f64.powi(unit as i32) * 10.0).round() / 10.0;
        if in_bytes {
            bytes.to_string()
        } else {
            format!("{rounded}{}", ["B", "K", "M", "G", "T"][unit as usize])
        }
    };
    let rows = swaps.lines().skip(1).filter_map(|line| {
        let [name, kind, total, used, priority] = line.split_whitespace().collect::<Vec<_>>()[..] else {
            return None;
        };
        Some([name.to_owned(), kind.to_owned(), size(total), size(used), priority.to_owned()])
    });
    let heading = has_heading.then(|| ["NAME", "TYPE", "SIZE", "USED", "PRIO"].map(String::from));
    let rows: Vec<_> = heading.into_iter().chain(rows).collect();
    let [a, b, c, d, e] =
        [0, 1, 2, 3, 4].map(|column| rows.iter().map(|row| row[column].len()).max().unwrap_or(0));
    let line = |row: &[String; 5]| {
        format!("{:a$} {:b$} {:>c$} {:>d$} {:>e$}\n", row[0], row[1], row[2], row[3], row[4])
    };
    rows.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_means_the_swap_lines_of_fstab_without_noauto() {
        let fstab = "#/a none swap sw\n/b none swap noauto\n/dev/vdb /mnt ext4\n/c\\040d none swap pri=5,discard,nofail 0 0\n";
        let area = Area { name: "/c d".into(), priority: Some(5), discard: true, may_be_missing: true };
        assert_eq!(listed(fstab), [area]);
    }

    #[test]
    fn sizes_are_shown_with_units() {
        let swaps = "Filename Type Size Used Priority\n/swapfile file 1572860 0 -2\n";
        assert_eq!(
            table(swaps, true, false),
            "NAME      TYPE SIZE USED PRIO\n/swapfile file 1.5G   0B   -2\n"
        );
    }
}
