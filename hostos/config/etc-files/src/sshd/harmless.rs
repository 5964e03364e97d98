//! Decides which invalid lines can be skipped. Skipping must never grant more access than intended, so a line is never
//! skipped if it may be an access rule, even a misspelt one.

use super::keywords::{self, Value};

/// Supported keywords that can be skipped without granting any access or rights.
const NOT_RESTRICTING: &str = "AcceptEnv Banner ClientAliveCountMax ClientAliveInterval LoginGraceTime MaxStartups \
                               PerSourceMaxStartups SetEnv StrictModes TrustedUserCAKeys";

/// Words that select, or seem to select, the clients to which other lines apply.
const STRUCTURE: [&str; 6] = ["Match", "Include", "Host", "User", "Group", "Address"];

/// Prefixes by which an unknown word is recognised as a keyword of the ssh client or of another OpenSSH build. A
/// leading capital letter alone is not enough, since the word may be a user name that continues a list from the
/// previous line.
const KEYWORD_PREFIXES: &str = "Connect Control Forward Hash Identity Send Server Show Strict Use Visual";

/// Parts of words that suggest an access rule.
const STEMS: &str = "access allow auth block chroot deny disable force forwarding groups include limit listen login match \
                     only permit refuse require restrict revoke root users";

/// Whether an invalid line that begins with this word can be skipped.
pub(super) fn is_harmless(word: &str) -> bool {
    let lower = word.to_lowercase();
    let known = keywords::all().map(|(name, value)| {
        (name, matches!(value, Value::Fixed(_)) || NOT_RESTRICTING.split(' ').any(|it| it == name))
    });
    let similar = known.chain(STRUCTURE.map(|name| (name, false))).filter_map(|(name, harmless)| {
        let max_edits = (name.len() / 4).min(3);
        let is_near = name.len().abs_diff(lower.len()) <= max_edits;
        let edits = is_near.then(|| distance(lower.as_bytes(), name.to_lowercase().as_bytes()))?;
        (edits <= max_edits).then_some((edits, harmless))
    });
    if let Some((_, harmless)) = similar.min() {
        return harmless;
    }
    // A word that does not look like a keyword is not harmless: it may continue a list of users or addresses from the
    // previous line.
    let mut rests = KEYWORD_PREFIXES.split(' ').filter_map(|prefix| word.strip_prefix(prefix));
    let looks_like_keyword = rests.any(|rest| rest.starts_with(|c: char| c.is_ascii_uppercase()))
        && word.chars().all(|c| c.is_ascii_alphanumeric());
    looks_like_keyword
        && keywords::find(word).is_none()
        && !STEMS.split_whitespace().any(|stem| lower.contains(stem))
}

/// Returns the edit distance: the number of letters that must be added, removed, replaced or swapped with a neighbour.
fn distance(a: &[u8], b: &[u8]) -> usize {
    let mut rows: Vec<Vec<usize>> = vec![(0..=b.len()).collect()];
    for (i, x) in a.iter().enumerate() {
        let mut row = vec![i + 1];
        for (j, y) in b.iter().enumerate() {
            let mut edits = (rows[i][j] + usize::from(x != y)).min(rows[i][j + 1] + 1).min(row[j] + 1);
            if i > 0 && j > 0 && (*x, *y) == (b[j - 1], a[i - 1]) {
                edits = edits.min(rows[i - 1][j - 1] + 1);
            }
            row.push(edits);
        }
        rows.push(row);
    }
    rows[a.len()][b.len()]
}
