//! Checks that the image's dependencies are built with the same Cargo features as in a build of all tests. Otherwise
//! they would be compiled twice, along with every crate that depends on them. The dependencies of the pure crates,
//! whose unit tests CI runs first, are checked in the same way.

use std::collections::BTreeSet;

use anyhow::Result;

use crate::cargo;

pub(super) fn check() -> Result<Vec<String>> {
    let tree = |flags: &str| {
        cargo::output(
            cargo::cargo(["tree", "--quiet", "--prefix=none", "--format={p} {f}"]).args(flags.split(' ')),
        )
    };
    let image = tree("--edges=no-dev -p hostbox -p hostos-stage1 -p engine-shim -p rmachine")?;
    let first = tree(&crate::ci::pure_packages().join(" "))?;
    Ok(differences(&(image + &first), &tree("--workspace")?))
}

fn differences(image: &str, tests: &str) -> Vec<String> {
    let [image, tests]: [BTreeSet<&str>; 2] =
        [image, tests].map(|tree| tree.lines().map(|line| line.trim_end_matches(" (*)")).collect());
    let finding = |line| {
        format!("tests turn on more features of `{line}`: avoid that, or add them to hostbox's Cargo.toml")
    };
    image.difference(&tests).map(finding).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_a_further_feature_of_a_shipped_crate_is_reported() {
        let found = super::differences("a v1 std (*)\nb v1 std", "a v1 std\nb v1 mock,std\nc v1 mock");
        assert!(matches!(&found[..], [only] if only.contains("`b v1 std`")), "{found:?}");
    }
}
