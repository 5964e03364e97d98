//! Compares `awk` with the recorded results of gawk 5.2.

#[path = "../../../hostos-sed/tests/it/transcript.rs"]
mod transcript;

const AWK: transcript::Program = transcript::Program { name: "awk", path: env!("CARGO_BIN_EXE_hostos-awk") };

#[test]
fn programs_give_the_results_of_gawk() {
    AWK.replay("tests/it/cases.txt");
}

#[test]
fn what_is_not_supported_is_refused_by_name() {
    AWK.refuses(&[
        ("awk -i inplace 1", "option `-i` is not supported"),
        ("awk 'BEGIN { a[1][2] = 3 }'", "arrays of arrays are not supported"),
        ("awk 'BEGIN { print 1 |& \"cat\" }'", "coprocesses"),
        ("awk '@include \"x\"'", "includes"),
        ("awk 'BEGIN { for (k in SYMTAB) print k }'", "`SYMTAB` is not supported"),
        ("awk 'BEGIN { printf \"%a\", 1 }'", "`%a`"),
        ("awk 'BEGIN { a[1]; asort(a, b, \"mine\") }'", "sorting by `mine`"),
        ("awk 'BEGIN {\n print 1 +\n}'", "line 2: syntax error: expected a value, found the end of the line"),
    ]);
}

#[test]
fn limits_are_errors_and_not_crashes() {
    AWK.refuses(&[
        ("awk 'function f() { f() } BEGIN { f() }'", "nested too deeply"),
        ("yes '(' | head -n 100000 | tr -d '\\n' | awk -f -", "nested more than"),
        ("yes '1+' | head -n 100000 | tr -d '\\n' | awk -f -", "nested more than"),
        ("awk 'BEGIN { $(2^40) = 1 }'", "cannot have"),
        ("awk 'BEGIN { printf \"%*d\", 2^40, 1 }'", "a width above"),
        ("awk 'BEGIN { print 1 > \"/dev/full\" }'", "No space left"),
    ]);
}
