//! Suggests corrections for misspelt words.

/// Returns the candidate with the smallest edit distance, if that distance is small for the word's length.
///
/// ```
/// assert_eq!(text_input::nearest("log-levle", ["log-driver", "log-level"].into_iter()), Some("log-level"));
/// assert_eq!(text_input::nearest("colour", ["log-driver", "log-level"].into_iter()), None);
/// ```
#[must_use]
pub fn nearest<'a>(word: &str, candidates: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let max_errors = (word.chars().count() / 4).clamp(1, 3);
    let word = word.to_ascii_lowercase();
    let errors = candidates.map(|known| (typing_errors(&word, &known.to_ascii_lowercase()), known));
    errors
        .filter(|(errors, _)| *errors <= max_errors)
        .min_by_key(|(errors, _)| *errors)
        .map(|(_, known)| known)
}

/// Returns the edit distance between two words, counting insertions, deletions, replacements and swaps of neighbours.
fn typing_errors(one: &str, other: &str) -> usize {
    let one: Vec<char> = one.chars().collect();
    let other: Vec<char> = other.chars().collect();
    let mut rows = vec![(0..=other.len()).collect::<Vec<usize>>()];
    for i in 1..=one.len() {
        let mut row = vec![i];
        for j in 1..=other.len() {
            let differs = usize::from(one[i - 1] != other[j - 1]);
            let mut least = (rows[i - 1][j] + 1).min(row[j - 1] + 1).min(rows[i - 1][j - 1] + differs);
            if i > 1 && j > 1 && one[i - 1] == other[j - 2] && one[i - 2] == other[j - 1] {
                least = least.min(rows[i - 2][j - 2] + 1);
            }
            row.push(least);
        }
        rows.push(row);
    }
    rows[one.len()][other.len()]
}
