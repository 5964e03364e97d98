//! The `ulimit` and `times` builtins.

use libc::RLIM_INFINITY;
use nix::sys::resource::{Resource, UsageWho, getrlimit, setrlimit};
use shell_core::options::Flag;
use shell_core::text::number;
use shell_core::{Bytes, Error, Host as _};

use crate::execute::minutes_and_seconds;
use crate::flow::Outcome;
use crate::shell::Shell;
use crate::sys;

/// An option letter of `ulimit`, the resource that it selects, and the resource's description and unit.
type Limit = (u8, Resource, &'static str, &'static str);

const LIMITS: [Limit; 16] = [
    (b'R', Resource::RLIMIT_RTTIME, "real-time non-blocking time", "microseconds"),
    (b'c', Resource::RLIMIT_CORE, "core file size", "blocks"),
    (b'd', Resource::RLIMIT_DATA, "data seg size", "kbytes"),
    (b'e', Resource::RLIMIT_NICE, "scheduling priority", ""),
    (b'f', Resource::RLIMIT_FSIZE, "file size", "blocks"),
    (b'i', Resource::RLIMIT_SIGPENDING, "pending signals", ""),
    (b'l', Resource::RLIMIT_MEMLOCK, "max locked memory", "kbytes"),
    (b'm', Resource::RLIMIT_RSS, "max memory size", "kbytes"),
    (b'n', Resource::RLIMIT_NOFILE, "open files", ""),
    (b'q', Resource::RLIMIT_MSGQUEUE, "POSIX message queues", "bytes"),
    (b'r', Resource::RLIMIT_RTPRIO, "real-time priority", ""),
    (b's', Resource::RLIMIT_STACK, "stack size", "kbytes"),
    (b't', Resource::RLIMIT_CPU, "cpu time", "seconds"),
    (b'u', Resource::RLIMIT_NPROC, "max user processes", ""),
    (b'v', Resource::RLIMIT_AS, "virtual memory", "kbytes"),
    (b'x', Resource::RLIMIT_LOCKS, "file locks", ""),
];

#[derive(Default)]
struct Request<'a> {
    is_soft: bool,
    is_hard: bool,
    /// The selected limits, each with its new value, or `None` to print the limit.
    limits: Vec<(Limit, Option<&'a [u8]>)>,
}

fn limit(letter: u8) -> Result<Limit, Error> {
    LIMITS
        .into_iter()
        .find(|limit| limit.0 == letter)
        .ok_or_else(|| Error::about([b'-', letter], "invalid option").usage())
}

fn parse(words: &[Bytes]) -> Result<Request<'_>, Error> {
    let mut request = Request::default();
    for word in words.iter().filter(|word| *word != b"--") {
        let options = word.strip_prefix(b"-").unwrap_or_default();
        let (letters, attached) =
            options.split_at(options.iter().take_while(|byte| !byte.is_ascii_digit()).count());
        for &letter in letters {
            match letter {
                b'S' => request.is_soft = true,
                b'H' => request.is_hard = true,
                b'a' => request.limits.extend(LIMITS.map(|limit| (limit, None))),
                _ => request.limits.push((limit(letter)?, None)),
            }
        }
        let value =
            if letters.is_empty() { Some(&word[..]) } else { Some(attached).filter(|it| !it.is_empty()) };
        match request.limits.last_mut() {
            _ if value.is_none() => {}
            Some((_, unset @ None)) => *unset = value,
            Some(_) => return Err(Error::new("too many arguments")),
            None => request.limits.push((limit(b'f')?, value)),
        }
    }
    if request.limits.is_empty() {
        request.limits.push((limit(b'f')?, None));
    }
    Ok(request)
}

pub(super) fn ulimit(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    let Request { is_soft, is_hard, limits } = parse(words)?;
    for &((letter, resource, description, unit), value) in &limits {
        let (soft, hard) = getrlimit(resource).map_err(|error| sys::error(description, error))?;
        let factor = match unit {
            "blocks" if shell.is_on(Flag::Posix) => 512,
            "blocks" | "kbytes" => 1024,
            _ => 1,
        };
        let Some(value) = value else {
            let present = if is_hard && !is_soft { hard } else { soft };
            let shown = if present == RLIM_INFINITY {
                "unlimited".to_owned()
            } else {
                (present / factor).to_string()
            };
            let option =
                format!("({unit}{}-{})", if unit.is_empty() { "" } else { ", " }, char::from(letter));
            shell.print_line(if limits.len() > 1 {
                format!("{description:20} {option:>19} {shown}")
            } else {
                shown
            })?;
            continue;
        };
        let new = match value {
            b"unlimited" => RLIM_INFINITY,
            b"soft" => soft,
            b"hard" => hard,
            _ => number::<u64>(value)
                .and_then(|it| it.checked_mul(factor))
                .ok_or_else(|| Error::about(value, "invalid number"))?,
        };
        setrlimit(
            resource,
            if is_soft || !is_hard { new } else { soft },
            if is_hard || !is_soft { new } else { hard },
        )
        .map_err(|error| sys::error(format!("{description}: cannot modify limit"), error))?;
    }
    Ok(0)
}

pub(super) fn times(shell: &mut Shell, _: &[Bytes]) -> Outcome {
    let line = |who| sys::time::cpu(who).map(|time| minutes_and_seconds(time, 3)).join(" ");
    shell.print_lines([UsageWho::RUSAGE_SELF, UsageWho::RUSAGE_CHILDREN].map(line))
}
