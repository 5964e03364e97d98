//! Reads and edits the authorised ssh keys of all accounts of a machine. A *key* is its type and its data, without a comment.

use std::collections::BTreeMap;

use machine_control::failure::Failure;
use machine_provision::{Shell, quote};

/// The script that prints all authorised keys. It marks each line that it prints, because login scripts may print other
/// lines to the same output.
const READ: &str = r#"cut -d: -f6 /etc/passwd | sort -u | while read -r home; do
    for file in "$home"/.ssh/authorized_keys "$home"/.ssh/authorized_keys2 "$home"/.ssh/authorized_keys.d/*; do
        test -f "$file" || continue
        echo "file:$(readlink -f "$file")" && sed 's/^/line:/' "$file" && echo || exit
    done
done"#;

/// Returns the lines of each file of authorised keys.
pub(crate) fn read(shell: &Shell) -> Result<BTreeMap<String, Vec<String>>, Failure> {
    let mut files: Vec<(String, Vec<String>)> = Vec::new();
    for line in shell.root(READ)?.lines() {
        if let Some(path) = line.strip_prefix("file:") {
            files.push((path.to_owned(), Vec::new()));
        } else if let Some((line, (_, lines))) = line.strip_prefix("line:").zip(files.last_mut()) {
            lines.push(line.to_owned());
        }
    }
    Ok(files.into_iter().collect())
}

/// Replaces each file that `change` alters, and keeps its owner and mode.
pub(crate) fn edit(shell: &Shell, change: impl Fn(&[String]) -> Vec<String>) -> Result<(), Failure> {
    for (path, lines) in read(shell)? {
        let changed = change(&lines);
        if changed == lines {
            continue;
        }
        if path.ends_with("/authorized_keys.d/coreos-metadata") {
            // Without the mask, each boot would fetch the old key from the provider again.
            shell.root("systemctl mask coreos-metadata-sshkeys@core.service")?;
        }
        let script = format!(
            r#"file={}; new=$(mktemp "$file.XXXXXX") && cp -p "$file" "$new" && cat > "$new" && sync && mv -f "$new" "$file" && sync"#,
            quote(&path)
        );
        shell.root_with(&script, (changed.join("\n") + "\n").as_bytes())?;
    }
    Ok(())
}

/// Returns `lines`, plus a copy of each line that authorises the key `old`. The copy authorises the key `new` instead,
/// with the same options.
pub(super) fn with_successor(lines: &[String], old: &str, new: &str) -> Vec<String> {
    let successors = lines.iter().filter_map(|line| Some(format!("{}{new}", line.split_once(old)?.0)));
    lines.iter().cloned().chain(successors.filter(|line| !lines.contains(line))).collect()
}

/// Returns whether the line authorises the login key of a storage path. That is the case if the key is in `listed`, or
/// has the comment that rmachine gives to its own keys.
pub(super) fn is_from_storage_path(line: &str, listed: &[String]) -> bool {
    let words: Vec<&str> = line.split_whitespace().collect();
    let has_comment =
        matches!(words[..], [.., "ssh-ed25519", _, "rmachine"] | [.., "ssh-ed25519", _, "rmachine", _]);
    let has = |key: &String| key.split(' ').nth(1).is_some_and(|data| words.contains(&data));
    !is_of_user(line) && (has_comment || listed.iter().any(has))
}

/// Returns whether a line holds a cluster user's key. fleetd manages these lines, and removes them when the CA changes.
pub(crate) fn is_of_user(line: &str) -> bool {
    line.rsplit(' ').next().is_some_and(|comment| comment.starts_with("rmachine-user="))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_successor_gets_the_same_options_once() {
        let lines = ["restrict ssh-rsa OLD pair", "ssh-rsa OTHER"].map(String::from);
        let once = with_successor(&lines, "ssh-rsa OLD", "ssh-ed25519 NEW rmachine a");
        assert_eq!(once[2..], ["restrict ssh-ed25519 NEW rmachine a"]);
        assert_eq!(with_successor(&once, "ssh-rsa OLD", "ssh-ed25519 NEW rmachine a"), once);
    }

    #[test]
    fn only_the_keys_of_storage_paths_go() {
        for (line, goes) in [
            ("no-pty ssh-rsa\tLISTED me@laptop", true),
            ("ssh-ed25519 A rmachine web", true),
            ("ssh-ed25519 A rmachine", true),
            ("ssh-rsa LISTED rmachine-user=ops", false),
            ("ssh-ed25519 A backups for rmachine", false),
            ("ssh-rsa LISTED2", false),
        ] {
            assert_eq!(is_from_storage_path(line, &["ssh-rsa LISTED".into()]), goes, "{line}");
        }
    }
}
