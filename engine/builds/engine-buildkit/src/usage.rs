//! Filters build cache records and chooses which to remove, for `buildx du` and `builder prune`. This module does no
//! I/O.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use engine_build::solve::{CacheRecord as Record, Space};
use regex::Regex;

use crate::messages::control::{PruneRequest, UsageRecord};

impl From<&Record> for UsageRecord {
    fn from(record: &Record) -> UsageRecord {
        UsageRecord {
            id: record.id.clone(),
            mutable: record.mutable,
            in_use: record.in_use,
            size: record.size as i64,
            created: Some(record.created.into()),
            last_used: Some(record.last_used.into()),
            usage_count: record.usage_count as i64,
            description: record.description.clone(),
            kind: record.kind.to_owned(),
            shared: record.shared,
        }
    }
}

/// Selects the records to prune. The default selects everything that is neither in use nor part of an image.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct PruneOptions {
    pub filter: RecordFilter,
    /// Whether to also remove records that are shared with images.
    pub all: bool,
    /// The time for which a record is kept after its last use.
    pub keep_duration: Duration,
    /// The size limit at which pruning stops.
    pub space: Space,
}

impl TryFrom<PruneRequest> for PruneOptions {
    type Error = String;

    fn try_from(request: PruneRequest) -> Result<PruneOptions, String> {
        let positive = |number: i64| u64::try_from(number).unwrap_or(0);
        Ok(PruneOptions {
            filter: RecordFilter::parse(&request.filters)?,
            all: request.all,
            keep_duration: Duration::from_nanos(positive(request.keep_nanoseconds)),
            space: Space::new(
                positive(request.reserved_space),
                positive(request.max_used_space),
                positive(request.min_free_space),
            ),
        })
    }
}

impl PruneOptions {
    /// The IDs to remove, taking the least recently used first.
    pub(crate) fn choose(&self, records: Vec<Record>, free_space: u64, now: SystemTime) -> BTreeSet<String> {
        let mut excess = self.space.excess(records.iter().map(Record::own_size).sum(), free_space);
        let mut chosen = BTreeSet::new();
        for record in Record::in_order_of_removal(records) {
            if excess == Some(0) {
                break;
            }
            let is_old = record.unused_for(now) >= self.keep_duration;
            if is_old && (self.all || !record.shared) && self.filter.matches(&record) {
                excess = excess.map(|excess| excess.saturating_sub(record.own_size()));
                chosen.insert(record.id);
            }
        }
        chosen
    }
}

/// Selects records. The default selects all.
#[derive(Debug, Default)]
pub struct RecordFilter {
    /// A record matches if it meets all conditions of any one alternative.
    alternatives: Vec<Vec<Condition>>,
}

#[derive(Debug)]
struct Condition {
    field: fn(&Record) -> String,
    pattern: Regex,
    negated: bool,
}

impl RecordFilter {
    /// Parses a filter. Each text is one alternative, made of comma-separated conditions such as `type==regular`,
    /// `id!=x`, `description~=RUN` or `shared`.
    pub fn parse(texts: &[String]) -> Result<RecordFilter, String> {
        let alternative = |text: &String| {
            text.split(',').filter(|part| !part.is_empty()).map(condition).collect::<Result<Vec<_>, _>>()
        };
        Ok(RecordFilter { alternatives: texts.iter().map(alternative).collect::<Result<_, _>>()? })
    }

    pub(crate) fn matches(&self, record: &Record) -> bool {
        let holds = |condition: &Condition| {
            condition.pattern.is_match(&(condition.field)(record)) != condition.negated
        };
        self.alternatives.is_empty()
            || self.alternatives.iter().any(|conditions| conditions.iter().all(holds))
    }
}

fn condition(text: &str) -> Result<Condition, String> {
    let (name, rest) = text.split_at(text.find(['=', '!', '~']).unwrap_or(text.len()));
    let field: fn(&Record) -> String = match name {
        "id" => |record| record.id.clone(),
        "type" => |record| record.kind.to_owned(),
        "description" => |record| record.description.clone(),
        "inuse" => |record| record.in_use.to_string(),
        "mutable" => |record| record.mutable.to_string(),
        "immutable" => |record| (!record.mutable).to_string(),
        "shared" => |record| record.shared.to_string(),
        "private" => |record| (!record.shared).to_string(),
        // `docker system prune --filter label=…` passes its filter on, and no record has a label.
        "label" => |_| String::new(),
        _ => {
            return Err(format!(
                "invalid filter {name:?}: use until, id, type, description, inuse, mutable, immutable, shared or private"
            ));
        }
    };
    let (operator, value) = rest.split_at_checked(2).unwrap_or((rest, ""));
    let value = value.trim_matches('"');
    let pattern = match operator {
        "" | "==" if value.is_empty() => "^true$".to_owned(),
        "==" | "!=" => format!("^{}$", regex::escape(value)),
        "~=" => value.to_owned(),
        _ => return Err(format!("invalid filter {text:?}: write NAME==VALUE, NAME!=VALUE or NAME~=PATTERN")),
    };
    let pattern = Regex::new(&pattern).map_err(|error| format!("invalid filter {text:?}: {error}"))?;
    Ok(Condition { field, pattern, negated: operator == "!=" })
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    /// Returns the records that `options` prunes. Each record has 100 bytes, and the disk has 1,000 bytes free. Record
    /// `a` was used five hours ago and `e` one hour ago.
    fn chosen(options: PruneOptions) -> String {
        let now = SystemTime::UNIX_EPOCH + 100 * HOUR;
        let record = |(id, hours): (&str, u32)| {
            let kind = if id == "d" { "exec.cachemount" } else { "regular" };
            let mut record = Record::new(id.into(), kind, format!("RUN make {id}"), now - hours * HOUR);
            record.in_use = id == "b";
            record.shared = id == "c";
            record.size = 100;
            record
        };
        let records = [("e", 1), ("a", 5), ("b", 4), ("c", 3), ("d", 2)].map(record);
        options.choose(records.into(), 1000, now).into_iter().collect()
    }

    #[test]
    fn the_least_recently_used_go_first() {
        let default = PruneOptions::default;
        assert_eq!(chosen(default()), "ade");
        assert_eq!(chosen(PruneOptions { all: true, ..default() }), "acde");
        assert_eq!(chosen(PruneOptions { keep_duration: 2 * HOUR, ..default() }), "ad");
        for (space, expected) in [
            (Space::new(300, 0, 0), "a"),
            (Space::new(0, 250, 0), "ad"),
            (Space::new(0, 0, 1050), "a"),
            (Space::new(0, 0, 900), ""),
            (Space::new(200, 0, 5000), "ad"),
        ] {
            assert_eq!(chosen(PruneOptions { space, ..default() }), expected, "{space:?}");
        }
    }

    #[test]
    fn filters_select_records() {
        let parse = |texts: &[&str]| {
            RecordFilter::parse(&texts.iter().map(|text| text.to_string()).collect::<Vec<_>>())
        };
        for (texts, expected) in [
            (&[""][..], "acde"),
            (&["type==exec.cachemount"], "d"),
            (&["type!=exec.cachemount,private"], "ae"),
            (&["shared==true", "description~=make [ab]"], "ac"),
            (&["label==a=b"], ""),
        ] {
            assert_eq!(
                chosen(PruneOptions { all: true, filter: parse(texts).unwrap(), ..PruneOptions::default() }),
                expected
            );
        }
        for text in ["colour==red", "id=x", "id~=("] {
            assert!(parse(&[text]).unwrap_err().starts_with("invalid filter"), "{text}");
        }
    }
}
