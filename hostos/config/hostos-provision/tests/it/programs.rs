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
    ]);
}
