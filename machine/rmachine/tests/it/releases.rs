//! Tests `image build`, `image disk`, `image installer`, `image publish` and `image keys`.

use std::fs;

use boot_disk::BootDisk;
use boot_disk::device::Device;
use hostos_api::Arch;
use machine_release::PublicKey;

use crate::Workstation;

/// Returns a workstation with the image 1.0.0, and the path of a file in its store.
fn with_image(file: &str) -> (Workstation, String) {
    let here = Workstation::new();
    let release = boot_disk::testing::release(&here.store().join("build"), "1.0.0").unwrap();
    here.ok(&["image", "add", &release.dir().to_string_lossy()]);
    let path = here.store().join(file).display().to_string();
    (here, path)
}

#[test]
fn a_failed_build_of_the_image_is_continued_and_a_finished_one_is_cleaned_up() {
    let here = Workstation::new();
    let release = boot_disk::testing::release(&here.store().join("built"), "1.0.0").unwrap();
    // `cargo` is the shell here, so `cargo run` runs the script `run` in the source. It fails at its first call.
    let source = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink("/bin/sh", source.path().join("cargo")).unwrap();
    let script = r#"cd "$CARGO_TARGET_DIR"; echo progress
        test -d image || { mkdir -p image $PROGRAMS; echo 'No space left' >&2; exit 101; }
        cp -r "$RELEASE" image/$NAME; touch $PROGRAMS/hostbox"#;
    fs::write(source.path().join("run"), script).unwrap();
    let build = || {
        let mut command = here.command(&["image", "build", "--arch", "amd64", "--source"]);
        command.arg(source.path()).env("RELEASE", release.dir());
        command.envs([("PROGRAMS", "x86_64-unknown-linux-gnu/release"), ("NAME", "vm")]);
        command.env("PATH", format!("{}:{}", source.path().display(), std::env::var("PATH").unwrap()));
        crate::decode_output(command.output().unwrap())
    };
    assert!(build().err.contains("is not the source of rmachine"));
    for package in ["xtask", "images/hostbox"] {
        fs::create_dir_all(source.path().join(package)).unwrap();
        fs::write(source.path().join(package).join("Cargo.toml"), "").unwrap();
    }
    let failed = build();
    assert!(failed.code == 1 && failed.err.contains("No space left"), "{}", failed.err);
    let built = build();
    assert!(built.out.starts_with("1.0.0"), "{}{}", built.out, built.err);
    assert!(here.ok(&["image", "ls"]).contains(built.out.trim()));
    assert!(!here.store().join("cache/build").exists());
}

#[test]
fn a_disk_image_has_its_arguments_and_replaces_no_file_unasked() {
    let (here, path) = with_image("host.raw");
    let disk = |more: &[&str]| here.run(&[&["image", "disk", &path, "--image", "1.0.0"], more].concat());
    assert_eq!(disk(&["--platform", "aws", "--append-karg", "a=1"]).code, 0);
    assert!(disk(&[]).err.contains("--overwrite"));
    assert!(disk(&["-f", "--size", "500"]).err.contains("at least 1024 MiB"));
    let state = BootDisk::open(Device::open(path.as_ref()).unwrap()).unwrap().state().unwrap();
    assert_eq!(state.append, ["ignition.platform.id=aws", "a=1"]);
}

#[test]
fn a_platform_that_supplies_no_config_is_refused() {
    let (here, path) = with_image("host.raw");
    let command = ["image", "disk", &path, "--image", "1.0.0", "--platform", "gcp"];
    assert!(here.run(&command).err.contains("error: the image cannot fetch a config"));
    assert!(!fs::exists(&path).unwrap());
    here.ok(&[&command[..], &["--append-karg", "ignition.config.url=data:,"]].concat());
}

#[test]
fn a_disk_without_a_login_needs_consent_at_a_terminal_and_on_a_platform_without_keys() {
    let (here, path) = with_image("host.raw");
    let config = |name: &str, text: &str| {
        fs::write(here.store().join(name), format!("#cloud-config\n{text}")).unwrap();
        format!("--ignition {}", here.store().join(name).display())
    };
    let keyless = config("keyless", "hostname: web");
    let with_key = config("key", "ssh_authorized_keys: [ssh-ed25519 AAAA]");
    // `script` provides the terminal, whose input ends without an answer.
    assert!(test_kit::has("script"));
    for (flags, is_built) in [
        (String::new(), false),
        (keyless.clone(), false),
        (format!("{keyless} --without-login"), true),
        (format!("{keyless} --platform hetzner"), true),
        (with_key, true),
    ] {
        let line = format!(
            "{} -s {} image disk -f {path} --image 1.0.0 {flags}",
            env!("CARGO_BIN_EXE_rmachine"),
            here.store().display()
        );
        let mut script = std::process::Command::new("script");
        let output = script.args(["-qec", &line, "/dev/null"]).env("SHELL", "/bin/sh").output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        assert_eq!(
            [output.status.success(), !text.contains("(y/n)"), fs::exists(&path).unwrap()],
            [is_built; 3],
            "{text}"
        );
    }
    let without_terminal = |flags: &str| {
        let line = format!("image disk -f {path} --image 1.0.0 {keyless} {flags}");
        here.run(&Vec::from_iter(line.split_whitespace()))
    };
    let warned = without_terminal("");
    assert!(warned.code == 0 && warned.err.contains("warning: the disk has no ssh key"), "{}", warned.err);
    assert_eq!(without_terminal("--platform gcp").code, 1);
}

#[test]
fn a_box_has_the_files_that_vagrant_expects() {
    let (here, path) = with_image("host.box");
    here.ok(&["image", "disk", &path, "--image", "1.0.0"]);
    let listing = std::process::Command::new("tar").args(["-tf", &path]).output().unwrap();
    assert_eq!(listing.stdout, b"metadata.json\nVagrantfile\nbox.img\n");
}

#[test]
fn an_installer_holds_only_the_public_key_and_bad_input_writes_nothing() {
    let (here, path) = with_image("installer.iso");
    let release = boot_disk::testing::release_for(Arch::Arm64, &here.store().join("new"), "2.0.0").unwrap();
    let mut manifest = release.manifest().clone();
    manifest.features.push(install_api::IMAGE_FEATURE.to_owned());
    fs::write(release.dir().join("manifest.json"), serde_json::to_vec(&manifest).unwrap()).unwrap();
    fs::write(release.dir().join("manifest.json.sig"), "").unwrap();
    let image = release.dir().to_string_lossy();
    let installer = |words: &[&str]| here.run(&[&["image", "installer"], words].concat());
    for (words, message) in [
        (&[&path.replace(".iso", ".raw"), "--image", &image][..], "does not end with .iso"),
        (&[&path, "--image", "1.0.0"], "has no installer"),
        (&[&path, "--image", &image, "--append-karg", "a='b'"], "quotes"),
        (&[&path, "--image", &image, "--delete-karg", "typo"], "no kernel argument `typo`"),
        (
            &[&path, "--image", &image, "--delete-karg", "quiet", "--append-karg", "quiet"],
            "both added and deleted",
        ),
        (&[&path, "--image", &image, "--delete-karg", "quiet"], "use a newer image"),
    ] {
        let refused = installer(words);
        assert!(refused.code == 1 && refused.err.contains(message), "{}", refused.err);
        assert!(!fs::exists(words[0]).unwrap());
    }
    here.ok(&["image", "installer", &path, "--image", &image]);
    assert!(installer(&[&path, "--image", &image]).err.contains("--overwrite"));
    let medium = String::from_utf8_lossy(&fs::read(&path).unwrap()).into_owned();
    let public = fs::read_to_string(here.store().join("installer/id_ed25519.pub")).unwrap();
    assert!(
        medium.contains(&install_api::data_url(&install_api::config(&public))) && !medium.contains("PRIVATE")
    );

    manifest.features.push(install_api::DELETION_FEATURE.to_owned());
    fs::write(release.dir().join("manifest.json"), serde_json::to_vec(&manifest).unwrap()).unwrap();
    here.ok(&["image", "installer", "-f", &path, "--image", &image, "--delete-karg", "console=ttyAMA0"]);
    let medium = String::from_utf8_lossy(&fs::read(&path).unwrap()).into_owned();
    let line = medium.lines().find(|line| line.starts_with("set arguments=")).unwrap();
    assert!(
        line.starts_with("set arguments='quiet ")
            && line.contains(" rmachine.install.without=console=ttyAMA0 "),
        "{line}"
    );
}

#[test]
fn an_image_for_another_architecture_is_refused() {
    let (here, path) = with_image("host.raw");
    let release = boot_disk::testing::release(&here.store().join("arm"), "2.0.0").unwrap();
    let mut manifest = release.manifest().clone();
    manifest.set_arch(Arch::Arm64);
    fs::write(release.dir().join("manifest.json"), serde_json::to_vec(&manifest).unwrap()).unwrap();
    let refused =
        here.run(&["image", "disk", &path, "--arch", "amd64", "--image", &release.dir().to_string_lossy()]);
    let message = "image 2.0.0 is built for arm64 and cannot run on an amd64 machine";
    assert!(refused.code == 1 && refused.err.contains(message), "{}", refused.err);
    assert!(!fs::exists(&path).unwrap());
}

#[test]
fn one_version_has_an_image_of_each_architecture() {
    let (here, www) = with_image("www");
    assert!(!here.ok(&["image", "ls"]).contains("ARCH"));
    let arm = boot_disk::testing::release_for(Arch::Arm64, &here.store().join("arm"), "1.0.0").unwrap();
    here.ok(&["image", "add", &arm.dir().to_string_lossy()]);
    let list = here.ok(&["image", "ls"]);
    assert!(list.contains(" amd64 ") && list.contains(" arm64 "), "{list}");

    let publish = |arch| here.ok(&["image", "publish", &www, "--image", "1.0.0", "--arch", arch]);
    assert_eq!(publish("arm64"), format!("stable vm-arm64 {}\n", arm.id()));
    assert!(publish("amd64").starts_with("stable vm 1.0.0-"));
    let lists_arm =
        |index: &str| fs::read_to_string(format!("{www}/{index}")).unwrap().contains(&arm.id().digest);
    assert!(lists_arm("arm64/stable.json") && !lists_arm("stable.json"));
}

#[test]
fn an_arm64_machine_that_cannot_be_is_refused_before_it_is_recorded() {
    let (here, amd) = with_image("build");
    let arm = boot_disk::testing::release_for(Arch::Arm64, &here.store().join("arm"), "1.0.0").unwrap();
    let arm = arm.dir().to_string_lossy();
    let cases: [(&[&str], &str); 5] = [
        (&["--arch", "arm64", "--qemu-image", &amd], "built for amd64 and cannot run on an arm64 machine"),
        (&["--arch", "riscv64"], "use amd64 or arm64"),
        (&["--arch", "arm64", "-d", "none", "--url", "tcp://127.0.0.1:1"], "`--arch` has no effect"),
        (&["--qemu-image", &arm, "--qemu-program", "qemu-nope"], "apt install qemu-system-arm"),
        (&["--qemu-image", &arm, "--qemu-program", "/bin/true", "--qemu-boot", "bios"], "has no BIOS"),
    ];
    for (flags, message) in cases {
        let refused = here.run(&[&["create", "m"], flags].concat());
        assert!(refused.code != 0 && refused.err.contains(message), "{flags:?}: {}", refused.err);
        assert!(!here.store().join("machines/m").exists());
    }
}

#[test]
fn a_channel_is_signed_by_either_key_of_the_store() {
    let (here, www) = with_image("www");
    let keys = PublicKey::parse_all(&here.ok(&["image", "keys"])).unwrap();
    let publish = |key: &str, more: &[&str]| {
        let key = here.store().join("release-keys").join(key).display().to_string();
        here.ok(&[&["image", "publish", &www, "--key", &key], more].concat())
    };
    let read = |name: &str| fs::read(format!("{www}/{name}")).unwrap();
    let is_signed_by = |keys| PublicKey::any_signed(keys, &read("stable.json"), &read("stable.json.sig"));

    assert!(
        publish("signing.pem", &["--image", "1.0.0", "--version", "1.1.0", "--disk", "--valid-days", "30"])
            .starts_with("stable vm 1.1.0-")
    );
    assert!(is_signed_by(&keys[..1]) && read("1.1.0/vm/disk.qcow2.gz").starts_with(&[0x1f, 0x8b]));
    assert_eq!(publish("spare.pem", &["--withdraw", "1.1.0"]), "");
    assert!(is_signed_by(&keys[1..]) && !is_signed_by(&keys[..1]));
}
