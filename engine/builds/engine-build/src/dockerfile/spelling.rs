//! Suggestions for misspelt words, worded as BuildKit words them.

const INSTRUCTIONS: &str = "ADD ARG CMD COPY ENTRYPOINT ENV EXPOSE FROM HEALTHCHECK LABEL MAINTAINER ONBUILD RUN \
    SHELL STOPSIGNAL USER VOLUME WORKDIR";
const FLAGS: &str = "checksum chmod chown exclude from interval keep-git-dir link mount network parents platform \
    retries security start-interval start-period timeout unpack";

/// Returns ` (did you mean X?)` if a word in `known` is similar to `word`, and otherwise an empty string.
pub(crate) fn suggestion(word: &str, known: &str) -> String {
    let known = known.split([' ', ',']).filter(|it| !it.is_empty());
    match known.map(|it| (strsim::levenshtein(word, it), it)).min() {
        Some((1 | 2, closest)) => format!(" (did you mean {closest}?)"),
        _ => String::new(),
    }
}

/// Adds a "did you mean" suggestion to a parser error. The parser's messages are copied from the classic builder, and
/// contain no suggestions.
pub(crate) fn with_suggestion(reason: String) -> String {
    match reason.split_once(": ") {
        Some(("unknown instruction", word)) => format!("{reason}{}", suggestion(word, INSTRUCTIONS)),
        Some(("Unknown flag", word)) => format!("unknown flag: --{word}{}", suggestion(word, FLAGS)),
        _ => reason,
    }
}
