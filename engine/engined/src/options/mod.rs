//! The engine's settings: flags and daemon.json, merged as dockerd merges them.
//!
//! A setting that is given both as a flag and in the file is an error, and so is an unknown key. This module opens only
//! the configuration file.

mod flags;
#[cfg(test)]
mod walk;

use std::path::{Path, PathBuf};

pub(crate) use engine_options::{BuilderConfig, Config, Host, Tls};
use engine_options::{Settings, merge, parse};
pub use flags::command;

/// The default path of the configuration file.
const DEFAULT_FILE: &str = "/etc/docker/daemon.json";

/// Why the engine does not start. The text is what the user sees.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OptionsError {
    /// Help or version was requested, or the command line is wrong; clap knows what to print.
    #[error(transparent)]
    Usage(#[from] clap::Error),
    #[error("{0}\nSee 'engined --help'.")]
    Flag(String),
    #[error("unable to configure the Docker daemon with file {}: {problem}", .path.display())]
    File { path: PathBuf, problem: String },
    #[error("{0}")]
    Value(String),
}

/// Loads the settings from the flags and the configuration file.
pub(crate) fn load(args: Vec<std::ffi::OsString>) -> Result<(Config, BuilderConfig), OptionsError> {
    let flags = flags::parse(args)?;
    let named = flags.config_file.is_some();
    let path = flags.config_file.clone().unwrap_or_else(|| DEFAULT_FILE.into());
    let file = read_file(&path, named)?;
    let merged =
        merge(flags.settings, file).map_err(|problem| OptionsError::File { path: path.clone(), problem })?;
    let variable = |name: &str| std::env::var(name).ok();
    let mut config = Config::new(&merged, &variable).map_err(OptionsError::Value)?;
    config.validate = flags.validate;
    Ok((config, BuilderConfig::new(&merged).map_err(OptionsError::Value)?))
}

fn read_file(path: &Path, must_exist: bool) -> Result<Settings, OptionsError> {
    let fail = |problem: String| OptionsError::File { path: path.to_owned(), problem };
    let bytes = match std::fs::read(path) {
        Ok(bytes) => bytes,
        Err(e) if e.kind() == std::io::ErrorKind::NotFound && !must_exist => return Ok(Settings::new()),
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => {
            return Err(fail(format!("open {}: no such file or directory", path.display())));
        }
        Err(e) => return Err(fail(format!("open {}: {e}", path.display()))),
    };
    parse(&bytes).map_err(fail)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn try_load(flags: &[&str], file: impl AsRef<[u8]>) -> Result<Config, String> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("daemon.json");
        std::fs::write(&path, file).unwrap();
        let mut args = vec!["engined".to_owned(), format!("--config-file={}", path.display())];
        args.extend(flags.iter().map(|s| (*s).to_owned()));
        load(args.into_iter().map(Into::into).collect())
            .map(|(config, _)| config)
            .map_err(|e| e.to_string().replace(&path.display().to_string(), "FILE"))
    }

    #[test]
    fn flags_and_file_add_up() {
        let c = try_load(
            &[
                "-D",
                "--icc=false",
                "-H",
                "unix:///a",
                "-H",
                "unix:///b",
                "--label=x=y",
                "--log-opt",
                "max-size=1m",
            ],
            r#"{"mtu": 1400, "data-root": "/d", "registry-mirrors": ["https://m"]}"#,
        )
        .unwrap();
        assert!(c.debug && !c.icc && c.mtu == 1400 && c.data_root == Path::new("/d"));
        assert_eq!(c.hosts, vec![Host::Unix("/a".into()), Host::Unix("/b".into())]);
        assert_eq!((c.labels[0].as_str(), c.log_opts["max-size"].as_str()), ("x=y", "1m"));
    }

    #[test]
    fn a_file_may_come_from_any_editor() {
        let text = "{\r\n \"labels\": [\"a=ö\"]\r\n}\r\n";
        let utf16: Vec<u8> =
            std::iter::once(0xfeff).chain(text.encode_utf16()).flat_map(u16::to_le_bytes).collect();
        for bytes in [text.as_bytes(), format!("\u{feff}{text}").as_bytes(), &utf16] {
            assert_eq!(try_load(&[], bytes).unwrap().labels, ["a=ö"]);
        }
        let e = try_load(&[], b"{\n \"labels\": [\"a=\xf6\"]}").unwrap_err();
        assert!(e.contains("FILE: line 2: byte 0xf6 is not valid UTF-8"), "{e}");
    }

    #[test]
    fn a_setting_given_twice_is_refused_with_dockers_words() {
        let e =
            try_load(&["-D", "-H", "unix:///b"], r#"{"debug": true, "hosts": ["unix:///a"]}"#).unwrap_err();
        assert_eq!(
            e,
            "unable to configure the Docker daemon with file FILE: the following directives are specified both as a flag and in the configuration file: debug: (from flag: true, from file: true), hosts: (from flag: [unix:///b], from file: [unix:///a])"
        );
    }

    #[test]
    fn a_flag_may_repeat_a_socket_of_the_file() {
        let config = try_load(&["-H", "unix:///a"], r#"{"hosts": ["unix:///a", "unix:///b"]}"#).unwrap();
        assert_eq!(config.hosts.len(), 2);
    }

    #[test]
    fn bad_files() {
        let fail = |text| try_load(&[], text).unwrap_err();
        assert!(
            fail(r#"{"foo":1,"bar":2}"#)
                .ends_with(": the following directives don't match any configuration option: bar, foo")
        );
        assert!(fail(r#"{"debug":"#).ends_with("FILE: unexpected EOF"));
        assert!(
            fail(r#"{"debug":"x"}"#)
                .ends_with("cannot unmarshal string into Go struct field Config.debug of type bool")
        );
    }

    #[test]
    fn bad_flags_say_what_is_wrong() {
        for (flags, text) in [
            (&["--foo"][..], "unknown flag: --foo"),
            (
                &["-H", "bad://x"],
                r#"invalid argument "bad://x" for "-H, --host" flag: Invalid bind address format: bad://x"#,
            ),
            (&["-H", "fd://x"], "failed to parse systemd fd address: should be a number: x"),
            (
                &["--icc=maybe"],
                r#"invalid argument "maybe" for "--icc" flag: strconv.ParseBool: parsing "maybe": invalid syntax"#,
            ),
            (
                &["--mtu=x"],
                r#"invalid argument "x" for "--mtu" flag: strconv.ParseInt: parsing "x": invalid syntax"#,
            ),
            (&["--label", "x"], "bad attribute format: x"),
            (&["--dns", "x"], "x is not an ip address"),
            (&["-g", "/a", "--data-root", "/b"], r#"cannot specify both "--graph" and "--data-root" option"#),
            (&["--userns-remap=default"], "--userns-remap is not supported: "),
            (&["--storage-driver=btrfs"], "--storage-driver"),
            (&["--log-level=loud"], "unable to parse logging level: loud"),
        ] {
            let e = try_load(flags, "{}").unwrap_err();
            assert!(e.contains(text), "{flags:?}: {e}");
        }
    }

    #[test]
    fn old_spellings_work() {
        let c = try_load(&["-d", "-g", "/x", "--live-restore"], "{}").unwrap();
        assert_eq!(c.data_root, Path::new("/x"));
        assert_eq!(c.notes.len(), 0);
    }

    #[test]
    fn plain_tcp_needs_a_word() {
        let e = try_load(&["-H", "tcp://127.0.0.1:2375"], "{}").unwrap_err();
        assert!(e.contains("--tls=false"), "{e}");
        assert!(try_load(&["-H", "tcp://127.0.0.1:2375", "--tls=false"], "{}").is_ok());
    }
}
