//! What the arguments of `sh` and `bash` request.

/// A call that can be obeyed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Call {
    pub(crate) work: Work,
    /// `$0`.
    pub(crate) name: String,
    /// It was started under the name `sh`.
    pub(crate) is_sh: bool,
    /// `$1` and so on.
    pub(crate) args: Vec<String>,
    /// Names as of `set -o`.
    pub(crate) on: Vec<String>,
    pub(crate) off: Vec<String>,
    /// Names as of `shopt`.
    pub(crate) shopt_on: Vec<String>,
    pub(crate) shopt_off: Vec<String>,
    /// It is asked to be interactive, or a login's: both have settings.
    pub(crate) interactive: bool,
    pub(crate) login: bool,
    /// Its settings are not to be read.
    pub(crate) bare: bool,
    /// Read instead of the settings of interactive shells.
    pub(crate) rc_file: Option<String>,
}

/// What is to be run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Work {
    /// Lines from a terminal or standard input.
    #[default]
    Session,
    /// The text behind `-c`.
    Command(String),
    /// A file.
    Script(String),
    /// Print the usage.
    Help,
    /// Print the version.
    Version,
}

/// What is wrong with the arguments, in bash's words.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum UsageError {
    #[error("{0}: invalid option")]
    Unknown(String),
    #[error("{0}: option requires an argument")]
    Incomplete(String),
}

/// Letters of `set`, and its names for them.
const LETTERS: &[(char, &str)] = &[
    ('a', "allexport"),
    ('b', "notify"),
    ('e', "errexit"),
    ('f', "noglob"),
    ('h', "hashall"),
    ('k', "keyword"),
    ('m', "monitor"),
    ('n', "noexec"),
    ('p', "privileged"),
    ('t', "onecmd"),
    ('u', "nounset"),
    ('v', "verbose"),
    ('x', "xtrace"),
    ('B', "braceexpand"),
    ('C', "noclobber"),
    ('E', "errtrace"),
    ('H', "histexpand"),
    ('P', "physical"),
    ('T', "functrace"),
];

impl Call {
    /// Reads the words of a command line, the shell's own name first.
    pub(crate) fn read(words: &[String]) -> Result<Self, UsageError> {
        let own = words.first().cloned().unwrap_or_default();
        let is_sh = own.trim_start_matches('-').rsplit('/').next() == Some("sh");
        let mut call = Self { login: own.starts_with('-'), is_sh, name: own, ..Self::default() };
        let (mut command, mut from_input) = (false, false);
        let mut rest = words.iter().skip(1).peekable();
        while let Some(word) = rest.next_if(|word| word.len() > 1 && word.starts_with(['-', '+'])) {
            let mut value = || rest.next().cloned().ok_or_else(|| UsageError::Incomplete(word.clone()));
            match word.as_str() {
                "--" => break,
                "--help" => return Ok(Self { work: Work::Help, ..call }),
                "--version" => return Ok(Self { work: Work::Version, ..call }),
                "--noediting" => {}
                "--norc" | "--noprofile" => call.bare = true,
                "--posix" => call.on.push("posix".to_owned()),
                "--verbose" => call.on.push("verbose".to_owned()),
                "--login" => call.login = true,
                "--rcfile" | "--init-file" => call.rc_file = Some(value()?),
                long if long.starts_with("--") => return Err(UsageError::Unknown(long.to_owned())),
                letters => {
                    let set = letters.starts_with('-');
                    for letter in letters.chars().skip(1) {
                        match letter {
                            'c' if set => command = true,
                            'i' if set => call.interactive = true,
                            'l' if set => call.login = true,
                            's' if set => from_input = true,
                            'o' => call.options(set).push(value()?),
                            'O' if set => call.shopt_on.push(value()?),
                            'O' => call.shopt_off.push(value()?),
                            letter => {
                                let known = LETTERS.iter().find(|(known, _)| *known == letter);
                                let (_, name) = known.ok_or_else(|| UsageError::Unknown(word.clone()))?;
                                call.options(set).push((*name).to_owned());
                            }
                        }
                    }
                }
            }
        }
        // A lone dash ends the options too.
        rest.next_if(|word| *word == "-");
        if command {
            let text = rest.next().ok_or_else(|| UsageError::Incomplete("-c".to_owned()))?;
            call.work = Work::Command(text.clone());
            call.name = rest.next().cloned().unwrap_or(call.name);
        } else if let Some(script) = rest.next_if(|_| !from_input) {
            call.name.clone_from(script);
            call.work = Work::Script(script.clone());
        }
        call.args = rest.cloned().collect();
        Ok(call)
    }

    fn options(&mut self, set: bool) -> &mut Vec<String> {
        if set { &mut self.on } else { &mut self.off }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str) -> Result<Call, UsageError> {
        Call::read(&line.split(' ').map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn commands_and_scripts_have_their_names_and_arguments() {
        let call = read("sh -euo pipefail -c text zero one").expect("it is plain");
        assert_eq!(call.work, Work::Command("text".into()));
        assert_eq!((call.name.as_str(), call.args), ("zero", vec!["one".to_owned()]));
        assert_eq!(call.on, ["errexit", "nounset", "pipefail"]);
        let call = read("bash +x -O extglob -- /opt/run -a").expect("it is plain");
        assert_eq!(call.work, Work::Script("/opt/run".into()));
        assert_eq!((call.name.as_str(), call.args), ("/opt/run", vec!["-a".to_owned()]));
        assert_eq!((call.off, call.shopt_on), (vec!["xtrace".to_owned()], vec!["extglob".to_owned()]));
    }

    #[test]
    fn sessions_have_arguments_too() {
        for line in ["bash", "-bash", "bash -l", "bash -i --norc", "bash -s a", "bash --rcfile f", "sh -"] {
            assert_eq!(read(line).map(|call| call.work), Ok(Work::Session), "{line}");
        }
        assert_eq!(read("bash -s a b").map(|call| call.args), Ok(vec!["a".to_owned(), "b".to_owned()]));
        assert!(read("-bash").is_ok_and(|call| call.login && !call.interactive));
        let call = read("bash -lc text").expect("it is plain");
        assert!(call.login && call.work == Work::Command("text".into()));
    }

    #[test]
    fn what_is_wrong_is_named() {
        assert_eq!(read("bash --foo"), Err(UsageError::Unknown("--foo".into())));
        assert_eq!(read("bash -eZ"), Err(UsageError::Unknown("-eZ".into())));
        assert_eq!(read("sh -c"), Err(UsageError::Incomplete("-c".into())));
        assert_eq!(read("sh -o"), Err(UsageError::Incomplete("-o".into())));
    }
}
