//! `tput` and `clear`. There is no terminfo: every terminal but `dumb` gets xterm's sequences.

use std::ffi::OsString;
use std::io::{self, Write as _};
use std::process::ExitCode;

use clap::Parser;

const UNKNOWN_CAPABILITY: u8 = 4;

const SEQUENCES: &[(&str, &str)] = &[
    ("bel", "\x07"),
    ("blink", "\x1b[5m"),
    ("bold", "\x1b[1m"),
    ("civis", "\x1b[?25l"),
    ("clear", "\x1b[H\x1b[2J\x1b[3J"),
    ("cnorm", "\x1b[?12l\x1b[?25h"),
    ("cr", "\r"),
    ("cub1", "\x08"),
    ("cud1", "\n"),
    ("cuf1", "\x1b[C"),
    ("cuu1", "\x1b[A"),
    ("dim", "\x1b[2m"),
    ("ed", "\x1b[J"),
    ("el", "\x1b[K"),
    ("el1", "\x1b[1K"),
    ("home", "\x1b[H"),
    ("op", "\x1b[39;49m"),
    ("rc", "\x1b8"),
    ("rev", "\x1b[7m"),
    ("ritm", "\x1b[23m"),
    ("rmcup", "\x1b[?1049l"),
    ("rmso", "\x1b[27m"),
    ("rmul", "\x1b[24m"),
    ("sc", "\x1b7"),
    ("sgr0", "\x1b(B\x1b[m"),
    ("sitm", "\x1b[3m"),
    ("smcup", "\x1b[?1049h"),
    ("smso", "\x1b[7m"),
    ("smul", "\x1b[4m"),
];

/// Print a terminal's control sequence, size or number of colours
#[derive(Debug, Parser)]
#[command(name = "tput")]
struct Call {
    /// The type of the terminal
    #[arg(short = 'T', env = "TERM", default_value = "dumb")]
    terminal: String,
    /// Terminal capability, such as bold, setaf, sgr0, cols or colors
    capability: String,
    /// Parameters of the capability
    parameters: Vec<u16>,
}

pub(crate) fn clear(mut args: Vec<OsString>) -> ExitCode {
    args.push("clear".into());
    run(args)
}

pub(crate) fn run(args: Vec<OsString>) -> ExitCode {
    crate::with_options(args, |call: Call| {
        let is_dumb = ["", "dumb", "unknown"].contains(&call.terminal.as_str());
        let (columns, lines) =
            terminal_size::terminal_size().map_or((80, 24), |(width, height)| (width.0, height.0));
        let size =
            |variable, size: u16| std::env::var(variable).ok().and_then(|it| it.parse().ok()).unwrap_or(size);
        match (call.capability.as_str(), sequence(&call.capability, &call.parameters)) {
            ("cols", _) => println!("{}", size("COLUMNS", columns)),
            ("lines", _) => println!("{}", size("LINES", lines)),
            ("colors", _) if is_dumb => println!("-1"),
            ("colors", _) => println!("{}", if call.terminal.contains("256") { 256 } else { 8 }),
            (_, Some(_)) if is_dumb => return Ok(1),
            (_, Some(sequence)) => print!("{sequence}"),
            (name, None) => {
                eprintln!("tput: unknown terminfo capability '{name}'");
                return Ok(UNKNOWN_CAPABILITY);
            }
        }
        io::stdout().flush().map(|()| 0)
    })
}

fn sequence(capability: &str, parameters: &[u16]) -> Option<String> {
    let colour = |base: u16, number: u16| match number {
        0..8 => format!("\x1b[{}m", base + number),
        8..16 => format!("\x1b[{}m", base + 52 + number),
        _ => format!("\x1b[{};5;{number}m", base + 8),
    };
    Some(match (capability, parameters) {
        ("setaf", [number]) => colour(30, *number),
        ("setab", [number]) => colour(40, *number),
        ("cup", [line, column]) => format!("\x1b[{};{}H", line.saturating_add(1), column.saturating_add(1)),
        ("cuu", [count]) => format!("\x1b[{count}A"),
        ("cud", [count]) => format!("\x1b[{count}B"),
        ("cuf", [count]) => format!("\x1b[{count}C"),
        ("cub", [count]) => format!("\x1b[{count}D"),
        ("sgr", [0]) => "\x1b(B\x1b[0m".into(),
        _ => SEQUENCES.iter().find(|(name, _)| *name == capability)?.1.into(),
    })
}
