//! Tests `rmachine manual`, and the hints that name it, with a program that is installed outside of the checkout.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use crate::{RunOutput, decode_output};

const PAGE: &str = "# Engine\n";

struct Installation {
    prefix: tempfile::TempDir,
}

impl Installation {
    /// Installs the program with a manual of three pages.
    fn new() -> Self {
        let installation = Self { prefix: tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap() };
        fs::create_dir(installation.path("bin")).unwrap();
        fs::hard_link(env!("CARGO_BIN_EXE_rmachine"), installation.path("bin/rmachine")).unwrap();
        let manual = installation.path("share/doc/rmachine/manual");
        fs::create_dir_all(manual.join("reference")).unwrap();
        fs::write(manual.join("README.md"), "# Index\n").unwrap();
        fs::write(manual.join("reference/engine.md"), PAGE).unwrap();
        fs::write(manual.join("reference/engine.html"), "<h1>Engine</h1>").unwrap();
        fs::create_dir(manual.join("commands")).unwrap();
        fs::write(manual.join("commands/rmachine-create.md"), "# rmachine create\n").unwrap();
        installation
    }

    fn path(&self, name: &str) -> PathBuf {
        self.prefix.path().join(name)
    }

    /// Runs the program. Its browser is the file `browser` of the prefix, if a test has created it.
    fn run(&self, line: &str) -> RunOutput {
        let mut command = Command::new(self.path("bin/rmachine"));
        command.env_clear().env("HOME", self.prefix.path()).env("BROWSER", self.path("browser"));
        decode_output(command.current_dir(&self.prefix).args(line.split(' ')).output().unwrap())
    }
}

#[test]
fn a_page_opens_in_the_browser_or_is_printed() {
    let here = Installation::new();
    assert_eq!(here.run("manual").out, "# Index\n");
    assert_eq!(here.run("manual reference/engine").out, PAGE);
    assert_eq!(here.run("manual docs/reference/engine.md").out, PAGE);
    assert_eq!(here.run("manual engine").out, PAGE);
    assert_eq!(here.run("manual engine.md#limits").out, PAGE);
    assert_eq!(here.run("manual create").out, "# rmachine create\n");
    let missing = here.run("manual engines");
    assert_eq!(missing.code, 1);
    assert!(missing.err.starts_with("error: the manual has no page `engines`"), "{}", missing.err);

    fs::write(here.path("browser"), "#!/bin/sh\n/bin/ln -s \"$1\" opened\n").unwrap();
    fs::set_permissions(here.path("browser"), fs::Permissions::from_mode(0o755)).unwrap();
    assert_eq!(here.run("manual --print reference/engine").out, PAGE);
    assert_eq!(here.run("manual reference/engine").out, "");
    test_kit::eventually("the browser starts", Duration::from_secs(30), || here.path("opened").exists());
    assert_eq!(fs::read_to_string(here.path("opened")).unwrap(), "<h1>Engine</h1>");
}

#[test]
fn a_hint_names_a_command_that_shows_its_page() {
    let here = Installation::new();
    let refusal = here.run("create --engine-opt xyzzy-plugh=1 web").err;
    let command = refusal.split_once("hint: `rmachine ").and_then(|(_, rest)| rest.split('`').next());
    assert_eq!(here.run(command.expect(&refusal)).out, PAGE);

    // This installation's manual lacks that page, so the path is taken for the user's own file.
    let refusal = here.run("import docs/guides/deploy.md").err;
    assert!(refusal.contains(" docs/guides/deploy.md"), "{refusal}");
}
