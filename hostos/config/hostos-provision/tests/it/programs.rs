//! Compares `useradd` with the recorded results of shadow-utils, and tests what the other programs refuse.

#[path = "../../../../userland/hostos-sed/tests/it/transcript.rs"]
mod transcript;

const fn program(name: &'static str) -> transcript::Program {
    transcript::Program { name, path: env!("CARGO_BIN_EXE_hostos") }
}

#[test]
fn useradd_gives_the_results_of_shadow_utils() {
    program("useradd").replay("tests/it/useradd.txt");
}

#[test]
fn a_refused_mkfs_leaves_the_device_as_it_was() {
    let kept = |size: &str, options: &str| {
        format!("echo data >d; truncate -s {size} d; mkfs.ext4 {options} d || {{ grep -L data d; false; }}")
    };
    program("mkfs.ext4").refuses(&[
        (&kept("1M", ""), "needs 16 MiB"),
        (&kept("20M", "-L a-label-that-is-too-long"), "at most 16 bytes"),
        (&kept("20M", "-U 1234"), "not a valid UUID"),
        (&kept("20M", "-O ^has_journal"), "'-O'"),
        (&kept("20M", "-m5"), "possible values: 0"),
    ]);
}

#[test]
fn mkfs_takes_the_arguments_of_kubelet() {
    use std::os::unix::process::CommandExt as _;
    let disk = tempfile::NamedTempFile::new().unwrap();
    disk.as_file().set_len(20 << 20).unwrap();
    let mut mkfs = std::process::Command::new(env!("CARGO_BIN_EXE_hostos"));
    assert!(mkfs.arg0("mkfs.ext4").args(["-F", "-m0"]).arg(disk.path()).output().unwrap().status.success());
    assert_eq!(block_devices::probe(disk.path()).unwrap().format, "ext4");
}
