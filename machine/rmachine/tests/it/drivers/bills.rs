//! Tests that nothing stays billed unnoticed, and that `gc` recognises what other storage paths have created.

use std::fs::File;
use std::io::Write as _;

use machine_testbed::{DigitalOceanMock, Ec2Mock, Fault, HetznerMock, Mock, Service};

use super::Home;
use crate::{RunOutput, decode_output};

const DISK: &str = "--digitalocean-image https://releases.example/hostos.qcow2.gz";

impl Home {
    fn with_image() -> Self {
        let mut home = Self::new();
        let release = boot_disk::testing::release(&home.path("image"), "1.0.0").unwrap();
        home.variables.push(("RMACHINE_IMAGE", release.dir().display().to_string()));
        home
    }

    /// Runs a command at a terminal, on which `answers` are typed.
    fn answer(&self, line: &str, answers: &str) -> RunOutput {
        let terminal = nix::pty::openpty(None, None).unwrap();
        let mut keyboard = File::from(terminal.master);
        keyboard.write_all(answers.as_bytes()).unwrap();
        let output = decode_output(self.command(line).stdin(terminal.slave).output().unwrap());
        assert_eq!(output.code, 0, "{line}: {}", output.err);
        output
    }
}

fn flags<S: Service>(driver: &str, mock: &Mock<S>) -> String {
    format!("-d {driver} {}", mock.flags().join(" "))
}

#[test]
fn a_create_that_fails_after_its_server_runs_leaves_no_image() {
    let home = Home::with_image();
    let ec2 = Mock::<Ec2Mock>::start();
    let ocean = Mock::<DigitalOceanMock>::start();
    // The hosts do not listen on this port, so the login fails.
    for (driver, flags) in [
        ("amazonec2", flags("amazonec2", &ec2) + " --hostos"),
        ("digitalocean", flags("digitalocean", &ocean) + " " + DISK),
    ] {
        let output = home.run(&format!("create {flags} --{driver}-ssh-port 12223 --timeout 1 a b"));
        assert!(output.code != 0 && output.out.contains("the server runs at"));
    }
    assert_eq!([ec2.resources(), ocean.resources()].concat(), [""; 0]);
    assert!(ocean.world().service.images.is_empty());
}

#[test]
fn a_refused_create_deletes_its_image_unless_another_machine_or_store_has_it() {
    let home = Home::with_image();
    let mock = Mock::<Ec2Mock>::start();
    let create = format!("create {} --hostos", flags("amazonec2", &mock));
    let refuse = |home: &Home| {
        mock.world().service.habits.add("amazonec2: the region lacks the type");
        home.fails(&format!("{create} refused"), 1, "is not available");
        mock.world().service.habits = Default::default();
        mock.resources().contains(&"image")
    };
    assert!(!refuse(&home));
    home.ok(&format!("{create} a"));
    assert!(refuse(&home) && refuse(&Home::with_image()));
}

#[test]
fn the_last_removal_offers_to_delete_the_image() {
    let home = Home::with_image();
    let mock = Mock::<Ec2Mock>::start();
    let create = format!("create {} --hostos", flags("amazonec2", &mock));
    home.ok(&format!("{create} a b"));
    assert!(!home.answer("rm a", "y\ny\n").err.contains("image"));
    let note = home.answer("rm -y b", "y\n").err;
    assert!(note.contains("`rmachine gc -d amazonec2 --amazonec2-region us-east-1` deletes it"), "{note}");
    for (answers, left) in [("y\nn\n", &["snapshot", "image"][..]), ("y\ny\n", &[])] {
        home.ok(&format!("{create} c"));
        assert!(home.answer("rm c", answers).err.contains("Delete it?"));
        assert_eq!(mock.resources(), left);
    }
}

#[test]
fn a_server_that_a_forced_removal_left_is_listed_and_deleted_by_the_next_removal() {
    let home = Home::new();
    let mock = Mock::<HetznerMock>::start();
    home.ok(&format!("create {} a b", flags("hetzner", &mock)));
    mock.world().fault = Some((Fault::Abort, 0));
    home.ok("rm -f a");
    mock.world().fault = None;
    assert!(home.run("ls").err.contains("`a` may still be billed at hetzner"));
    assert_eq!(home.run("ls -q").err, "");
    assert!(home.run("rm -y b").err.contains("Removed the server of `a`"));
    assert_eq!(mock.resources(), [""; 0]);
    assert!(!home.run("ls").err.contains("billed"));
}

#[test]
fn gc_says_which_region_it_searched_and_what_it_did_not_find() {
    let home = Home::new();
    let [mock, elsewhere] = [(); 2].map(|()| Mock::<Ec2Mock>::start());
    home.ok(&format!("create {} a", flags("amazonec2", &mock)));
    mock.world().fault = Some((Fault::Abort, 0));
    home.ok("rm -f a");
    let notes = home.run(&format!("gc {}", flags("amazonec2", &elsewhere))).err;
    assert!(notes.contains("searched the region us-east-1"), "{notes}");
    assert!(notes.contains("`a` was not found here; `rmachine gc` looks"), "{notes}");
    mock.world().fault = None;
    home.ok(&format!("gc {} -y", flags("amazonec2", &mock)));
    assert!(!home.run("ls").err.contains("billed"));
}

#[test]
fn flags_that_would_have_no_effect_are_named() {
    let home = Home::new();
    let mock = Mock::<HetznerMock>::start();
    let create = format!("create {}", flags("hetzner", &mock));
    home.ok(&format!("{create} a"));
    let record = home.machine("a/config.json");
    let output = home.run(&format!("{create} --hetzner-user-data {} b", record.display()));
    assert!(output.code != 0 && output.err.contains("--hetzner-user-data-file"), "{}", output.err);

    let unfinished = std::fs::read_to_string(&record).unwrap().replace("\"done\"", "\"driver\"");
    std::fs::write(record, unfinished).unwrap();
    let output = home.run(&format!("{create} --hetzner-server-type cax11 a")).err;
    assert!(output.contains("it keeps the `--hetzner-…` settings"), "{output}");
}

#[test]
fn gc_in_a_copy_of_the_storage_path_spares_the_servers_of_the_original() {
    let original = Home::new();
    let copy = Home::new();
    let mock = Mock::<HetznerMock>::start();
    let driver = flags("hetzner", &mock);
    original.ok(&format!("create {driver} before"));
    let mut cp = std::process::Command::new("cp");
    assert!(cp.arg("-a").arg(original.path(".docker")).arg(copy.path("")).status().unwrap().success());
    original.ok(&format!("create {driver} after"));
    copy.ok(&format!("create {driver} lost"));
    std::fs::remove_dir_all(copy.machine("lost")).unwrap();

    assert_eq!(original.ok(&format!("gc {driver} -y")), "");
    let removed = copy.ok(&format!("gc {driver} -y"));
    assert!(removed.starts_with("server lost (") && removed.lines().count() == 2, "{removed}");
    assert_eq!(mock.resources(), ["server", "server", "key", "key"]);
}

#[test]
fn gc_asks_for_each_server_of_another_storage_path() {
    let colleague = Home::new();
    let mock = Mock::<HetznerMock>::start();
    let driver = flags("hetzner", &mock);
    for name in ["used", "unused"] {
        colleague.ok(&format!("create {driver} {name}"));
    }
    let output = Home::new().answer(&format!("gc {driver} --all-stores"), "y\nn\ny\n");
    assert!(output.err.contains("may be using server used ("), "{}", output.err);
    assert_eq!(mock.resources(), ["server", "key"]);
    colleague.ok("config used");
}
