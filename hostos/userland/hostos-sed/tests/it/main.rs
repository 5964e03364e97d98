//! Compares `sed` with the recorded results of GNU sed 4.9.

mod transcript;

const SED: transcript::Program = transcript::Program { name: "sed", path: env!("CARGO_BIN_EXE_hostos-sed") };

#[test]
fn scripts_give_the_results_of_gnu_sed() {
    SED.replay("tests/it/cases.txt");
}

#[test]
fn an_error_says_what_is_wrong_and_where() {
    SED.refuses(&[
        ("sed --debug p", "--debug is not supported"),
        ("sed -nk p", "option `-nk` is unknown"),
        ("sed --s p", "option `--s` is ambiguous"),
        ("sed -e p -e 's/a/b/k'", "-e expression #2, char 7: unknown option to `s'"),
        (r"printf 'p\n\n/a\\(/d\n' > s; sed -f s", r"file s line 3: in `a\(': unmatched `(`"),
        ("echo a > f; sed 'w /dev/full' f", "couldn't write /dev/full: No space left"),
    ]);
}
