//! Random numbers that stay the same for a seed, whatever library is updated: SplitMix64.

use super::Between;

/// The 99th percentile of the standard normal distribution.
const Z_99: f64 = 2.326;

pub(super) struct Random(pub(super) u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    pub(super) fn draw(&mut self, range: &Between) -> u64 {
        range.start() + self.next() % (range.end() - range.start() + 1)
    }

    pub(super) fn pick<T: Copy, const N: usize>(&mut self, among: [T; N]) -> T {
        among[self.next() as usize % N]
    }

    pub(super) fn exponential(&mut self, mean: u64) -> u64 {
        let uniform = self.next().max(1) as f64 / u64::MAX as f64;
        (-uniform.ln() * mean as f64) as u64
    }

    /// Log-normal, with a 99th percentile of `tail` times the median.
    pub(super) fn skewed(&mut self, median: u64, tail: f64) -> u64 {
        // Twelve uniform numbers add up to a nearly normal one with a variance of 1.
        let normal = (0..12)
            .map(|_| self.next() as f64 / u64::MAX as f64)
            .sum::<f64>()
            - 6.0;
        (median as f64 * tail.powf(normal / Z_99)) as u64
    }
}
