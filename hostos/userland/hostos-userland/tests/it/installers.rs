//! Compares the programs that install scripts call with the recorded results of the reference programs.

#[path = "../../../hostos-sed/tests/it/transcript.rs"]
mod transcript;

const OURS: transcript::Program =
    transcript::Program { name: "x", path: env!("CARGO_BIN_EXE_hostos-userland") };

#[test]
fn commands_give_the_results_of_the_originals() {
    OURS.replay("tests/it/installers.txt");
}

#[test]
fn tar_gives_the_results_of_gnu_tar() {
    OURS.replay("tests/it/tar.txt");
}

#[test]
fn grep_gives_the_results_of_gnu_grep() {
    OURS.replay("tests/it/grep.txt");
}

#[test]
fn small_programs_give_the_results_of_the_originals() {
    OURS.replay("tests/it/small.txt");
}

#[test]
fn xargs_find_kill_and_timeout_give_the_results_of_the_originals() {
    OURS.replay("tests/it/commands.txt");
}

#[test]
fn mv_to_another_filesystem_gives_the_results_of_gnu_mv() {
    OURS.replay("tests/it/mv.txt");
}

#[test]
fn tar_writes_nothing_outside_its_directory() {
    let tar = "x tar -xf t -C in || { [ -e f ] && echo written; false; }";
    OURS.refuses(&[
        (
            &format!("mkdir in; touch f; ln -s .. up; tar -cf t --xform s,^f,up/f, up f; rm f; {tar}"),
            "leads out",
        ),
        (
            &format!("mkdir in; touch g; tar -cf t g; {}", tar.replace("-xf", "--xform s,g,../f, -xf")),
            "leads out",
        ),
        (&format!("mkdir in; touch a; ln a b; tar -Pcf t --xform s,a,../a,R a b; {tar}"), "leads out"),
    ]);
}

#[test]
fn what_is_not_supported_is_refused_by_name() {
    OURS.refuses(&[
        ("echo >a; x xz a || { ls a.xz; false; }", "xz can only be decompressed"),
        ("x tar -cJf a . || { ls; false; }", "xz can only be decompressed"),
        (r"echo a | x grep -P '[\H]'", r"`\H` is not supported"),
        ("echo a | x grep -P 'a(*SKIP)b'", "`(*SKIP)` is not supported"),
        (r#"TAR_OPTIONS="--exclude='a b'" x tar c ."#, "TAR_OPTIONS"),
        ("echo | GZIP=-9 x gzip >f; false", "GZIP is not supported"),
        ("x find -mtime 0 -daystart -mtime 0", "put it before both"),
        ("x shasum -a 224", "SHA224 is not supported"),
        ("touch a; sha224sum a | x shasum -c", "SHA224 is not supported"),
        ("touch a; x tar -cf t a --exclude=b", "--exclude has no effect"),
        ("x openssl req -new", "`req` is not supported"),
        ("x openssl enc -aes256", "unknown option -aes256"),
        ("echo 'define f(x) { return f(x) }; f(1)' | x bc", "too deep"),
        ("echo '9^9^9' | x bc", "million digits"),
        ("echo 1/0 | x bc", "Divide by zero"),
        ("truncate -s 1M s; tar -S --posix -cf t s; x tar -xf t", "not supported"),
        ("x shutdown tomorrow", "not a valid time"),
    ]);
}

#[test]
fn unzip_writes_nothing_outside_its_directory() {
    let unzip = "x unzip -qod in z.zip || { [ -e f ] && echo written; false; }";
    OURS.refuses(&[
        (&format!("mkdir in; touch f; (cd in; zip -qm ../z.zip ../f); {unzip}"), "leads out"),
        (
            &format!("mkdir in; touch f; ln -s .. in/up; (cd in; zip -qmy ../z.zip up/f); {unzip}"),
            "leads out",
        ),
    ]);
}

#[test]
fn tar_unpacks_through_the_links_of_a_read_only_root() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let script = "mkdir opt root; echo new >opt/f; tar cf t opt
        mount -t tmpfs t root; mkdir root/var; ln -s var root/opt; mount -t tmpfs t root/var
        mount -o remount,bind,ro root; $0 tar xof t -C root; cat root/var/f";
    let output = std::process::Command::new("unshare")
        .args(["-rm", "sh", "-ec", script, OURS.path])
        .current_dir(&dir)
        .output()
        .expect("it runs");
    assert_eq!(output.stdout, b"new\n", "{output:?}");
}
