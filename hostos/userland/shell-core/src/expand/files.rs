//! Pathname expansion. Results are sorted by their bytes, as in the C and C.UTF-8 locales.

use super::buffer::Field;
use crate::options::Flag;
use crate::pattern::{Pattern, Syntax};
use crate::text::show;
use crate::{Bytes, Error, Host, Result};

/// Appends the paths that a field matches, or the field itself if nothing matches.
pub(super) fn push(host: &dyn Host, field: Field<'_>, fields: &mut Vec<Bytes>) -> Result<()> {
    let unquoted = field.iter().filter(|(_, is_quoted)| !is_quoted).map(|(byte, _)| byte);
    let is_pattern = may_be_pattern(unquoted)
        && !host.is_on(Flag::NoGlob)
        && Pattern::new(&field.pattern(), syntax(host)).literal().is_none();
    if is_pattern {
        let paths = matching_paths(host, &field.pattern());
        if paths.is_empty() && host.is_on(Flag::FailGlob) {
            return Err(Error::new(format!("no match: {}", show(&field.text()))));
        }
        if !paths.is_empty() || host.is_on(Flag::NullGlob) {
            fields.extend(paths);
            return Ok(());
        }
    }
    fields.push(field.text());
    Ok(())
}

/// Checks quickly whether a word could be a pattern. Most words cannot.
pub(super) fn may_be_pattern<'a>(mut unquoted: impl Iterator<Item = &'a u8>) -> bool {
    let mut has_bracket = false;
    unquoted.any(|&byte| {
        has_bracket |= byte == b'[';
        matches!(byte, b'*' | b'?' | b'(') || (byte == b']' && has_bracket)
    })
}

fn syntax(host: &dyn Host) -> Syntax {
    Syntax { ignores_case: host.is_on(Flag::NoCaseGlob), ..Syntax::of(host.state()) }
}

/// Returns the existing paths that a pattern matches.
pub fn matching_paths(host: &dyn Host, pattern: &[u8]) -> Vec<Bytes> {
    let mut paths = vec![Bytes::new()];
    let mut components = pattern.split(|&byte| byte == b'/').peekable();
    while let Some(component) = components.next() {
        let is_last = components.peek().is_none();
        if component == b"**" && host.is_on(Flag::GlobStar) {
            let lists_directories = components.peek().is_some_and(|next| next.is_empty());
            paths = paths.into_iter().flat_map(|path| tree(host, path, is_last, lists_directories)).collect();
            continue;
        }
        let pattern = Pattern::new(component, syntax(host));
        paths = paths.iter().flat_map(|directory| entries(host, directory, &pattern, is_last)).collect();
    }
    let ignored = ignored_patterns(host);
    paths.retain(|path| !path.is_empty() && !ignored.iter().any(|pattern| matches_path(pattern, path)));
    paths.sort_unstable();
    paths.dedup();
    paths
}

/// Returns the paths in `directory` that match one component of a pattern. Unless the component is the last, each path
/// ends with a slash.
fn entries(host: &dyn Host, directory: &[u8], pattern: &Pattern, is_last: bool) -> Vec<Bytes> {
    let path = |name: Bytes| [directory, &name, if is_last { b"" } else { b"/" }].concat();
    if let Some(name) = pattern.literal() {
        let exists = |path: &Bytes| host.test_file(b'e', path) || host.test_file(b'L', path);
        return Some(path(name)).into_iter().filter(exists).collect();
    }
    names(host, directory, pattern.starts_with_dot())
        .into_iter()
        .filter(|name| pattern.matches(name))
        .map(path)
        .collect()
}

fn names(host: &dyn Host, directory: &[u8], wants_hidden: bool) -> Vec<Bytes> {
    let mut names = host.directory(if directory.is_empty() { b"." } else { directory });
    let ignores_some = host.state().variables.text("GLOBIGNORE").is_some_and(|list| !list.is_empty());
    if wants_hidden && !ignores_some && !host.is_on(Flag::GlobSkipDots) {
        names.extend([".".into(), "..".into()]);
    }
    names.retain(|name| wants_hidden || host.is_on(Flag::DotGlob) || !name.starts_with(b"."));
    names
}

/// Lists `top` and all directories below it. If `with_files` is set, other files are listed too. Does not follow
/// symlinks.
fn tree(host: &dyn Host, top: Bytes, with_files: bool, with_links: bool) -> Vec<Bytes> {
    if !top.is_empty() && !host.test_file(b'd', &top) {
        return Vec::new();
    }
    let mut found = vec![top.clone()];
    let mut unread = vec![top];
    while let Some(directory) = unread.pop() {
        for name in names(host, &directory, false) {
            let path = [&directory[..], &name].concat();
            let with_slash = [&path[..], b"/"].concat();
            let descends = host.test_file(b'd', &path) && !host.test_file(b'L', &path);
            if descends {
                unread.push(with_slash.clone());
            }
            if with_files {
                found.push(path);
            } else if descends || with_links {
                found.push(with_slash);
            }
        }
    }
    found
}

/// Returns the patterns of `GLOBIGNORE`, each split into path components.
fn ignored_patterns(host: &dyn Host) -> Vec<Vec<Pattern>> {
    let Some(list) = host.state().variables.text("GLOBIGNORE") else { return Vec::new() };
    let mut open_brackets = 0;
    let patterns = list.split(|&byte| {
        open_brackets += i32::from(byte == b'[') - i32::from(byte == b']');
        byte == b':' && open_brackets <= 0
    });
    let components =
        |text: &[u8]| text.split(|&byte| byte == b'/').map(|it| Pattern::new(it, syntax(host))).collect();
    patterns.map(components).collect()
}

fn matches_path(components: &[Pattern], path: &[u8]) -> bool {
    let names: Vec<_> = path.split(|&byte| byte == b'/').collect();
    names.len() == components.len()
        && components.iter().zip(names).all(|(pattern, name)| pattern.matches(name))
}
