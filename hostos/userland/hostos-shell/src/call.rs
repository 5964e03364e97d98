//! Parses the command line of `sh` and `bash`.

use shell_core::options::{self, Flag, Options, SET, SHOPT};
use shell_core::{Bytes, Error};

pub(crate) const HELP: &str = "\
usage: bash [OPTIONS] [SCRIPT [ARGS…]]
       bash [OPTIONS] -c COMMAND [NAME [ARGS…]]
       bash [OPTIONS] -s [ARGS…]
options: -i, -l or --login, --norc, --noprofile, --rcfile FILE, --noediting, --posix, --verbose,
         -O NAME as for `shopt`, -o NAME or a letter as for `set` (+ instead of - turns it off),
         --help, --version
";

/// A valid command line.
#[derive(Default)]
pub(crate) struct Call {
    pub(crate) work: Work,
    /// The value of `$0`.
    pub(crate) name: Bytes,
    /// The positional parameters, starting with `$1`.
    pub(crate) arguments: Vec<Bytes>,
    pub(crate) options: Options,
    pub(crate) skips_profile: bool,
    pub(crate) skips_rc: bool,
    pub(crate) skips_editor: bool,
    /// The file to read instead of `~/.bashrc`.
    pub(crate) rc_file: Option<Bytes>,
}

/// The source of the commands to run.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) enum Work {
    /// Lines from a terminal or standard input.
    #[default]
    Session,
    /// The text after `-c`.
    Command(Bytes),
    /// The path of a script file.
    Script(Bytes),
    Help,
    Version,
}

impl Call {
    /// Reads the words that follow the shell's own name.
    pub(crate) fn read(own: &[u8], mut words: &[Bytes]) -> Result<Self, Error> {
        let mut call = Self { name: own.to_vec(), ..Self::default() };
        call.options.set(Flag::Login, own.starts_with(b"-"));
        call.options.set(Flag::Posix, matches!(own, b"sh" | b"-sh") || own.ends_with(b"/sh"));
        while let [word, rest @ ..] = words
            && let [sign @ (b'-' | b'+'), letters @ ..] = &word[..]
        {
            words = rest;
            match &word[..] {
                b"-" | b"--" => break,
                b"--help" => return Ok(Self { work: Work::Help, ..call }),
                b"--version" => return Ok(Self { work: Work::Version, ..call }),
                b"--noediting" => call.skips_editor = true,
                b"--noprofile" => call.skips_profile = true,
                b"--norc" => call.skips_rc = true,
                b"--posix" => call.options.set(Flag::Posix, true),
                b"--verbose" => call.options.set(Flag::Verbose, true),
                b"--login" => call.options.set(Flag::Login, true),
                b"--rcfile" | b"--init-file" => call.rc_file = Some(value(word, &mut words)?),
                [_, b'-', ..] => return Err(Error::about(word, "invalid option")),
                _ => letters.iter().try_for_each(|&letter| call.read_letter([*sign, letter], &mut words))?,
            }
        }
        if call.options.is_on(Flag::CommandText) {
            call.work = Work::Command(value(b"-c", &mut words)?);
            call.name = words.split_off_first().cloned().unwrap_or(call.name);
        } else if !call.options.is_on(Flag::StandardInput)
            && let Some(script) = words.split_off_first()
        {
            call.name.clone_from(script);
            call.work = Work::Script(script.clone());
        } else {
            call.options.set(Flag::StandardInput, true);
        }
        call.arguments = words.to_vec();
        Ok(call)
    }

    fn read_letter(&mut self, option: [u8; 2], words: &mut &[Bytes]) -> Result<(), Error> {
        let on = option[0] == b'-';
        match option[1] {
            b'c' => self.options.set(Flag::CommandText, true),
            b'i' => self.options.set(Flag::Interactive, on),
            b'l' => self.options.set(Flag::Login, true),
            b's' => self.options.set(Flag::StandardInput, true),
            b'o' => self.options.set_named(SET, &value(&option, words)?, on)?,
            b'O' => self.options.set_named(SHOPT, &value(&option, words)?, on)?,
            letter => {
                let name =
                    options::name_of_letter(letter).ok_or_else(|| Error::about(option, "invalid option"))?;
                self.options.set_named(SET, name.as_bytes(), on)?;
            }
        }
        Ok(())
    }
}

fn value(option: &[u8], words: &mut &[Bytes]) -> Result<Bytes, Error> {
    words.split_off_first().cloned().ok_or_else(|| Error::about(option, "option requires an argument"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str) -> Result<Call, String> {
        let words: Vec<Bytes> = line.split(' ').map(Bytes::from).collect();
        Call::read(&words[0], &words[1..]).map_err(|error| error.message)
    }

    #[test]
    fn commands_and_scripts_have_their_names_and_arguments() {
        let call = read("sh -euo pipefail -c text zero one").expect("it is valid");
        assert_eq!(call.work, Work::Command("text".into()));
        assert_eq!((call.name, call.arguments), ("zero".into(), vec!["one".into()]));
        assert!(
            [Flag::ErrExit, Flag::NoUnset, Flag::PipeFail, Flag::Posix]
                .iter()
                .all(|&it| call.options.is_on(it))
        );
        let call = read("bash +B -O extglob -- /opt/run -a").expect("it is valid");
        assert_eq!((call.work, call.arguments), (Work::Script("/opt/run".into()), vec!["-a".into()]));
        assert!(call.options.is_on(Flag::ExtGlob) && !call.options.is_on(Flag::BraceExpand));
    }

    #[test]
    fn sessions_have_arguments_too() {
        for line in ["bash", "-bash", "bash -l", "bash -i --norc", "bash -s a", "bash --rcfile f", "sh -"] {
            assert_eq!(read(line).map(|call| call.work), Ok(Work::Session), "{line}");
        }
        assert_eq!(read("bash -s - a").map(|call| call.arguments), Ok(vec!["a".into()]));
        assert!(read("-bash").is_ok_and(|call| call.options.is_on(Flag::Login)));
    }

    #[test]
    fn what_is_wrong_is_named() {
        assert_eq!(read("bash --foo").err().as_deref(), Some("--foo: invalid option"));
        assert_eq!(read("bash -eZ").err().as_deref(), Some("-Z: invalid option"));
        assert_eq!(read("sh -c").err().as_deref(), Some("-c: option requires an argument"));
    }
}
