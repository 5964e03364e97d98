//! A minimal replacement for the histogram crate that openraft depends on. It counts values in buckets whose width
//! grows with the value.
//!
//! On first use, the upstream crate builds tables for sixteen widths, although openraft needs only one. The tables take
//! 26 MB in every member, which is two thirds of an idle kvd's memory. openraft records these histograms even if
//! nothing reads them, so the only way to avoid the cost is to replace the crate (`[patch.crates-io]` in the
//! workspace).
//!
//! This crate implements only what openraft calls. Remove it once upstream builds its tables on demand.

use std::fmt;
use std::marker::PhantomData;

/// The number of bits that select a bucket within a power of two. With two bits, the range between two consecutive
/// powers of two is divided into four equal buckets.
const SPLIT: u32 = 2;

/// Counts recorded values in buckets by size. `T` is the type of the data that the upstream crate attaches to a slot,
/// and is unused here.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Histogram<T = ()> {
    /// The count of each bucket. Empty buckets at the end are omitted.
    buckets: Vec<u64>,
    samples: u64,
    attached: PhantomData<T>,
}

/// The percentiles of the recorded values. Each is given as the lower bound of the bucket that contains it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PercentileStats {
    /// How many values were recorded.
    pub samples: u64,
    /// The 0.1th percentile.
    pub p0_1: u64,
    /// The 1st percentile.
    pub p1: u64,
    /// The 5th percentile.
    pub p5: u64,
    /// The 10th percentile.
    pub p10: u64,
    /// The median.
    pub p50: u64,
    /// The 90th percentile.
    pub p90: u64,
    /// The 99th percentile.
    pub p99: u64,
    /// The 99.9th percentile.
    pub p99_9: u64,
}

impl<T> Histogram<T> {
    /// Creates an empty histogram.
    #[must_use]
    pub const fn new() -> Self {
        Self { buckets: Vec::new(), samples: 0, attached: PhantomData }
    }

    /// Records one value.
    pub fn record(&mut self, value: u64) {
        self.record_n(value, 1);
    }

    /// Records one value `count` times.
    pub fn record_n(&mut self, value: u64, count: u64) {
        let bucket = bucket_of(value);
        if self.buckets.len() <= bucket {
            self.buckets.resize(bucket + 1, 0);
        }
        self.buckets[bucket] = self.buckets[bucket].saturating_add(count);
        self.samples = self.samples.saturating_add(count);
    }

    /// Returns the percentiles of all recorded values. They are all zero if the histogram is empty.
    #[must_use]
    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats {
            samples: self.samples,
            p0_1: self.value_at(1),
            p1: self.value_at(10),
            p5: self.value_at(50),
            p10: self.value_at(100),
            p50: self.value_at(500),
            p90: self.value_at(900),
            p99: self.value_at(990),
            p99_9: self.value_at(999),
        }
    }

    /// Returns the lower bound of the bucket that contains the quantile `permille / 1000`.
    fn value_at(&self, permille: u128) -> u64 {
        let wanted = (u128::from(self.samples) * permille).div_ceil(1000);
        let mut seen = 0;
        for (bucket, count) in self.buckets.iter().enumerate() {
            seen += u128::from(*count);
            if *count > 0 && seen >= wanted {
                return lowest_of(bucket);
            }
        }
        0
    }
}

/// A set of named histograms, which openraft passes to callers that want to display them.
#[derive(Clone, Debug, Default)]
pub struct AsciiChart {
    series: Vec<(String, Histogram)>,
}

impl AsciiChart {
    /// Creates a chart without any histograms.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a named histogram to the chart.
    #[must_use]
    pub fn add(mut self, name: impl Into<String>, histogram: Histogram) -> Self {
        self.series.push((name.into(), histogram));
        self
    }
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { samples, p50, p90, p99, p99_9, .. } = self;
        write!(f, "[n={samples} p50={p50} p90={p90} p99={p99} p99.9={p99_9}]")
    }
}

impl fmt::Display for AsciiChart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, histogram) in &self.series {
            writeln!(f, "{name}: {}", histogram.percentile_stats())?;
        }
        Ok(())
    }
}

fn bucket_of(value: u64) -> usize {
    let bits = u64::BITS - value.leading_zeros();
    if bits <= SPLIT {
        return usize::try_from(value).expect("a value of two bits fits");
    }
    let shift = bits - 1 - SPLIT;
    // The top bit selects a group of buckets, one group per power of two. The next `SPLIT` bits select the bucket
    // within the group.
    let within = (value >> shift) - (1 << SPLIT);
    let index = u64::from(shift + 1) * (1 << SPLIT) + within;
    usize::try_from(index).expect("there are fewer than 256 buckets")
}

fn lowest_of(bucket: usize) -> u64 {
    let bucket = bucket as u64;
    let group = bucket >> SPLIT;
    let within = bucket & ((1 << SPLIT) - 1);
    if group == 0 { within } else { ((1 << SPLIT) + within) << (group - 1) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_lies_in_its_bucket_and_buckets_follow_each_other() {
        for value in (0..10_000).chain([u64::MAX, u64::MAX / 2, 1 << 40]) {
            let bucket = bucket_of(value);
            assert!(lowest_of(bucket) <= value, "{value}");
            assert!(bucket == bucket_of(u64::MAX) || lowest_of(bucket + 1) > value, "{value}");
            assert_eq!(bucket_of(lowest_of(bucket)), bucket, "{value}");
        }
        assert_eq!(bucket_of(u64::MAX), 251);
    }

    #[test]
    fn percentiles_are_right_to_a_quarter() {
        let mut histogram: Histogram = Histogram::new();
        assert_eq!(histogram.percentile_stats(), PercentileStats::default());
        for value in 1..=1000 {
            histogram.record(value);
        }
        histogram.record_n(5, 0);
        let stats = histogram.percentile_stats();
        assert_eq!((stats.samples, stats.p0_1), (1000, 1));
        for (seen, exact) in [(stats.p50, 500), (stats.p90, 900), (stats.p99, 990)] {
            assert!(seen <= exact && exact - seen <= exact / 4, "{seen} for {exact}");
        }
    }
}
