//! The variables and functions that a shell starts with.

use std::env::consts::ARCH;
use std::os::unix::ffi::OsStringExt as _;
use std::rc::Rc;

use nix::unistd::{geteuid, getppid, getuid};
use shell_core::ast::{Command, Kind};
use shell_core::options::{Flag, SET, SHOPT};
use shell_core::text::{self, decimal, show};
use shell_core::value::Value;
use shell_core::variables::Attribute;
use shell_core::{Bytes, Host as _, parse};

use super::VERSION;
use crate::execute::Function;
use crate::shell::Shell;
use crate::{lookup, sys};

const DEFAULT_PATH: &str = "/usr/local/bin:/usr/local/sbin:/usr/bin:/usr/sbin:/bin:/sbin";

impl Shell {
    pub(super) fn set_up_variables(&mut self, own: &[u8]) {
        let machine = format!("{ARCH}-{}-linux-gnu", if ARCH == "x86_64" { "pc" } else { "unknown" });
        let defaults = [
            ("PATH", DEFAULT_PATH),
            ("PS4", "+ "),
            ("TERM", "dumb"),
            ("OSTYPE", "linux-gnu"),
            ("HOSTTYPE", ARCH),
            ("MACHTYPE", &machine),
        ];
        for (name, value) in defaults {
            self.state.variables.store(name, value);
        }
        self.state.variables.store("HOSTNAME", sys::host_name());
        for (name, value) in std::env::vars_os() {
            self.import(&name.into_vec(), value.into_vec());
        }
        if self.variable("SHELL").is_none() {
            self.state
                .variables
                .store("SHELL", sys::own_user().as_ref().map_or("/bin/sh", |user| user.login_shell()));
        }
        let path = lookup::program_in(self.search_path(), own.strip_prefix(b"-").unwrap_or(own));
        let variables = &mut self.state.variables;
        variables.store("BASH", path.unwrap_or_else(|| "/bin/bash".into()));
        variables.store("BASH_VERSION", VERSION.join(".") + "(1)-release");
        let details = variables.entry("BASH_VERSINFO");
        details.value = Value::list(VERSION.into_iter().chain(["1", "release", &machine]).map(Bytes::from));
        details.set(Attribute::ReadOnly, true);
        variables.store("IFS", " \t\n");
        variables.store("OPTERR", "1");
        variables.store("OPTIND", "1").set(Attribute::Integer, true);
        variables.store("_", own).set(Attribute::Exported, false);
        for (name, id) in
            [("UID", decimal(getuid())), ("EUID", decimal(geteuid())), ("PPID", decimal(getppid()))]
        {
            let variable = variables.store(name, id);
            variable.set(Attribute::Integer, true);
            variable.set(Attribute::ReadOnly, true);
        }
        self.change_level(1);
        self.find_directory();
        self.declare_computed();
    }

    fn import(&mut self, name: &[u8], value: Bytes) {
        let is_trusted = !self.is_on(Flag::Privileged);
        if is_trusted
            && let Some(name) = name.strip_prefix(b"BASH_FUNC_").and_then(|rest| rest.strip_suffix(b"%%"))
        {
            let body = if name.contains(&b'/') { None } else { function_body(&value) };
            let Some(body) = body else {
                return self.warn(&format!("error importing function definition for `{}'", show(name)));
            };
            self.functions.insert(
                name.to_vec(),
                Function { body, source: b"environment"[..].into(), attributes: "x".into() },
            );
            return;
        }
        let Some(name) = text::name(name) else {
            return self.foreign_environment.push([name, &value].join(&b'='));
        };
        match name {
            // An inherited `PS4` would let the caller run commands as root in a script that uses `set -x`.
            "PS4" if geteuid().is_root() => return,
            "POSIXLY_CORRECT" => self.state.options.set(Flag::Posix, true),
            "SHELLOPTS" | "BASHOPTS" if is_trusted => {
                for option in value.split(|&byte| byte == b':') {
                    // Bash lists options for its line editor too, which mean nothing here.
                    let _ = self.state.options.set_named(
                        if name == "SHELLOPTS" { SET } else { SHOPT },
                        option,
                        true,
                    );
                }
            }
            _ => {}
        }
        self.state.variables.store(name, value).set(Attribute::Exported, true);
    }

    fn find_directory(&mut self) {
        let inherited = self
            .variable("PWD")
            .filter(|path| path.starts_with(b"/") && self.compare_files(path, "-ef", b"."));
        self.directory =
            inherited.map(<[u8]>::to_vec).or_else(|| sys::working_directory().ok()).unwrap_or_default();
        // In a directory that has been removed, an empty value would turn `$PWD/x` into `/x`.
        let shown = if self.directory.is_empty() {
            self.variable("PWD").unwrap_or(b".").to_vec()
        } else {
            self.directory.clone()
        };
        self.state.variables.store("PWD", shown).set(Attribute::Exported, true);
        self.state.variables.entry("OLDPWD").set(Attribute::Exported, true);
    }
}

/// Parses the body of an exported function without running any of the text.
fn function_body(text: &[u8]) -> Option<Rc<Command>> {
    let list = parse::script(&[b"f ", text].concat()).ok().filter(|list| list.len() == 1)?;
    match &list[0].pipelines[0].commands.first()?.kind {
        Kind::Function { body, .. } => Some(Rc::clone(body)),
        _ => None,
    }
}
