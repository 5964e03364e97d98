//! Random ids and names.

/// Generates a random ID of 64 hex digits. The first 12 digits always include a letter, so that the short ID cannot be
/// mistaken for a number.
pub fn id() -> String {
    loop {
        let id = hex::encode(rand::random::<[u8; 32]>());
        if !id[..12].bytes().all(|b| b.is_ascii_digit()) {
            return id;
        }
    }
}

const MOODS: [&str; 48] = [
    "amber", "brave", "brisk", "calm", "candid", "cheery", "civil", "clever", "cosmic", "crisp", "daring",
    "deft", "eager", "early", "easy", "fair", "fleet", "fond", "frank", "gentle", "glad", "golden", "grand",
    "happy", "hardy", "honest", "humble", "jolly", "keen", "kind", "lively", "loyal", "lucid", "mellow",
    "merry", "modest", "neat", "noble", "patient", "plucky", "proud", "quick", "quiet", "ready", "sharp",
    "steady", "sunny", "witty",
];
const PEOPLE: [&str; 48] = [
    "abel", "ampere", "banach", "bell", "bohr", "boole", "brahe", "cantor", "carson", "cerf", "curie",
    "darwin", "diesel", "dijkstra", "euclid", "euler", "faraday", "fermi", "franklin", "galileo", "gauss",
    "goodall", "hamming", "hertz", "hopper", "hypatia", "jemison", "kepler", "knuth", "lamarr", "leavitt",
    "liskov", "lovelace", "maxwell", "meitner", "mendel", "newton", "noether", "pascal", "perlman", "planck",
    "raman", "ride", "shannon", "tesla", "turing", "volta", "wing",
];

/// Generates a name for an unnamed container. Later attempts give longer names.
pub fn name(attempt: u32) -> String {
    let pick = |list: &'static [&str]| list[usize::from(rand::random::<u8>()) % list.len()];
    let name = format!("{}_{}", pick(&MOODS), pick(&PEOPLE));
    if attempt == 0 { name } else { format!("{name}{}", rand::random::<u16>() % 10u16.pow(attempt.min(4))) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use engine_core::names;

    #[test]
    fn ids_and_names_are_valid() {
        assert!(names::is_valid(&name(0)) && names::is_valid(&name(9)));
        assert_eq!(id().len(), 64);
    }
}
