//! Random scripts from the grammar in `grammar.txt`, beside bash. `SHELL_SEEDS` says how many, and `SHELL_SEED` is the first.

use std::collections::BTreeMap;

use crate::shell::assert_same_as_bash;

/// Deeper than this, a rule takes its first alternative, which must lead to an end.
const MAX_DEPTH: usize = 7;

struct Generator {
    rules: BTreeMap<&'static str, Vec<&'static str>>,
    state: u64,
}

impl Generator {
    /// A paragraph of the grammar is a name, and then one alternative a line.
    fn new(seed: u64) -> Self {
        let rules = include_str!("grammar.txt").split("\n\n").filter_map(|rule| rule.split_once('\n'));
        Self { rules: rules.map(|(name, lines)| (name, lines.lines().collect())).collect(), state: seed }
    }

    /// `‹name›` in an alternative stands for that rule, and `¶` for a line break.
    fn generate(&mut self, name: &str, depth: usize) -> String {
        // A generator of our own, so that no new release of a crate changes what a seed means.
        self.state = self.state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        let alternatives = &self.rules[name];
        let chosen = if depth > MAX_DEPTH { 0 } else { (self.state >> 33) as usize % alternatives.len() };
        let pieces = alternatives[chosen].split(['‹', '›']).enumerate();
        pieces
            .map(
                |(index, piece)| {
                    if index % 2 == 0 { piece.replace('¶', "\n") } else { self.generate(piece, depth + 1) }
                },
            )
            .collect()
    }
}

#[test]
fn generated_scripts_mean_what_they_mean_in_bash() {
    let setting =
        |name, usual| std::env::var(name).map_or(usual, |text| text.parse::<u64>().expect("a number"));
    let first = setting("SHELL_SEED", 1);
    let seeds = first..first + setting("SHELL_SEEDS", 150);
    assert_same_as_bash(
        seeds.map(|seed| format!("# SHELL_SEED={seed}\n{}", Generator::new(seed).generate("script", 0))),
    );
}
