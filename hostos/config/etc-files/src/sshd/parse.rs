//! Parses `sshd_config` and its included files into directives.

use std::io;

use super::harmless::is_harmless;
use super::keywords::{self, InMatch, Value};
use super::patterns::{has_valid_networks, is_like};
use super::{Config, Criterion, Directive, Settings};
use crate::{Files, Problem};

/// The maximum nesting of includes, as in OpenSSH.
const MAX_DEPTH: usize = 16;

/// The maximum number of files to read, since includes can multiply.
const MAX_FILES: usize = 1024;

type Criteria = Option<Vec<(Criterion, String)>>;

struct Parser<'a> {
    files: &'a dyn Files,
    /// The directory against which relative includes are resolved.
    directory: &'a str,
    read: Vec<String>,
    config: Config,
}

pub(super) fn read(files: &dyn Files, path: &str) -> Config {
    let directory = path.rsplit_once('/').map_or(".", |(directory, _)| directory);
    let parse = |first: &[String]| {
        let mut parser = Parser { files, directory, read: Vec::new(), config: Config::default() };
        for file in first.iter().map(String::as_str).chain([path]) {
            parser.file(file, &None, 0);
        }
        parser
    };
    let mut alone = parse(&[]);
    match files.matching(&format!("{path}.d/*.conf")) {
        Ok(mut drop_ins) => {
            drop_ins.retain(|file| !alone.read.contains(file));
            if drop_ins.is_empty() { alone.config } else { parse(&drop_ins).config }
        }
        Err(error) => {
            alone.fail(&format!("{path}.d"), 0, &format!("cannot read it: {error}"));
            alone.config
        }
    }
}

impl Parser<'_> {
    /// Parses one file. A `Match` block ends at the end of the file at the latest. If the file was included from within
    /// a `Match` block, `outer` holds that block's criteria, which also apply to everything in this file.
    fn file(&mut self, path: &str, outer: &Criteria, depth: usize) {
        self.read.push(path.to_owned());
        let text = match self.files.read(path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return,
            Err(error) => return self.fail(path, 0, &format!("cannot read it: {error}")),
        };
        let mut criteria = outer.clone();
        for (number, line) in (1..).zip(text.lines().map(str::trim)) {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let (keyword, rest) = line.split_at(line.find([' ', '\t', '=']).unwrap_or(line.len()));
            let rest = rest.trim_start().strip_prefix('=').unwrap_or(rest).trim_start();
            let result = split(rest).and_then(|arguments| match keyword.to_lowercase().as_str() {
                _ if arguments.is_empty() => Err(format!("{keyword} needs a value")),
                "match" => {
                    criteria = Some([outer.clone().unwrap_or_default(), parse_match(&arguments)?].concat());
                    Ok(None)
                }
                "include" => self.include(&arguments, &criteria, depth).map(|()| None),
                _ => self.directive(keyword, arguments, rest, &criteria),
            });
            match result {
                Ok(warning) => self.config.problems.extend(warning.map(|it| Problem::new(path, number, it))),
                Err(message) if is_harmless(keyword) => {
                    self.config.problems.push(Problem::new(
                        path,
                        number,
                        format!("{message}; the line is ignored"),
                    ));
                }
                Err(message) => self.fail(path, number, &message),
            }
        }
    }

    fn include(&mut self, patterns: &[String], criteria: &Criteria, depth: usize) -> Result<(), String> {
        for pattern in patterns {
            let whole = if pattern.starts_with('/') {
                pattern.clone()
            } else {
                format!("{}/{pattern}", self.directory)
            };
            for path in
                self.files.matching(&whole).map_err(|error| format!("cannot include {whole}: {error}"))?
            {
                if depth >= MAX_DEPTH || self.read.len() >= MAX_FILES {
                    return Err(format!(
                        "more than {MAX_DEPTH} levels of Include, or more than {MAX_FILES} files"
                    ));
                }
                self.file(&path, criteria, depth + 1);
            }
        }
        Ok(())
    }

    /// Parses one directive, and returns a warning if the line needs one.
    fn directive(
        &mut self,
        word: &str,
        mut arguments: Vec<String>,
        rest: &str,
        criteria: &Criteria,
    ) -> Result<Option<String>, String> {
        let (keyword, value, in_match) = keywords::find(word).ok_or(format!("unknown keyword `{word}`"))?;
        match value {
            Value::Fixed(implied) => {
                let given = arguments.join(" ").to_lowercase();
                let is_implied = implied.split('|').any(|pattern| is_like(pattern, &given));
                return Ok(
                    (!is_implied).then(|| format!("`{keyword} {}` has no effect", arguments.join(" ")))
                );
            }
            Value::Choice(_) => arguments.iter_mut().for_each(|argument| argument.make_ascii_lowercase()),
            Value::Line => arguments = vec![rest.to_owned()],
            _ => {}
        }
        value.check(&arguments).map_err(|expected| format!("{keyword} takes {expected}, not `{rest}`"))?;
        if criteria.as_ref().is_some_and(|criteria| !criteria.is_empty()) {
            match in_match {
                InMatch::Obeyed => {}
                InMatch::Ignored => return Ok(Some(format!("{keyword} has no effect in a Match block"))),
                InMatch::Invalid => return Err(format!("{keyword} is not allowed in a Match block")),
            }
        }
        let refuses = match keyword {
            "AuthenticationMethods" => !keywords::one_key_suffices(&arguments),
            "AuthorizedPrincipalsCommand" | "ChrootDirectory" | "PubkeyAuthOptions" => {
                !rest.eq_ignore_ascii_case("none")
            }
            _ => false,
        };
        let directive = Directive { keyword, arguments, criteria: criteria.clone() };
        if let Some((_, usual, _)) = keywords::ALGORITHMS.iter().find(|row| row.0 == keyword)
            && (Settings { directives: vec![directive.clone()] }).algorithms(keyword).is_empty()
        {
            return Err(format!(
                "{keyword} leaves none of the server's algorithms, such as {}",
                usual.replace(' ', ",")
            ));
        }
        self.config.directives.push(directive);
        Ok(refuses
            .then(|| format!("`{keyword} {rest}` is not supported, so the logins it applies to are refused")))
    }

    fn fail(&mut self, path: &str, line: usize, message: &str) {
        let problem = Problem::new(path, line, format!("{message}; sshd refuses all logins with this file"));
        self.config.error.get_or_insert_with(|| problem.clone());
        if !self.config.problems.contains(&problem) {
            self.config.problems.push(problem);
        }
    }
}

fn parse_match(arguments: &[String]) -> Result<Vec<(Criterion, String)>, String> {
    if matches!(arguments, [only] if only.eq_ignore_ascii_case("all")) {
        return Ok(Vec::new());
    }
    let mut words = arguments.iter();
    let mut criteria = Vec::new();
    while let Some(word) = words.next() {
        let pair = word.split_once('=').or_else(|| Some((word.as_str(), words.next()?.as_str())));
        let (name, list) = pair.ok_or(format!("Match {word} needs a value"))?;
        let (criterion, valid) = match name.to_lowercase().as_str() {
            "user" => (Criterion::User, true),
            "group" => (Criterion::Group, true),
            "host" => (Criterion::Host, true),
            "address" => (Criterion::Address, has_valid_networks(list)),
            "localaddress" => (Criterion::LocalAddress, has_valid_networks(list)),
            "localport" => (Criterion::LocalPort, list.parse::<u16>().is_ok()),
            _ => return Err(format!("Match {name} is not supported")),
        };
        if !valid {
            return Err(format!("`{list}` is not valid for Match {name}"));
        }
        criteria.push((criterion, list.to_owned()));
    }
    Ok(criteria)
}

/// Splits a line into words, handling quotes and backslashes. A word that begins with `#` ends the line.
fn split(text: &str) -> Result<Vec<String>, String> {
    let mut words = Vec::new();
    let mut word = None::<String>;
    let mut quote = None;
    let mut characters = text.chars().peekable();
    while let Some(c) = characters.next() {
        match c {
            '#' if word.is_none() => break,
            '\\' => {
                let escaped =
                    characters.next_if(|next| "'\"\\".contains(*next) || *next == ' ' && quote.is_none());
                word.get_or_insert_default().push(escaped.unwrap_or(c));
            }
            ' ' | '\t' if quote.is_none() => words.extend(word.take()),
            '"' | '\'' if quote.is_none() => {
                quote = Some(c);
                word = Some(word.unwrap_or_default());
            }
            _ if quote == Some(c) => quote = None,
            _ => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    if quote.is_some() { Err("a quote is not closed".into()) } else { Ok(words) }
}
