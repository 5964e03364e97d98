//! The lines of `tmpfiles.d`, as in tmpfiles.d(5) of systemd 252. `systemd-tmpfiles` applies them.

use std::collections::BTreeMap;
use std::time::Duration;

use unit_file::{TimeSpan, parse_span, split_words};

use crate::{Files, Problem};

/// The directories to read. If several files have the same name, the first directory wins.
pub const DIRECTORIES: [&str; 4] =
    ["/etc/tmpfiles.d", "/run/tmpfiles.d", "/usr/local/lib/tmpfiles.d", "/usr/lib/tmpfiles.d"];

/// One line. Specifiers are not expanded yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Line {
    /// The line's location, as `FILE:LINE`.
    pub place: String,
    /// The line's type, one of `fwdDepLcbCxXrRzZ`. Subvolumes are treated as plain directories.
    pub kind: char,
    /// The modifier characters that follow the line's type. Each is one of `+!-=`.
    pub modifiers: String,
    /// The path that the line applies to.
    pub path: String,
    /// The permissions.
    pub mode: Option<u32>,
    /// Whether the mode starts with `~`. If so, read, write or execute permission is set only if the file already has
    /// that permission for at least one class of user.
    pub masked: bool,
    /// The owner's name or number.
    pub user: Option<String>,
    /// The group's name or number.
    pub group: Option<String>,
    /// One flag each for the mode, the user and the group. A flag is set if its field starts with `:`, which means that
    /// the field applies only to new files.
    pub only_new: [bool; 3],
    /// The age after which unused entries are removed.
    pub age: Option<Duration>,
    /// Whether the age starts with `~`, which keeps the directory's immediate entries.
    pub keep_first_level: bool,
    /// The content, target or source.
    pub argument: Option<String>,
}

/// Returns the effective files, in reading order.
pub fn paths(files: &dyn Files) -> Vec<String> {
    let mut by_name = BTreeMap::new();
    for directory in DIRECTORIES {
        for path in files.matching(&format!("{directory}/*.conf")).unwrap_or_default() {
            by_name.entry(path[directory.len()..].to_owned()).or_insert(path);
        }
    }
    by_name.into_values().collect()
}

/// Parses these files, and returns the supported lines and the problems.
pub fn read(files: &dyn Files, paths: &[String]) -> (Vec<Line>, Vec<Problem>) {
    let mut lines = Vec::<Line>::new();
    let mut problems = Vec::new();
    for path in paths {
        let text = files.read(path).unwrap_or_else(|error| {
            problems.push(Problem::new(path, 0, format!("cannot read it: {error}")));
            String::new()
        });
        for (number, text) in (1..).zip(text.lines().map(str::trim)) {
            if text.is_empty() || text.starts_with('#') {
                continue;
            }
            match parse(text) {
                Ok(line) => lines.push(Line { place: format!("{path}:{number}"), ..line }),
                Err(reason) => {
                    problems.push(Problem::new(path, number, format!("the line has no effect: {reason}")))
                }
            }
        }
    }
    (lines, problems)
}

fn parse(mut text: &str) -> Result<Line, String> {
    let mut fields: [Option<String>; 6] = Default::default();
    for field in &mut fields {
        let mut quote = None;
        let end = text.find(|c: char| {
            quote = if quote == Some(c) { None } else { quote.or(Some(c).filter(|c| "\"'".contains(*c))) };
            quote.is_none() && c.is_whitespace()
        });
        let word;
        (word, text) = text.split_at(end.unwrap_or(text.len()));
        text = text.trim_start();
        *field = split_words(word).map_err(|error| error.to_string())?.pop().filter(|word| word != "-");
    }
    let [Some(kind), Some(path), mode, user, group, age] = fields else {
        return Err("it needs a type and a path".into());
    };
    let mut letters = kind.chars();
    let mut line = Line { kind: letters.next().unwrap_or_default(), path, ..Line::default() };
    line.modifiers = letters.collect();
    match line.kind {
        _ if !line.modifiers.chars().all(|c| "+!-=".contains(c)) => {
            return Err(format!("type `{kind}` is not supported"));
        }
        'F' => {
            line.kind = 'f';
            line.modifiers = format!("{}+", line.modifiers);
        }
        'v' | 'q' | 'Q' => line.kind = 'd',
        'm' => line.kind = 'z',
        known if "fwdDepLcbCxXrRzZ".contains(known) => {}
        _ => return Err(format!("type `{kind}` is not supported")),
    }
    if !line.path.starts_with(['/', '%']) || line.path.split('/').any(|part| part == "..") {
        return Err(format!("`{}` is not an absolute, normalized path", line.path));
    }
    line.only_new = [&mode, &user, &group].map(|field| field.as_ref().is_some_and(|it| it.starts_with(':')));
    [line.user, line.group] =
        [user, group].map(|name| name.map(|name| name.trim_start_matches(':').to_owned()));
    if let Some(mode) = mode {
        let bits =
            u32::from_str_radix(mode.trim_start_matches([':', '~']), 8).ok().filter(|bits| *bits <= 0o7777);
        line.mode = Some(bits.ok_or(format!("`{mode}` is not a valid mode"))?);
        line.masked = mode.contains('~');
    }
    if let Some(age) = age {
        line.keep_first_level = age.starts_with('~');
        line.age = match parse_span(age.trim_start_matches('~'), Duration::from_secs(1)) {
            Some(TimeSpan::Finite(span)) => Some(span),
            Some(TimeSpan::Infinite) => None,
            None => return Err(format!("the age `{age}` is not a time span")),
        };
    }
    if !matches!(text, "" | "-") {
        // The rest of the line, with escapes but without quoting.
        let quoted = format!("\"{}\"", text.replace("\\\"", "\"").replace('"', "\\\""));
        line.argument = split_words(&quoted).map_err(|error| error.to_string())?.pop();
    }
    if "wcb".contains(line.kind) && line.argument.is_none() {
        return Err(format!("type `{kind}` needs an argument"));
    }
    Ok(line)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::of;

    #[test]
    fn fields_may_be_quoted_or_left_out() {
        let line = parse(r#"F! "/a b" :~640 core - ~1d say "hi"\n  there"#).unwrap();
        assert_eq!((line.kind, line.modifiers.as_str(), line.path.as_str()), ('f', "!+", "/a b"));
        assert_eq!((line.mode, line.masked, line.only_new), (Some(0o640), true, [true, false, false]));
        assert_eq!((line.user.as_deref(), line.group, line.keep_first_level), (Some("core"), None, true));
        assert_eq!(line.argument.unwrap(), "say \"hi\"\n  there");
        assert_eq!(parse("d\t/a").unwrap(), Line { kind: 'd', path: "/a".into(), ..Line::default() });
    }

    #[test]
    fn a_name_counts_once_and_lines_without_effect_are_named() {
        let text = "# a\nd /a\na /a - - - - u:core:r\nd a\nd /a 999\nw /a\nd\nf~ /a - - - - YQ==";
        let files = of(&[("/etc/tmpfiles.d/a.conf", text), ("/usr/lib/tmpfiles.d/a.conf", "d /hidden")]);
        let (lines, problems) = read(&files, &paths(&files));
        assert_eq!(lines.iter().map(|line| &line.place).collect::<Vec<_>>(), ["/etc/tmpfiles.d/a.conf:2"]);
        assert_eq!(problems.iter().map(|problem| problem.line).collect::<Vec<_>>(), [3, 4, 5, 6, 7, 8]);
    }
}
