//! `--node-generic-resource`: the resources other than CPUs and memory that this machine offers to swarm tasks.

/// A resource that this machine offers to swarm tasks, written as `KIND=VALUE`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GenericResource {
    /// A number of interchangeable items.
    Discrete { kind: String, count: i64 },
    /// One item, such as a GPU by its id.
    Named { kind: String, name: String },
}

/// Parses `KIND=VALUE` terms. A kind has either one count or any number of distinct names.
pub(crate) fn parse(terms: &[String]) -> Result<Vec<GenericResource>, String> {
    let parse_term = |term: &String| {
        let invalid = |reason| Err(format!("invalid node-generic-resource {term:?}: {reason}"));
        let (kind, value) = split(term);
        if kind.is_empty() || value.is_empty() || value.contains('=') {
            return invalid("use KIND=COUNT or KIND=NAME");
        }
        let of_kind = || terms.iter().map(|other| split(other)).filter(|(other, _)| *other == kind);
        match value.parse::<i64>() {
            Ok(..0) => invalid("the count is negative"),
            Ok(_) if of_kind().count() > 1 => invalid("give a kind either one count or names"),
            Ok(count) => Ok(GenericResource::Discrete { kind: kind.into(), count }),
            Err(_) if of_kind().filter(|(_, other)| *other == value).count() > 1 => {
                invalid("it is given twice")
            }
            Err(_) => Ok(GenericResource::Named { kind: kind.into(), name: value.into() }),
        }
    };
    terms.iter().map(parse_term).collect()
}

fn split(term: &str) -> (&str, &str) {
    let (kind, value) = term.split_once('=').unwrap_or_default();
    (kind.trim(), value.trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_terms_are_refused_with_their_reason() {
        for (terms, reason) in [
            ("gpu", "use KIND="),
            ("=1", "use KIND="),
            ("a=1,b=2", "use KIND="),
            ("gpu=-1", "negative"),
            ("gpu=a gpu=1", "one count or names"),
            ("gpu=1 gpu=2", "one count or names"),
            ("gpu=a gpu=a", "twice"),
        ] {
            let error = parse(&terms.split(' ').map(String::from).collect::<Vec<_>>()).unwrap_err();
            assert!(error.contains(reason), "{terms}: {error}");
        }
    }
}
