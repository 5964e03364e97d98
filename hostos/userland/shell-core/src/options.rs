//! The options of `set` and `shopt`. A bash option that this shell does not implement cannot be changed. Its fixed
//! value matches how this shell behaves.

use crate::{Bytes, Error, Result};

/// A shell option that can be changed. The names are those in bash's manual.
#[derive(Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Flag {
    AllExport,
    AutoCd,
    BraceExpand,
    CheckHash,
    CheckWinSize,
    DotGlob,
    Emacs,
    ErrExit,
    ErrTrace,
    ExecFail,
    ExpandAliases,
    ExtDebug,
    ExtGlob,
    FailGlob,
    FuncTrace,
    GlobSkipDots,
    GlobStar,
    GnuErrFmt,
    HashAll,
    HistAppend,
    History,
    HupOnExit,
    IgnoreEof,
    InheritErrExit,
    LastPipe,
    LocalVarInherit,
    Login,
    Monitor,
    NoCaseGlob,
    NoCaseMatch,
    NoClobber,
    NoExec,
    NoGlob,
    NoUnset,
    NullGlob,
    OneCmd,
    PatsubReplacement,
    Physical,
    PipeFail,
    Posix,
    Privileged,
    ProgComp,
    PromptVars,
    ShiftVerbose,
    SourcePath,
    Verbose,
    XpgEcho,
    XTrace,
    /// The shell is interactive (`-i`).
    Interactive,
    /// The commands come from an argument (`-c`).
    CommandText,
    /// The commands come from standard input (`-s`).
    StandardInput,
}

/// The group of shell options that one builtin manages.
#[non_exhaustive]
pub struct Family {
    flags: &'static [(&'static str, Flag)],
    always_on: &'static str,
    always_off: &'static str,
}

/// The options of `set -o`.
pub const SET: &Family = &Family {
    flags: &[
        ("allexport", Flag::AllExport),
        ("braceexpand", Flag::BraceExpand),
        ("emacs", Flag::Emacs),
        ("errexit", Flag::ErrExit),
        ("errtrace", Flag::ErrTrace),
        ("functrace", Flag::FuncTrace),
        ("hashall", Flag::HashAll),
        ("history", Flag::History),
        ("ignoreeof", Flag::IgnoreEof),
        ("monitor", Flag::Monitor),
        ("noclobber", Flag::NoClobber),
        ("noexec", Flag::NoExec),
        ("noglob", Flag::NoGlob),
        ("nounset", Flag::NoUnset),
        ("onecmd", Flag::OneCmd),
        ("physical", Flag::Physical),
        ("pipefail", Flag::PipeFail),
        ("posix", Flag::Posix),
        ("privileged", Flag::Privileged),
        ("verbose", Flag::Verbose),
        ("xtrace", Flag::XTrace),
    ],
    always_on: "interactive-comments",
    always_off: "histexpand keyword nolog notify vi",
};

/// The options of `shopt`.
pub const SHOPT: &Family = &Family {
    flags: &[
        ("autocd", Flag::AutoCd),
        ("checkhash", Flag::CheckHash),
        ("checkwinsize", Flag::CheckWinSize),
        ("dotglob", Flag::DotGlob),
        ("execfail", Flag::ExecFail),
        ("expand_aliases", Flag::ExpandAliases),
        ("extdebug", Flag::ExtDebug),
        ("extglob", Flag::ExtGlob),
        ("failglob", Flag::FailGlob),
        ("globskipdots", Flag::GlobSkipDots),
        ("globstar", Flag::GlobStar),
        ("gnu_errfmt", Flag::GnuErrFmt),
        ("histappend", Flag::HistAppend),
        ("huponexit", Flag::HupOnExit),
        ("inherit_errexit", Flag::InheritErrExit),
        ("lastpipe", Flag::LastPipe),
        ("localvar_inherit", Flag::LocalVarInherit),
        ("login_shell", Flag::Login),
        ("nocaseglob", Flag::NoCaseGlob),
        ("nocasematch", Flag::NoCaseMatch),
        ("nullglob", Flag::NullGlob),
        ("patsub_replacement", Flag::PatsubReplacement),
        ("progcomp", Flag::ProgComp),
        ("promptvars", Flag::PromptVars),
        ("shift_verbose", Flag::ShiftVerbose),
        ("sourcepath", Flag::SourcePath),
        ("xpg_echo", Flag::XpgEcho),
    ],
    always_on: "complete_fullquote extquote globasciiranges interactive_comments",
    always_off: "assoc_expand_once cdable_vars cdspell checkjobs cmdhist compat31 compat32 compat40 compat41 \
        compat42 compat43 compat44 direxpand dirspell force_fignore histreedit histverify hostcomplete \
        lithist localvar_unset mailwarn no_empty_cmd_completion noexpand_translation progcomp_alias \
        restricted_shell varredir_close",
};

/// The option letters with their long names, in the order of `$-`.
const LETTERS: &[(u8, &str)] = &[
    (b'a', "allexport"),
    (b'b', "notify"),
    (b'e', "errexit"),
    (b'f', "noglob"),
    (b'h', "hashall"),
    (b'k', "keyword"),
    (b'm', "monitor"),
    (b'n', "noexec"),
    (b'p', "privileged"),
    (b't', "onecmd"),
    (b'u', "nounset"),
    (b'v', "verbose"),
    (b'x', "xtrace"),
    (b'B', "braceexpand"),
    (b'C', "noclobber"),
    (b'E', "errtrace"),
    (b'H', "histexpand"),
    (b'P', "physical"),
    (b'T', "functrace"),
];

/// Returns the long name for a letter of `set`.
pub fn name_of_letter(letter: u8) -> Option<&'static str> {
    LETTERS.iter().find(|(known, _)| *known == letter).map(|(_, name)| *name)
}

/// Which options are on.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub struct Options {
    bits: u64,
}

impl Default for Options {
    fn default() -> Self {
        let on = [
            Flag::BraceExpand,
            Flag::CheckWinSize,
            Flag::GlobSkipDots,
            Flag::HashAll,
            Flag::PatsubReplacement,
            Flag::ProgComp,
            Flag::PromptVars,
            Flag::SourcePath,
        ];
        Self { bits: on.into_iter().map(|flag| 1 << flag as u8).sum() }
    }
}

impl Options {
    /// Returns whether the option is set.
    pub fn is_on(self, flag: Flag) -> bool {
        self.bits & (1 << flag as u8) != 0
    }

    /// Turns an option on or off, and updates the options that depend on it.
    pub fn set(&mut self, flag: Flag, on: bool) {
        if self.is_on(flag) == on {
            return;
        }
        self.bits ^= 1 << flag as u8;
        if flag == Flag::Posix {
            self.set(Flag::ExpandAliases, on || self.is_on(Flag::Interactive));
            self.set(Flag::InheritErrExit, on || self.is_on(Flag::InheritErrExit));
            self.set(Flag::ShiftVerbose, on);
        } else if flag == Flag::ExtDebug {
            self.set(Flag::FuncTrace, on);
            self.set(Flag::ErrTrace, on);
        }
    }

    /// Restores the options of `family` to their values in `saved`.
    pub fn restore(&mut self, family: &Family, saved: Self) {
        family.flags.iter().for_each(|&(_, flag)| self.set(flag, saved.is_on(flag)));
    }

    /// All names and values of a family, sorted.
    pub fn list(self, family: &Family) -> Vec<(&'static str, bool)> {
        let mut all: Vec<_> = self.values(family).collect();
        all.sort_unstable();
        all
    }

    fn values(self, family: &Family) -> impl Iterator<Item = (&'static str, bool)> {
        let flags = family.flags.iter().map(move |&(name, flag)| (name, self.is_on(flag)));
        flags
            .chain(family.always_on.split(' ').map(|name| (name, true)))
            .chain(family.always_off.split(' ').map(|name| (name, false)))
    }

    /// Returns an option's value, or `None` if the family has no option of this name.
    pub fn get(self, family: &Family, name: &[u8]) -> Option<bool> {
        self.values(family).find(|(known, _)| known.as_bytes() == name).map(|(_, on)| on)
    }

    /// Changes an option by its name.
    pub fn set_named(&mut self, family: &Family, name: &[u8], on: bool) -> Result<()> {
        if let Some(&(_, flag)) = family.flags.iter().find(|(known, _)| known.as_bytes() == name) {
            self.set(flag, on);
        }
        match self.get(family, name) {
            Some(value) if value == on => Ok(()),
            Some(_) => Err(Error::unsupported(name)),
            None => Err(Error::about(name, "invalid option name").usage()),
        }
    }

    /// Returns the letters of the enabled options, for `$-`.
    pub(crate) fn letters(self) -> Bytes {
        let set = LETTERS.iter().filter(|(_, name)| self.get(SET, name.as_bytes()) == Some(true));
        let mut letters: Bytes = set.map(|(letter, _)| *letter).collect();
        if self.is_on(Flag::Interactive) {
            letters.insert(letters.partition_point(|letter| (b'a'..b'i').contains(letter)), b'i');
        }
        letters.extend(self.is_on(Flag::CommandText).then_some(b'c'));
        letters.extend(self.is_on(Flag::StandardInput).then_some(b's'));
        letters
    }
}
