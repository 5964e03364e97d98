//! Expands the escapes in `PS1` and the other prompt variables.

use std::os::unix::ffi::OsStrExt as _;

use shell_core::escapes::{self, Dialect};
use shell_core::options::Flag;
use shell_core::text::{decimal, split_once};
use shell_core::{Bytes, Host as _, expand, quote};

use crate::shell::Shell;
use crate::startup::VERSION;
use crate::sys;

impl Shell {
    pub(crate) fn expand_prompt(&mut self, mut template: &[u8]) -> Bytes {
        let expands = self.is_on(Flag::PromptVars);
        let mut text = Bytes::new();
        while let Some(&byte) = template.split_off_first() {
            let (decoded, rest) = match template {
                _ if byte != b'\\' => (vec![byte], template),
                [b'\\', rest @ ..] => (vec![byte], rest),
                [b'0'..=b'7', b'0'..=b'7', b'0'..=b'7', rest @ ..] => (control(&template[..3]), rest),
                [b'a' | b'e' | b'n' | b'r', rest @ ..] => (control(&template[..1]), rest),
                [b'D', b'{', rest @ ..] if let Some((format, rest)) = split_once(rest, b'}') => {
                    (self.format_time(format, -1), rest)
                }
                // The name of a directory must not run as a command.
                [letter, rest @ ..] if let Some(fact) = self.prompt_fact(*letter) => {
                    (if expands { quote::escape(&fact, b"$`\\") } else { fact }, rest)
                }
                _ => (vec![byte], template),
            };
            text.extend(decoded);
            template = rest;
        }
        if !expands {
            return text;
        }
        self.unnoticed(|shell| expand::template(shell, &text))
            .inspect_err(|error| self.warn(&error.message))
            .unwrap_or(text)
    }

    fn prompt_fact(&self, letter: u8) -> Option<Bytes> {
        let directory = || self.abbreviated(self.variable("PWD").unwrap_or(&self.directory));
        Some(match letter {
            b'[' | b']' => Bytes::new(),
            b'$' => if nix::unistd::geteuid().is_root() { "#" } else { "$" }.into(),
            b'u' => sys::own_user().map_or_else(|| decimal(nix::unistd::getuid()), |user| user.name.into()),
            b'h' => sys::host_name().into_iter().take_while(|&byte| byte != b'.').collect(),
            b'H' => sys::host_name(),
            b'w' => directory(),
            b'W' => base_name(&directory()),
            b's' => base_name(&self.state.name),
            b'l' => nix::unistd::ttyname(std::io::stdin())
                .map_or("tty".into(), |path| base_name(path.as_os_str().as_bytes())),
            b'v' => VERSION[..2].join(".").into(),
            b'V' => VERSION.join(".").into(),
            b'j' => decimal(self.jobs.list.len()),
            b'!' => decimal(self.session.history.lines.len() + 1),
            b'#' => decimal(self.session.commands),
            b'd' => self.format_time(b"%a %b %d", -1),
            b't' => self.format_time(b"%H:%M:%S", -1),
            b'T' => self.format_time(b"%I:%M:%S", -1),
            b'@' => self.format_time(b"%I:%M %p", -1),
            b'A' => self.format_time(b"%H:%M", -1),
            _ => return None,
        })
    }
}

fn control(escape: &[u8]) -> Bytes {
    let mut decoded = Bytes::new();
    escapes::decode(&[b"\\", escape].concat(), Dialect::Quotes, &mut decoded);
    decoded
}

fn base_name(path: &[u8]) -> Bytes {
    sys::path(path).file_name().map_or(path, |name| name.as_bytes()).to_vec()
}
