//! Writes the file that starts a store's machines at login. It is a systemd user unit, or an XDG autostart entry if
//! there is no systemd.
//!
//! The unit is enabled by creating the symbolic link that `systemctl --user enable` would create, which works without a
//! running user manager.

use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use machine_control::failure::Failure;
use sha2::{Digest as _, Sha256};

use super::remove_file;

const DESCRIPTION: &str = "Start the machines of rmachine";

pub(super) struct Entry {
    /// The user's configuration directory.
    pub(super) config: PathBuf,
    pub(super) store: PathBuf,
    pub(super) program: PathBuf,
    pub(super) has_systemd: bool,
}

impl Entry {
    pub(super) fn of(store: &Path) -> Result<Self, Failure> {
        let absolute = |name| std::env::var_os(name).map(PathBuf::from).filter(|it| it.is_absolute());
        let config = absolute("XDG_CONFIG_HOME").or_else(|| Some(absolute("HOME")?.join(".config")));
        Ok(Self {
            config: config.ok_or_else(|| {
                Failure::new("there is no home directory for a login entry").hint("set HOME")
            })?,
            store: store.to_owned(),
            program: std::env::current_exe()
                .map_err(|error| Failure::because("could not find this program", &error))?,
            // This is the check that sd_booted(3) makes.
            has_systemd: Path::new("/run/systemd/system").is_dir(),
        })
    }

    /// Writes the entry, and returns its path.
    pub(super) fn install(&self) -> Result<PathBuf, Failure> {
        let text = self.text()?;
        let [link, unit, desktop] = self.paths();
        self.remove()?;
        let file = if self.has_systemd { unit } else { desktop };
        write(&file, &text)?;
        if self.has_systemd {
            enable(&file, &link)?;
        }
        Ok(file)
    }

    pub(super) fn remove(&self) -> Result<(), Failure> {
        self.paths().iter().try_for_each(|path| remove_file(path))
    }

    /// Returns the paths of the unit's link, the unit, and the desktop entry. Each store has its own set of these
    /// files.
    fn paths(&self) -> [PathBuf; 3] {
        let store = self.store.canonicalize().unwrap_or_else(|_| self.store.clone());
        let digest = Sha256::digest(store.as_os_str().as_bytes());
        let name = format!(
            "rmachine-autostart-{:08x}",
            u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]])
        );
        [
            format!("systemd/user/default.target.wants/{name}.service"),
            format!("systemd/user/{name}.service"),
            format!("autostart/{name}.desktop"),
        ]
        .map(|path| self.config.join(path))
    }

    pub(super) fn text(&self) -> Result<String, Failure> {
        let program = printable(&self.program)?;
        let store = printable(&self.store)?;
        Ok(if self.has_systemd { unit(program, store) } else { desktop_entry(program, store, "autostart") })
    }
}

pub(super) fn write(path: &Path, text: &str) -> Result<(), Failure> {
    fs::create_dir_all(path.with_file_name("")).map_err(|error| not_written(path, &error))?;
    Ok(machine_store::write_atomic(path, text.as_bytes(), 0o644)?)
}

pub(super) fn enable(unit: &Path, link: &Path) -> Result<(), Failure> {
    fs::create_dir_all(link.with_file_name(""))
        .and_then(|()| std::os::unix::fs::symlink(unit, link))
        .map_err(|error| not_written(link, &error))
}

fn not_written(path: &Path, error: &std::io::Error) -> Failure {
    Failure::because(format!("could not write {}", path.display()), error)
}

pub(super) fn printable(path: &Path) -> Result<&str, Failure> {
    path.to_str().filter(|text| !text.contains(char::is_control)).ok_or_else(|| {
        Failure::new(format!("the path {path:?} cannot be written into a login entry"))
            .hint("use a path in UTF-8, without control characters")
    })
}

/// Formats `PROGRAM -s STORE` for a unit.
pub(super) fn unit_command(program: &str, store: &str) -> String {
    let quote = |word: &str| {
        format!(
            "\"{}\"",
            word.replace('\\', r"\\").replace('"', "\\\"").replace('%', "%%").replace('$', "$$")
        )
    };
    // systemd refuses these characters in a program's name, but not in its arguments.
    let shell =
        if program.contains(['"', '\'', '\\', '$']) { r#"/bin/sh -c 'exec "$$0" "$$@"' "# } else { "" };
    format!("{shell}{} -s {}", quote(program), quote(store))
}

fn unit(program: &str, store: &str) -> String {
    let command = format!("{} autostart", unit_command(program, store));
    // The `-` prefix, which makes systemd ignore a failure, goes inside the quotes of the first word.
    let tolerant =
        command.strip_prefix('"').map_or_else(|| format!("-{command}"), |rest| format!("\"-{rest}"));
    format!(
        "# Written by `rmachine set --autostart`, which also removes it.
[Unit]
Description={DESCRIPTION}

[Service]
# The machines outlive this command, also if one of them fails to start.
ExecStart={tolerant}
RemainAfterExit=yes
KillMode=process
ExecStop={command} --stop

[Install]
WantedBy=default.target
"
    )
}

pub(super) fn desktop_entry(program: &str, store: &str, arguments: &str) -> String {
    // The value is unescaped as a string first, and then split into words.
    let quote = |word: &str| {
        let escape = |letter| match letter {
            '\\' => r"\\\\".to_owned(),
            '"' | '`' | '$' => format!(r"\\{letter}"),
            '%' => "%%".to_owned(),
            _ => letter.to_string(),
        };
        format!("\"{}\"", word.chars().map(escape).collect::<String>())
    };
    // Launchers look for the program before they replace `%%`.
    let launcher = if program.contains('%') { "env " } else { "" };
    format!(
        "[Desktop Entry]\nType=Application\nName=rmachine\nComment={DESCRIPTION}\nExec={launcher}{} -s {} {arguments}\nNoDisplay=true\n",
        quote(program),
        quote(store)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const AWKWARD: &str = r#"/home/o'b "c"/100% $HOME\x"#;

    #[test]
    fn paths_are_quoted_for_each_format() {
        let line =
            |text: String, key: &str| text.lines().find_map(|it| it.strip_prefix(key)).unwrap().to_owned();
        assert_eq!(
            line(unit("/opt/my tools/rmachine", AWKWARD), "ExecStart="),
            r#""-/opt/my tools/rmachine" -s "/home/o'b \"c\"/100%% $$HOME\\x" autostart"#
        );
        assert_eq!(
            line(unit("/home/o'b/rmachine", "/s"), "ExecStart="),
            r#"-/bin/sh -c 'exec "$$0" "$$@"' "/home/o'b/rmachine" -s "/s" autostart"#
        );
        assert_eq!(
            line(desktop_entry("/opt/my tools/rmachine", AWKWARD, "autostart"), "Exec="),
            r#""/opt/my tools/rmachine" -s "/home/o'b \\"c\\"/100%% \\$HOME\\\\x" autostart"#
        );
        assert!(printable(Path::new("/s\nExecStart=/bin/other")).is_err());
    }

    #[test]
    fn a_store_has_one_entry_of_one_kind() {
        let home = tempfile::tempdir().unwrap();
        let entry = |store: &str, has_systemd| Entry {
            config: home.path().to_owned(),
            store: store.into(),
            program: "/usr/bin/rmachine".into(),
            has_systemd,
        };
        let present = |store| entry(store, true).paths().map(|path| path.is_file());
        entry("/a", false).install().unwrap();
        assert_eq!(present("/a"), [false, false, true]);
        for store in ["/a", "/a", "/b"] {
            entry(store, true).install().unwrap();
            assert_eq!(present(store), [true, true, false]);
        }
        entry("/a", false).remove().unwrap();
        assert_eq!((present("/a"), present("/b")), ([false; 3], [true, true, false]));
    }
}
