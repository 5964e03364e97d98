//! Stores the metrics history of the machine, its units and its containers in a fixed amount of memory. This module
//! never reads the clock.

use std::collections::BTreeMap;

use metrics_api::{History, HistoryQuery, Kind, Series};

use crate::procfs::Capacity;
use crate::ring::Ring;
use crate::sample::{Key, MACHINE, Sample, Subject};
use crate::usage::{Usage, sum};

pub(crate) const SAMPLE_SECONDS: u64 = 10;
/// The history's resolutions: fifteen minutes of raw samples, and six hours of one-minute means.
const TIERS: [Tier; 2] = [Tier { step: SAMPLE_SECONDS, points: 90 }, Tier { step: 60, points: 360 }];
/// The number of full-length histories that fit into the memory budget of 2.4 MiB. When there are more, the histories
/// of units and containers that have ended are evicted first, and then the remaining histories are shortened.
const WHOLE_HISTORIES: usize = 200;

struct Tier {
    step: u64,
    points: usize,
}

impl Tier {
    fn seconds(&self) -> u64 {
        self.step * self.points as u64
    }
}

#[derive(Default)]
pub(crate) struct Archive {
    entries: BTreeMap<Key, Entry>,
    capacity: Capacity,
    /// The time of the latest sample, in seconds since the recorder's epoch.
    second: u64,
}

#[derive(Default)]
struct Entry {
    latest: Subject,
    /// The time when `latest` was due, in seconds since the recorder's epoch.
    second: u64,
    /// The time when the sample was taken, in seconds since boot.
    at: f64,
    rings: [Ring; 2],
}

impl Archive {
    pub(crate) fn record(&mut self, second: u64, sample: Sample) {
        let mut rates = BTreeMap::new();
        for (key, subject) in sample.subjects {
            let entry = self.entries.entry(key.clone()).or_default();
            let continues = entry.second == self.second && entry.latest.id == subject.id;
            let before = if continues { entry.latest.usage } else { Usage::default() };
            rates.insert(key, subject.usage.since(before, sample.at - entry.at));
            entry.latest = subject;
            entry.second = second;
            entry.at = sample.at;
        }
        self.second = second;
        self.capacity = sample.capacity;
        // A unit's figures include those of its containers.
        let independent = rates.iter().filter(|(key, _)| self.entries[*key].latest.unit.is_empty());
        let requests = sum(independent.map(|(_, usage)| usage.requests));
        rates.entry(MACHINE).or_default().requests = requests;
        self.evict();
        self.append(&rates);
    }

    fn evict(&mut self) {
        let ended = self.entries.iter().filter(|(_, entry)| entry.second < self.second);
        let mut ended: Vec<_> = ended.map(|(key, entry)| (entry.second, key.clone())).collect();
        ended.sort();
        for (second, key) in ended {
            if self.entries.len() > WHOLE_HISTORIES || self.second - second > TIERS[1].seconds() {
                self.entries.remove(&key);
            }
        }
    }

    fn append(&mut self, rates: &BTreeMap<Key, Usage>) {
        let subjects = self.entries.len().max(WHOLE_HISTORIES);
        for (key, entry) in &mut self.entries {
            let Some(usage) = rates.get(key) else { continue };
            for (ring, tier) in entry.rings.iter_mut().zip(&TIERS) {
                let share = (tier.points * WHOLE_HISTORIES / subjects).max(1);
                ring.add(
                    self.second / tier.step,
                    *usage,
                    if key.0 == Kind::Machine { tier.points } else { share },
                );
            }
        }
    }

    /// Returns the history that `query` selects. `epoch` is the Unix time of second 0.
    pub(crate) fn history(&self, query: &HistoryQuery, epoch: u64) -> History {
        let tier = usize::from(query.seconds > TIERS[0].seconds());
        let step = TIERS[tier].step;
        let end = self.second / step + 1;
        let slots = end.saturating_sub(query.seconds.min(TIERS[tier].seconds()).div_ceil(step))..end;
        let selected = self.entries.iter().filter(|((kind, name), entry)| {
            query.kind.is_none_or(|wanted| wanted == *kind)
                && query.name.as_ref().is_none_or(|wanted| [name, &entry.latest.id].contains(&wanted))
                && slots.contains(&(entry.second / step))
        });
        let series = selected.map(|(key, entry)| {
            let [cpu, memory, disk, disk_io, network, connections, requests] =
                std::array::from_fn(|figure| {
                    let points: Vec<_> =
                        slots.clone().map(|slot| entry.rings[tier].get(slot, figure)).collect();
                    if points.iter().any(Option::is_some) { points } else { Vec::new() }
                });
            let (kind, name) = key.clone();
            let id = entry.latest.id.clone();
            let unit = entry.latest.unit.clone();
            let running = entry.second == self.second;
            Series {
                kind,
                name,
                id,
                unit,
                running,
                cpu,
                memory,
                disk,
                disk_io,
                network,
                connections,
                requests,
            }
        });
        let Capacity { cpus, memory: memory_total, disk: disk_total } = self.capacity;
        History {
            start: epoch + slots.start * step,
            step,
            cpus,
            memory_total,
            disk_total,
            series: series.collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records a sample at time `second` in which every subject has used `cpu` seconds of CPU time. The value of
    /// `second` also serves as the memory usage.
    fn record(archive: &mut Archive, second: u64, cpu: f64, units: impl IntoIterator<Item = u64>) {
        let mut sample = Sample { at: second as f64, ..Sample::default() };
        let usage = Usage { cpu: Some(cpu), memory: Some(second as f64), ..Usage::default() };
        sample.subject(Kind::Machine, "").usage = usage;
        units.into_iter().for_each(|unit| sample.subject(Kind::Unit, &unit.to_string()).usage = usage);
        archive.record(second, sample);
    }

    fn history(archive: &Archive, name: &str, seconds: u64) -> History {
        archive.history(&HistoryQuery { kind: None, name: Some(name.into()), seconds }, 1000)
    }

    #[test]
    fn counters_become_rates_and_resets_become_gaps() {
        let mut archive = Archive::default();
        for (second, cpu) in [(0, 100.0), (10, 105.0), (20, 1.0), (40, 21.0)] {
            record(&mut archive, second, cpu, [1]);
        }
        record(&mut archive, 60, 0.0, []);
        let fine = &history(&archive, "1", 900).series[0];
        assert_eq!(fine.cpu, [None, Some(0.5), None, None, Some(1.0), None, None]);
        assert!(!fine.running && fine.requests.is_empty());
        let coarse = &history(&archive, "1", u64::MAX).series[0];
        assert_eq!((&coarse.cpu[..], coarse.memory[0]), (&[Some(0.75), None][..], Some(17.5)));
        let latest = history(&archive, "1", 10);
        assert_eq!((latest.start, latest.step, latest.series.len()), (1060, 10, 0));
        record(&mut archive, 22_000, 0.0, []);
        assert_eq!(archive.entries.len(), 1);
    }

    #[test]
    fn memory_is_bounded_however_many_subjects_come_and_go() {
        let mut archive = Archive::default();
        for (round, subjects) in (0..).zip([150; 14].into_iter().chain([2000; 6])) {
            record(&mut archive, round * 1800, 0.0, round * 10..round * 10 + subjects);
            let bytes: usize = archive.entries.values().flat_map(|it| &it.rings).map(Ring::bytes).sum();
            assert!(bytes < 2500 * 1024, "{bytes} bytes in round {round}");
        }
        let points = |name| history(&archive, name, 21_600).series[0].memory.iter().flatten().count();
        assert_eq!((points(""), points("500")), (12, 2));
    }
}
