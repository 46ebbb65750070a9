//! Helpers for end-to-end tests: the real binary on a real disk and real sockets, a byte-level client, and mock workers.

pub mod bucket;
pub mod collector;
pub mod http;
pub mod http2;
pub mod load;
pub mod log;
pub mod node;
pub mod store;
pub mod tls;
pub mod worker;

use std::future::Future;
use std::io::Write;
use std::time::Duration;

use tokio::time::{Instant, sleep};

pub use http::{Answer, Client, Gone, request};
pub use node::{TestNode, Told};

/// The timeout of every wait. It is long enough for a busy machine, so only a hang reaches it.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// An `http.idle_timeout_ms` that a test waits out. Every valid client must also send its request within this time, whereas
/// the header and body timeouts cannot expire for a request that is sent in one write.
pub const SHORT_IDLE_MS: u64 = 3_000;

/// The polling interval of [`until`].
const LOOK_AGAIN: Duration = Duration::from_millis(10);

/// Polls `look` until it returns a value. Panics after [`PATIENCE`].
pub async fn until<T>(what: &str, look: impl AsyncFnMut() -> Option<T>) -> T {
    until_within(PATIENCE, what, look).await
}

/// Like [`until`], with another timeout.
pub async fn until_within<T>(
    timeout: Duration,
    what: &str,
    mut look: impl AsyncFnMut() -> Option<T>,
) -> T {
    let since = Instant::now();
    loop {
        if let Some(seen) = look().await {
            return seen;
        }
        assert!(since.elapsed() < timeout, "waited in vain until {what}");
        sleep(LOOK_AGAIN).await;
    }
}

/// Awaits `work`. Panics after [`PATIENCE`].
pub async fn in_time<T>(what: &str, work: impl Future<Output = T>) -> T {
    let done = tokio::time::timeout(PATIENCE, work).await;
    done.unwrap_or_else(|_| panic!("this took too long: {what}"))
}

/// Reports that this machine cannot run the calling test. CI fails unless `.ci/allowed-skips` lists `id`.
pub fn report_skip(id: &str, reason: &str) {
    // libtest would capture `eprintln!`. The first newline ends the line that libtest may have begun.
    let line = format!("\nSKIPPED {id}: {reason}\n");
    std::io::stderr().write_all(line.as_bytes()).unwrap();
}

/// Returns whether the tests run as root, and reports a skip otherwise.
pub fn require_root() -> bool {
    let is_root = rustix::process::geteuid().is_root();
    if !is_root {
        report_skip("root", "only root can change the owner of a file");
    }
    is_root
}

/// A seeded random number generator (splitmix64).
pub struct Chance(u64);

impl Chance {
    pub fn of(seed: u64) -> Self {
        Self(seed)
    }

    pub fn draw(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    pub fn below(&mut self, end: u64) -> u64 {
        self.draw() % end
    }

    pub fn bytes(&mut self, count: usize) -> Vec<u8> {
        (0..count).map(|_| self.draw().to_le_bytes()[0]).collect()
    }

    /// Shuffles in place (Fisher-Yates).
    pub fn shuffle<T>(&mut self, items: &mut [T]) {
        for at in (1..items.len()).rev() {
            let other = self.below(at as u64 + 1);
            items.swap(at, usize::try_from(other).unwrap());
        }
    }
}
