//! A ring buffer of the latest data points of one machine, unit or container at one resolution. Samples in the same
//! time slot are averaged.

use std::collections::VecDeque;

use crate::usage::{FIGURES, Usage};

/// The metric values of one time slot. A missing value is NaN, because an `Option` would take twice the space.
type Point = [f32; FIGURES];
/// The number of points by which the buffer grows. Doubling would waste up to half of the memory.
const GROWTH: usize = 30;

#[derive(Default)]
pub(crate) struct Ring {
    /// The points, newest first.
    points: VecDeque<Point>,
    newest_slot: u64,
    /// The number of samples that have been averaged into each metric of the newest point.
    samples: [f32; FIGURES],
}

impl Ring {
    /// Adds a sample, and keeps at most `length` points, which must not be 0.
    pub(crate) fn add(&mut self, slot: u64, usage: Usage, length: usize) {
        let elapsed = if self.points.is_empty() { 1 } else { slot.saturating_sub(self.newest_slot) };
        let new = elapsed.min(length as u64) as usize;
        self.points.truncate(length - new);
        self.points.shrink_to(length);
        let capacity = (self.points.len() + new).next_multiple_of(GROWTH).min(length);
        self.points.reserve_exact(capacity - self.points.len());
        for _ in 0..new {
            self.points.push_front([f32::NAN; FIGURES]);
            self.newest_slot = slot;
            self.samples = [0.0; FIGURES];
        }
        for ((mean, samples), value) in self.points[0].iter_mut().zip(&mut self.samples).zip(usage.figures())
        {
            let Some(value) = value.map(|value| value as f32) else { continue };
            *samples += 1.0;
            *mean = if mean.is_nan() { value } else { *mean + (value - *mean) / *samples };
        }
    }

    pub(crate) fn get(&self, slot: u64, figure: usize) -> Option<f32> {
        let point = self.points.get(self.newest_slot.checked_sub(slot)? as usize)?;
        Some(point[figure]).filter(|value| value.is_finite())
    }

    #[cfg(test)]
    pub(crate) fn bytes(&self) -> usize {
        self.points.capacity() * size_of::<Point>()
    }
}
