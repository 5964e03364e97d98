//! Tests that no template can exhaust a daemon's stack, memory or time. Daemons receive templates in services and
//! configs.

use super::*;

#[test]
fn runaway_templates_are_errors() {
    let thousand = format!(r#"{{{{$l := split "{}" ""}}}}"#, "a".repeat(1000));
    for (template, reason) in [
        (format!("{{{{1{}}}}}", " | not".repeat(100_000)), "nested too deeply"),
        (format!(r#"{{{{$a := "a"}}}}{}"#, "{{$a = print $a $a}}".repeat(64)), "more than 64 MiB"),
        (format!("{thousand}{}{}", "{{range $l}}".repeat(8), "{{end}}".repeat(8)), "more than 64 MiB"),
        (format!(r#"{thousand}{{{{join $l (join $l (join $l (join $l "")))}}}}"#), "more than 64 MiB"),
    ] {
        let filled = Template::parse(&template).and_then(|it| it.fill(&().into(), Missing::NoValue));
        assert!(filled.is_err_and(|error| error.to_string().contains(reason)), "{}", &template[..60]);
    }
}
