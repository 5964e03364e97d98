//! Runs a shell from start to finish. It parses the command line, reads the startup files, runs the commands and exits.

mod environment;

use std::io;

use shell_core::options::Flag;
use shell_core::text::show;
use shell_core::{Bytes, Host as _, expand};

use crate::call::{Call, HELP, Work};
use crate::execute::{self, Frame, Turn};
use crate::flow::{Outcome, Unwind};
use crate::input::{Script, Source};
use crate::shell::Shell;
use crate::sys::signal::{self, Action};
use crate::sys::{self, fd};
use crate::{descriptors, lookup};

/// The bash version that this shell behaves like. It is reported to scripts that check the version.
pub(crate) const VERSION: [&str; 3] = ["5", "2", "15"];

pub(crate) fn run(words: &[Bytes]) -> i32 {
    let (own, words) = words.split_first().map_or((&b"sh"[..], words), |(own, rest)| (own, rest));
    let call = match Call::read(own, words) {
        Ok(call) => call,
        Err(error) => {
            fd::report(format!("{}: {error}\n{HELP}", show(own)));
            return 2;
        }
    };
    let mut shell = Shell::start(own, &call);
    let outcome = shell.read_startup_files(&call).and_then(|()| shell.perform(&call));
    let status = shell.final_status(outcome);
    let status = shell.run_exit_trap(status);
    shell.end_session(shell.is_on(Flag::HupOnExit) && shell.is_on(Flag::Login));
    status
}

impl Shell {
    fn start(own: &[u8], call: &Call) -> Self {
        // Rust's runtime has changed these before `main`.
        for number in [libc::SIGPIPE, libc::SIGSEGV, libc::SIGBUS] {
            signal::set_action(number, Action::Default);
        }
        let mut shell = Self::default();
        shell.position.stack_limit = execute::stack_limit();
        shell.state.options = call.options;
        shell.state.name.clone_from(&call.name);
        shell.state.arguments.clone_from(&call.arguments);
        shell.state.pid = sys::process::own_id();
        shell.set_up_variables(own);
        let is_at_terminal = call.work == Work::Session && fd::is_terminal(0) && fd::is_terminal(2);
        if is_at_terminal || shell.is_on(Flag::Interactive) {
            shell.begin_session(!call.skips_editor);
        } else {
            shell.state.variables.remove("PS1");
        }
        shell.after_options_changed();
        shell.update_signals();
        shell
    }

    fn read_startup_files(&mut self, call: &Call) -> Outcome<()> {
        let in_home =
            |shell: &Self, name: &str| [shell.tilde(b"").unwrap_or_default(), name.into()].join(&b'/');
        if self.is_on(Flag::Login) && !call.skips_profile {
            self.read_first_of(&["/etc/profile".into()])?;
            self.read_first_of(
                &[".bash_profile", ".bash_login", ".profile"].map(|name| in_home(self, name)),
            )?;
        } else if self.is_interactive() && !self.is_on(Flag::Login) && !call.skips_rc {
            self.read_first_of(&["/etc/bash.bashrc".into()])?;
            self.read_first_of(&[call.rc_file.clone().unwrap_or_else(|| in_home(self, ".bashrc"))])?;
        }
        let template = match (self.is_interactive(), self.is_on(Flag::Posix)) {
            _ if self.is_on(Flag::Privileged) => None,
            (true, true) => self.variable("ENV"),
            (false, false) => self.variable("BASH_ENV"),
            _ => None,
        };
        if let Some(template) = template.map(<[u8]>::to_vec) {
            let path = expand::template(self, &template)?;
            self.read_first_of(&[path])?;
        }
        Ok(())
    }

    fn read_first_of(&mut self, paths: &[Bytes]) -> Outcome<()> {
        let Some(path) = paths.iter().find(|path| self.test_file(b'e', path)) else { return Ok(()) };
        match fd::read_file(path).map(|text| self.run_file(path, &text)) {
            Ok(Ok(_) | Err(Unwind::Interrupt)) => {}
            Ok(Err(unwind)) => return Err(unwind),
            Err(error) => self.warn(&sys::error(path, error).message),
        }
        Ok(())
    }

    fn perform(&mut self, call: &Call) -> Outcome {
        let source = match &call.work {
            Work::Help => return self.print(HELP),
            Work::Version => {
                let version = VERSION.join(".");
                return self.print_line(format!(
                    "bash, version {version}(1)-release (rmachine's shell, compatible with GNU bash)"
                ));
            }
            Work::Command(text) => {
                self.state.variables.store("BASH_EXECUTION_STRING", text.clone());
                Source::Text(text)
            }
            Work::Script(path) => Source::Script(self.open_script(path).map_err(|error| {
                let status = if error.kind() == io::ErrorKind::NotFound { 127 } else { 126 };
                fd::report(format!("bash: {}\n", sys::error(path, error)));
                Unwind::Exit(status)
            })?),
            Work::Session if self.is_interactive() => {
                self.load_history();
                Source::User
            }
            Work::Session => Source::Standard,
        };
        self.run_source(source, 1, Turn::Last)
    }

    fn open_script(&mut self, name: &[u8]) -> io::Result<Script> {
        let found =
            if self.test_file(b'e', name) { None } else { lookup::program_in(self.search_path(), name) };
        let path = found.as_deref().unwrap_or(name);
        let opened = fd::open(path, libc::O_RDONLY)?;
        let file = *self.descriptors.script.insert(descriptors::private_copy(opened)?);
        fd::close(opened);
        let mut start = Bytes::new();
        fd::read(file, &mut start, 8192)?;
        if start.iter().take_while(|&&byte| byte != b'\n').any(|&byte| byte == 0) {
            return Err(io::Error::other("cannot execute binary file"));
        }
        let arguments = Some(self.state.arguments.clone());
        self.position.frames.push(Frame {
            name: "main".into(),
            source: path.into(),
            arguments,
            ..Frame::default()
        });
        Ok(Script::starting_with(&start))
    }
}
