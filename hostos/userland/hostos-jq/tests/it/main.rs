//! Compares `jq` with the recorded results of jq 1.6.

#[path = "../../../hostos-sed/tests/it/transcript.rs"]
mod transcript;

const JQ: transcript::Program = transcript::Program { name: "jq", path: env!("CARGO_BIN_EXE_hostos-jq") };

#[test]
fn filters_give_the_results_of_jq() {
    JQ.replay("tests/it/cases.txt");
}

#[test]
fn what_is_not_supported_is_refused_by_name() {
    JQ.refuses(&[
        ("jq --stream .", "--stream"),
        ("jq -n 'import \"a\" as a; 1'", "modules are not supported"),
        ("jq -n 'sin'", "sin/0 is not defined"),
        ("jq -n '.[1e9] = 1'", "out of bounds"),
        ("yes [ | jq .", "levels of nesting"),
        // jq 1.6 rounds it.
        ("echo 12345678901234567891 | jq 'error(tostring)'", "12345678901234567891"),
    ]);
}
