//! The seeded RNG for images. It is implemented here so that a seed builds the same images in every release.

/// An xorshift generator. Good enough to pick sectors and pages, useless for anything secret.
#[derive(Clone, Debug)]
pub struct Rng(u64);

impl Rng {
    /// Creates a generator whose output depends only on the seed. Any seed is valid.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        // Xorshift never leaves zero, and similar seeds start alike, so mix the bits and discard the first few outputs.
        let mut rng = Self(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1);
        for _ in 0..4 {
            rng.draw();
        }
        rng
    }

    /// The next 64 bits.
    pub fn draw(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0
    }

    /// A number in `0..bound`; 0 when the bound is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        (self.draw() >> 11) % bound.max(1)
    }

    /// An index or length in `0..=most`.
    pub fn up_to(&mut self, most: usize) -> usize {
        let bound = u64::try_from(most).unwrap_or(u64::MAX).saturating_add(1);
        usize::try_from(self.below(bound)).unwrap_or(most)
    }

    /// Returns a random boolean.
    pub fn coin(&mut self) -> bool {
        self.below(2) == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_tells_the_same_story_in_every_release() {
        let mut rng = Rng::new(7);
        let drawn: Vec<u64> = (0..4).map(|_| rng.below(1_000)).collect();
        assert_eq!(drawn, STORY_OF_SEED_7);
        assert_eq!(Rng::new(7).below(1_000), STORY_OF_SEED_7[0]);
    }

    const STORY_OF_SEED_7: [u64; 4] = [683, 220, 279, 247];

    #[test]
    fn numbers_stay_below_their_bound() {
        let mut rng = Rng::new(0);
        assert!((0..1_000).all(|_| rng.below(3) < 3));
        assert!((0..1_000).all(|_| rng.up_to(2) <= 2));
        assert_eq!(rng.below(0), 0);
    }
}
