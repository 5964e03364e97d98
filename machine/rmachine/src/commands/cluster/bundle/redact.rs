//! Removes text that matches a known pattern of secrets. In JSON, the quotation marks around strings are always
//! preserved.

use std::sync::LazyLock;

use regex::Regex;

/// The patterns of secrets. The text that the first group matches stays, and the rest of the match is replaced.
const PATTERNS: [&str; 8] = [
    r#"()-----BEGIN [A-Z ]*PRIVATE KEY-----[^"]*?(?:-----END [A-Z ]*-----|\z)"#,
    // A truncated key has no END line, so match to the end of the enclosing string.
    r#"()-----BEGIN [A-Z ]*PRIVATE KEY-----(?:[^"\\]|\\[^"])*"#,
    r"(SWMTKN-|SWMKEY-|RMUSER-|AGE-SECRET-KEY-)[A-Za-z0-9+/_-]+",
    r#"(://)[^\s/"\\]*@"#,
    r#"(://[^\s?"\\]*\?)[^\s"\\]+"#,
    r"(?i)((?:bearer|basic) )[a-z0-9+/._=-]{8,}",
    // A kernel command line may contain a config, or a URL that is itself a secret.
    r#"(?im)^([^"\n]*command line(?::| parameters) ).*"#,
    r#"(?i)((?:password|passwd|secret|token|credential|[_-]key)[a-z_-]*(?:=|\\?": ?\\?"))[^\s"\\]+"#,
];
/// The pattern of a quoted secret, such as `password="two words"`. It matches both in a log and inside a JSON string,
/// where the quotes are escaped.
const QUOTED: &str =
    r#"(?i)((?:password|passwd|secret|token|credential|[_-]key)[a-z_-]*=\\?")[^"\\\n,][^"\\\n]*"#;

static RULES: LazyLock<Vec<Regex>> = LazyLock::new(|| {
    PATTERNS
        .into_iter()
        .chain([QUOTED])
        .map(|pattern| Regex::new(pattern).expect("a test compiles them"))
        .collect()
});

pub(super) fn redact(text: &str) -> String {
    RULES.iter().fold(text.to_owned(), |text, rule| rule.replace_all(&text, "${1}[redacted]").into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_go_and_json_stays_valid() {
        for text in [
            "-----BEGIN EC PRIVATE KEY-----\nJan 1 a kv[1]: sesame\n-----END EC PRIVATE KEY-----",
            "-----BEGIN EC PRIVATE KEY-----\nsesame",
            "error=\"-----BEGIN EC PRIVATE KEY-----\nsesame\" and more",
            "join with SWMTKN-1-abc-sesame",
            "login RMUSER-1-a_sesame",
            "HTTP Proxy: http://me:a@sesame@proxy.test:3128",
            "GET https://s3.test/x?X-Amz-Signature=sesame failed",
            "Authorization: Bearer abc.sesame",
            "DB_PASSWORD=sesame",
            r#"token="open sesame""#,
            r#"{"secretAccessKey":"sesame"}"#,
        ] {
            assert!(!redact(text).contains("sesame"), "{text}");
            let in_json: String =
                serde_json::from_str(&redact(&serde_json::json!(text).to_string())).unwrap();
            assert!(!in_json.contains("sesame"), "{in_json}");
        }
        assert_eq!(redact("[0.0] Command line: url=sesame\nnext"), "[0.0] Command line: [redacted]\nnext");
        let harmless = "could not read the secret: https://10.0.0.1:2379/v3 gave no token";
        assert_eq!(redact(harmless), harmless);
    }
}
