//! Parses, decodes, translates and validates a config, recording the position of each problem.

use text_input::DecodeError;

use crate::diagnostic::{Diagnostic, Rejected};
use crate::json::{self, Position, Spanned, Value};
use crate::schema::{SPECIAL_BITS, SPECIAL_BITS_SINCE};
use crate::types::{Config, VERSION};
use crate::{decode, validate, version};

/// Parses a config of spec 3.0 to 3.6. `name` identifies the config in diagnostics.
///
/// # Errors
/// Returns all problems of an invalid config, with line, column and JSON path.
pub fn parse(source: &[u8], name: &str) -> Result<(Config, Vec<Diagnostic>), Rejected> {
    let reject = |diagnostic: Diagnostic| Rejected::new(vec![diagnostic.in_file(name)]);
    let decoded = match text_input::decode(source) {
        Ok(text) => text,
        // Bytes that are not UTF-8 are replaced, as in every JSON text that Go reads.
        Err(DecodeError::NotUtf8 { .. } | DecodeError::Binary { .. }) => String::from_utf8_lossy(source),
        Err(error) => {
            return Err(reject(Diagnostic::error("", error.to_string()).at(Position { line: 1, column: 1 })));
        }
    };
    let source = decoded.as_bytes();
    let tree = json::parse(source).map_err(|error| {
        reject(Diagnostic::error("", error.message).at(error.at).hint(version::hint_for_other_text(source)))
    })?;
    let minor = version::minor_of(&tree).map_err(reject)?;
    let (mut config, mut diagnostics) = decode::decode::<Config>(&tree, minor).map_err(reject)?;
    let found = validate::check(&config, minor);
    diagnostics.extend(found.into_iter().map(|diagnostic| with_position(diagnostic, &tree)));
    let diagnostics: Vec<_> = diagnostics.into_iter().map(|diagnostic| diagnostic.in_file(name)).collect();
    if diagnostics.iter().any(Diagnostic::is_error) {
        return Err(Rejected::new(diagnostics));
    }
    if minor < SPECIAL_BITS_SINCE {
        let files = config.storage.files.iter_mut().map(|file| &mut file.mode);
        let directories = config.storage.directories.iter_mut().map(|directory| &mut directory.mode);
        files.chain(directories).flatten().for_each(|mode| *mode &= !SPECIAL_BITS);
    }
    config.ignition.version = VERSION.into();
    Ok((config, Rejected::new(diagnostics).diagnostics))
}

/// Sets a diagnostic's line and column by looking up its JSON path in `tree`. If there is no value at that path, uses
/// the position of the nearest enclosing value.
fn with_position(diagnostic: Diagnostic, tree: &Spanned) -> Diagnostic {
    let at = position(tree, &diagnostic.path);
    diagnostic.at(at)
}

fn position(tree: &Spanned, path: &str) -> Position {
    let mut here = tree;
    for step in path.split('.').skip(1) {
        let next = match &here.value {
            Value::Array(items) => step.parse::<usize>().ok().and_then(|index| items.get(index)),
            Value::Object(_) => here.member(step).map(|member| &member.value),
            _ => None,
        };
        match next {
            Some(next) => here = next,
            None => break,
        }
    }
    here.at
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn special_mode_bits_count_from_3_6_and_survive_a_merge() {
        for (version, mode, written) in [("3.5.0", 0o777, "3.5.0"), ("3.6.0", 0o1777, "3.6.0")] {
            let text = format!(
                r#"{{"ignition":{{"version":"{version}"}},"storage":{{"directories":[{{"path":"/a","mode":1023}}]}}}}"#
            );
            let json = crate::merge(&parse(text.as_bytes(), "c").unwrap().0, &Config::default()).to_json();
            let (config, warnings) = parse(json.as_bytes(), "c").unwrap();
            assert_eq!((config.storage.directories[0].mode, warnings), (Some(mode), vec![]));
            assert!(json.contains(written), "{json}");
        }
    }

    #[test]
    fn a_config_may_be_saved_in_any_form() {
        let text = "{\r\n \"ignition\": {\"version\": \"3.3.0\"},\r\n \"storage\": {\"files\": [{\"path\": \"/ö\"}]}}\r\n";
        let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for form in [text.as_bytes().to_vec(), [b"\xef\xbb\xbf", text.as_bytes()].concat(), utf16] {
            let (config, warnings) = parse(&form, "config").expect("it is valid");
            assert_eq!((config.storage.files[0].path.as_str(), warnings.len()), ("/ö", 0));
        }
        let error = parse(b"\xff\xfe{\0\0", "config").expect_err("it is cut off");
        assert!(error.to_string().contains("UTF-16LE, but damaged"), "{error}");
    }
}
