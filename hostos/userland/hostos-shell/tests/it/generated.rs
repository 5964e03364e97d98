//! Compares our shell with bash on random scripts from `grammar.txt`. `SHELL_SEEDS` sets the number of scripts, and
//! `SHELL_SEED` the first seed.

use std::collections::BTreeMap;

use crate::shell::assert_same_as_bash;

/// The depth beyond which a rule always takes its first alternative, which must terminate.
const MAX_DEPTH: usize = 7;

struct Generator {
    rules: BTreeMap<&'static str, Vec<&'static str>>,
    state: u64,
}

impl Generator {
    /// Loads the grammar. Each paragraph is a rule's name followed by one alternative per line.
    fn new(seed: u64) -> Self {
        let rules = include_str!("grammar.txt").split("\n\n").filter_map(|rule| rule.split_once('\n'));
        Self { rules: rules.map(|(name, lines)| (name, lines.lines().collect())).collect(), state: seed }
    }

    /// Generates text for a rule. In an alternative, `‹name›` refers to another rule, and `¶` is a line break.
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
