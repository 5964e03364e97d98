//! Holds the table equal to Compose's schema, and the manual equal to the table.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::table::SECTIONS;
use super::{Treatment, join, rows};
use crate::fields::{entries, items};

const MANUAL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/compose.md");
/// Everything after this line of the manual is generated.
const MARK: &str = "<!-- Generated: UPDATE_GOLDEN=1 cargo test -p compose-core manual -->\n";

/// Returns each row's whole pattern, such as `services.*.deploy.mode`.
fn all_rows() -> BTreeMap<String, Treatment> {
    let mut all = BTreeMap::new();
    let patterns: BTreeSet<_> = SECTIONS.iter().flat_map(|(patterns, _)| patterns.split(' ')).collect();
    for pattern in patterns {
        for (key, treatment) in rows(pattern) {
            assert!(all.insert(join(pattern, key), treatment).is_none(), "{pattern}.{key} has two rows");
        }
    }
    all
}

/// Collects the patterns of all keys below `node`.
fn collect(schema: &Value, node: &Value, pattern: &str, found: &mut BTreeSet<String>) {
    let referred = node["$ref"].as_str().map(|to| schema.pointer(&to[1..]).expect("the reference is valid"));
    let alternatives = ["oneOf", "anyOf", "allOf"].into_iter().flat_map(|key| items(&node[key]));
    for same in referred.into_iter().chain(alternatives).chain(node.get("items")) {
        collect(schema, same, pattern, found);
    }
    for (key, inner) in entries(&node["properties"]) {
        found.insert(join(pattern, key));
        collect(schema, inner, &join(pattern, key), found);
    }
    for (_, inner) in entries(&node["patternProperties"]).into_iter().filter(|(names, _)| *names != "^x-") {
        collect(schema, inner, &join(pattern, "*"), found);
    }
}

#[test]
#[ignore = "needs Compose, which `cargo xtask setup` installs"]
fn the_rows_are_the_keys_of_the_schema_in_compose() {
    let program = std::fs::read(crate::tests::compose_plugin()).unwrap();
    let id =
        memchr::memmem::find(&program, br#""$id": "compose_spec.json""#).expect("Compose embeds its schema");
    let start = memchr::memrchr(b'{', &program[..id]).unwrap();
    let schema: Value =
        serde_json::Deserializer::from_slice(&program[start..]).into_iter().next().unwrap().unwrap();
    let mut specified = BTreeSet::new();
    collect(&schema, &schema, "", &mut specified);
    let ours: BTreeSet<_> = all_rows().into_keys().collect();
    assert_eq!(Vec::from_iter(&specified - &ours), [""; 0], "these keys have no row");
    assert_eq!(Vec::from_iter(&ours - &specified), [""; 0], "these rows are not in the schema");
}

#[test]
fn only_the_parts_of_untranslated_keys_inherit() {
    let all = all_rows();
    for (pattern, treatment) in &all {
        let is_covered = all.iter().any(|(outer, treatment)| {
            matches!(treatment, Treatment::Meaningless(_) | Treatment::Refused(..))
                && pattern.starts_with(&format!("{outer}."))
        });
        assert_eq!(matches!(treatment, Treatment::Inherited), is_covered, "{pattern}");
    }
}

#[test]
fn the_manual_lists_the_keys_that_are_not_translated() {
    let mut meaningless = BTreeMap::<_, Vec<_>>::new();
    let mut refused = BTreeMap::<_, Vec<_>>::new();
    for (pattern, treatment) in all_rows() {
        let key =
            format!("`{}`", pattern.strip_prefix("services.*.").unwrap_or(&pattern).replace('*', "NAME"));
        let keys = match treatment {
            Treatment::Meaningless(why) => meaningless.entry(why.to_owned()).or_default(),
            Treatment::Refused(why, hint) => refused.entry(format!("{why} | {hint}")).or_default(),
            _ => continue,
        };
        if !keys.contains(&key) {
            keys.push(key);
        }
    }
    let [meaningless, refused] = [meaningless, refused].map(|table| {
        let lines = table.into_iter().map(|(cells, keys)| format!("| {} | {cells} |\n", keys.join(", ")));
        lines.collect::<BTreeSet<_>>().into_iter().collect::<String>()
    });
    let page = std::fs::read_to_string(MANUAL).unwrap();
    let (written, _) = page.split_once(MARK).expect("the page has the mark");
    let expected = format!(
        "{written}{MARK}\n| refused key | why | instead |\n| --- | --- | --- |\n{refused}\n\
         | key without effect | why |\n| --- | --- |\n{meaningless}"
    );
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(MANUAL, expected).unwrap();
    } else {
        assert!(page == expected, "docs/reference/compose.md is out of date: repeat with UPDATE_GOLDEN=1");
    }
}
