//! Finds the few packages whose documentation has examples, so that rustdoc need not read all the others.

use std::collections::BTreeSet;

use anyhow::Result;

use crate::workspace::Workspace;
use crate::{docs, tidy};

/// Returns cargo's flags that select the packages with examples. As in `pure_packages`, they also select two programs,
/// so that dependencies get the same features as in a build of the whole workspace.
pub(super) fn packages() -> Result<BTreeSet<String>> {
    let workspace = Workspace::read()?;
    let mut names = vec!["hostbox", docs::MANUAL_PAGES];
    for (path, text) in tidy::files()? {
        if path.ends_with(".rs") && has_example(&text) {
            let path = std::path::Path::new(&path);
            let owner =
                workspace.ours.iter().find(|package| path.starts_with(package.directory().join("src")));
            names.extend(owner.map(|package| package.name.as_str()));
        }
    }
    Ok(names.into_iter().map(|name| format!("--package={name}")).collect())
}

fn has_example(source: &str) -> bool {
    let comments = source
        .lines()
        .map(str::trim_start)
        .filter_map(|line| line.strip_prefix("///").or(line.strip_prefix("//!")));
    let fences = comments.filter_map(|comment| comment.trim().strip_prefix("```"));
    // Every second fence closes a block.
    fences.step_by(2).any(|language| !["text", "json"].contains(&language))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_block_of_rust_is_an_example() {
        let diagram = "//! ```text\n//! a -> b\n//! ```\n";
        assert!(!has_example(diagram));
        assert!(has_example(&format!("{diagram}    /// ```\n    /// f();\n    /// ```")));
        assert!(has_example("/// ```no_run\n/// ```"));
    }
}
