//! Detects jumps of the wall clock, and delays their effect on deletions and schedules.
//!
//! A *jump* is a change of the wall clock that the monotonic clock does not share. A node cannot tell a fault from its
//! correction, so the wall clock is *settled* only once it has run for [`SETTLES_AFTER`] without a jump.
//!
//! A clock that is [far ahead](FAR_AHEAD_MS) of the last known time never settles by itself: an operator must confirm it.
//!
//! An unsettled jump is noted in a file, so that a restart does not settle it. Each version of the time is kept as its offset from the monotonic clock.

use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::{Duration, UNIX_EPOCH};

use ankusa_actors::ports::{Clock, Event, Events};
use ankusa_actors::ports::{lock, panics};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

/// Longer than the 15 minutes after which `ntpd` corrects a wrong clock.
const SETTLES_AFTER: Duration = Duration::from_secs(3_600);

/// Smaller changes, such as leap seconds, take effect immediately.
const JUMP_MS: u64 = 2_000;

/// A start this long after the store's last write may be the result of a wrong clock.
const LONG_DOWNTIME_MS: i64 = 86_400_000;

/// A longer distance from the last known time is more likely a wrong clock than a downtime.
const FAR_AHEAD_MS: i64 = 31 * 86_400_000;

/// The interval of the check, so that an idle node logs jumps too.
const CHECK_EVERY: Duration = Duration::from_millis(500);

/// The file in the instance directory. It has three numbers: the wall-clock time of the jump, and the distances from the
/// wall clock to the settled and to the lowest time.
const NOTE: &str = "clock-jump";

/// The file with the last known time, while the clock is far ahead of it.
const KNOWN_NOTE: &str = "clock-ahead";

/// The part of a note that is read.
const MAX_NOTE_BYTES: u64 = 1_024;

/// A wall clock whose jumps are logged, and settle.
pub struct WatchedClock {
    wall: Arc<dyn Clock>,
    events: Arc<dyn Events>,
    /// The monotonic time at the start.
    origin: Instant,
    offsets: Mutex<Offsets>,
    /// The path of [`KNOWN_NOTE`].
    known_note: PathBuf,
}

/// The versions of the time. Each is in Unix milliseconds, less the monotonic time since [`WatchedClock::origin`], so it changes
/// only when the wall clock jumps or drifts.
struct Offsets {
    /// The wall clock at the last reading.
    wall: i64,
    /// The wall clock when it was last settled.
    settled: i64,
    /// The lowest reading since then.
    lowest: i64,
    /// `None` while the clock is settled.
    settles_at: Option<Instant>,
    /// The last known time, while the wall clock is far ahead of it.
    known: Option<i64>,
}

impl Offsets {
    /// Converts an offset to a time, which is not later than the last known one.
    fn time(&self, offset: i64, now_ms: u64) -> u64 {
        let offset = self.known.map_or(offset, |known| known.min(offset));
        now_ms.saturating_add_signed(offset.saturating_sub(self.wall))
    }

    /// Continues a noted jump. A long downtime also delays retention, because the host may have booted with a wrong clock.
    fn at_start(wall: i64, instance: &Path) -> Self {
        let settled_clock =
            Self { wall, settled: wall, lowest: wall, settles_at: None, known: None };

        let note = read_note(&instance.join(NOTE));
        if let [jumped_at_ms, to_settled, to_lowest] = note[..]
            && let Ok(age_ms) = u64::try_from(wall.saturating_sub(jumped_at_ms))
            && let Some(left) = SETTLES_AFTER.checked_sub(Duration::from_millis(age_ms))
        {
            return Self {
                settled: wall.saturating_add(to_settled),
                lowest: wall.saturating_add(to_lowest),
                settles_at: Some(Instant::now() + left),
                ..settled_clock
            };
        }

        let written_ms = last_write_ms(&instance.join("store")).map_or(wall, signed);
        if wall.saturating_sub(written_ms) > LONG_DOWNTIME_MS {
            info!(
                "the store was last written more than a day ago; in case the clock is wrong, that time counts toward retention only after an hour"
            );
            let settles_at = Some(Instant::now() + SETTLES_AFTER);
            return Self { lowest: written_ms, settles_at, ..settled_clock };
        }

        settled_clock
    }

    /// Moves the settled and the lowest time to the wall clock, as far as an unsettled jump allows.
    fn follow_wall(&mut self, now: Instant) {
        if self.settles_at.is_some_and(|at| at <= now) {
            self.settles_at = None;
        }
        if self.settles_at.is_none() {
            self.lowest = self.wall;
            self.settled = self.wall;
            return;
        }

        self.lowest = self.lowest.min(self.wall);
        // The clock is back near its settled time.
        if self.settled.abs_diff(self.wall) <= JUMP_MS {
            self.settled = self.wall;
        }
    }
}

/// The state of a jump, for the file [`NOTE`].
struct JumpNote {
    /// `None` while the clock is settled, and the file must not exist.
    settles_at: Option<Instant>,
    text: String,
}

impl WatchedClock {
    /// Watches `wall` until the clock is dropped. Call it on a runtime, before the store in `instance` is opened.
    pub fn start(wall: Arc<dyn Clock>, events: Arc<dyn Events>, instance: &Path) -> Arc<Self> {
        let origin = Instant::now();
        let offsets = Mutex::new(Offsets::at_start(signed(wall.now_ms()), instance));
        let known_note = instance.join(KNOWN_NOTE);
        let noted_ms = read_note(&known_note).first().and_then(|ms| u64::try_from(*ms).ok());
        let clock = Arc::new(Self { wall, events, origin, offsets, known_note });

        // The clock keeps the first of these times that is far in the past, so the note takes precedence.
        let written_ms = last_write_ms(&instance.join("store"));
        for known_ms in [noted_ms, written_ms].into_iter().flatten() {
            clock.compare_with(known_ms);
        }
        // The clock has been corrected since the note was written, so remove it.
        if noted_ms.is_some() && clock.far_ahead_of_ms().is_none() {
            clock.confirm();
        }

        let watched = Arc::downgrade(&clock);
        let note = instance.join(NOTE);
        tokio::spawn(async move { while panics(Self::watch(&watched, &note)).await {} });
        clock
    }

    /// Reads the clock periodically, and updates `file` whenever a jump happens or settles.
    async fn watch(clock: &Weak<Self>, file: &Path) {
        let mut noted = None;
        while let Some(JumpNote { settles_at, text }) = clock.upgrade().map(|clock| clock.note()) {
            if noted != settles_at {
                noted = settles_at;
                let file = file.to_owned();
                // Without the file, the jump only settles at the next start.
                let _ = spawn_blocking(move || match settles_at {
                    Some(_) => fs::write(file, text),
                    None => fs::remove_file(file),
                })
                .await;
            }
            sleep(CHECK_EVERY).await;
        }
    }

    fn note(&self) -> JumpNote {
        let (now_ms, offsets) = self.read();
        let to_settled = offsets.settled.saturating_sub(offsets.wall);
        let to_lowest = offsets.lowest.saturating_sub(offsets.wall);

        let left = offsets.settles_at.map_or(SETTLES_AFTER, |at| at - Instant::now());
        let since_jump = SETTLES_AFTER.saturating_sub(left);
        let jumped_at_ms = u128::from(now_ms).saturating_sub(since_jump.as_millis());

        let text = format!("{jumped_at_ms} {to_settled} {to_lowest}\n");
        JumpNote { settles_at: offsets.settles_at, text }
    }

    /// Keeps the offset `known` if the wall clock is far ahead of it. The note is written immediately: the store's next
    /// write destroys the evidence.
    fn set_known(&self, offsets: &mut Offsets, known: i64, now_ms: u64) {
        let is_far_ahead = offsets.wall.saturating_sub(known) > FAR_AHEAD_MS;
        let known = if is_far_ahead { Some(known) } else { None };
        if offsets.known == known {
            return;
        }
        offsets.known = known;

        // Without the file, the next start only waits for an hour.
        let _ = match known {
            Some(known) => {
                let known_ms = offsets.time(known, now_ms);
                warn!(
                    known_ms,
                    "the system clock is far ahead of the store; nothing expires by that difference until it is confirmed"
                );
                fs::write(&self.known_note, format!("{known_ms}\n"))
            }
            None => fs::remove_file(&self.known_note),
        };
    }

    /// Returns the wall-clock time, and the offsets that include it.
    fn read(&self) -> (u64, MutexGuard<'_, Offsets>) {
        let mut offsets = lock(&self.offsets);
        let (now, now_ms) = self.read_both_clocks();

        // The offset of the wall clock changes by the size of a jump.
        let passed_ms = i64::try_from((now - self.origin).as_millis()).unwrap_or(i64::MAX);
        let wall = signed(now_ms).saturating_sub(passed_ms);
        let by_ms = wall.saturating_sub(offsets.wall);
        offsets.wall = wall;

        if by_ms.unsigned_abs() > JUMP_MS {
            warn!(
                by_ms,
                "the system clock jumped; retention follows it once it has been stable for an hour"
            );
            self.events.emit(&Event::ClockJumped);
            offsets.settles_at = Some(now + SETTLES_AFTER);

            // The last known time is the one before this jump, unless the clock was already far ahead.
            let already_known = offsets.known;
            let known = already_known.unwrap_or(wall.saturating_sub(by_ms));
            self.set_known(&mut offsets, known, now_ms);
            if let Some(known) = already_known {
                // The correction has yet to settle, and the wrong time never has.
                offsets.settled = known;
            }
        }

        offsets.follow_wall(now);
        (now_ms, offsets)
    }

    /// Returns the monotonic and the wall-clock time of one moment.
    fn read_both_clocks(&self) -> (Instant, u64) {
        loop {
            let now = Instant::now();
            let now_ms = self.wall.now_ms();
            // A pause of the process between the readings would look like a jump.
            if now.elapsed().as_millis() < u128::from(JUMP_MS / 4) {
                return (now, now_ms);
            }
        }
    }
}

impl Clock for WatchedClock {
    fn now_ms(&self) -> u64 {
        self.wall.now_ms()
    }

    fn settled_ms(&self) -> u64 {
        let (now_ms, offsets) = self.read();
        offsets.time(offsets.settled, now_ms)
    }

    fn retention_ms(&self) -> u64 {
        let (now_ms, offsets) = self.read();
        offsets.time(offsets.lowest, now_ms)
    }

    fn compare_with(&self, recorded_ms: u64) {
        let (now_ms, mut offsets) = self.read();
        let recorded = offsets.wall.saturating_add(signed(recorded_ms) - signed(now_ms));
        let known = offsets.known.unwrap_or(recorded);
        self.set_known(&mut offsets, known, now_ms);
    }

    fn far_ahead_of_ms(&self) -> Option<u64> {
        let (now_ms, offsets) = self.read();
        offsets.known.map(|known| offsets.time(known, now_ms))
    }

    fn confirm(&self) {
        let (_, mut offsets) = self.read();
        if offsets.known.take().is_some() {
            // The watcher then removes the note of the jump.
            offsets.settles_at = None;
        }
        // A note that stays asks for the confirmation again after a restart.
        let _ = fs::remove_file(&self.known_note);
    }
}

fn read_note(file: &Path) -> Vec<i64> {
    let note = fs::File::open(file).and_then(|file| io::read_to_string(file.take(MAX_NOTE_BYTES)));
    note.unwrap_or_default().split_whitespace().map_while(|word| word.parse().ok()).collect()
}

fn signed(ms: u64) -> i64 {
    i64::try_from(ms).unwrap_or(i64::MAX)
}

/// The newest modification time of the files in `store`, in Unix milliseconds.
fn last_write_ms(store: &Path) -> Option<u64> {
    let files = fs::read_dir(store).ok()?.flatten();
    let newest = files.filter_map(|file| file.metadata().ok()?.modified().ok()).max()?;
    u64::try_from(newest.duration_since(UNIX_EPOCH).ok()?.as_millis()).ok()
}

#[cfg(test)]
mod tests {
    use ankusa_actors::ports::sim::{JournalEvents, SimClock};

    use super::*;

    const START_MS: u64 = 1_700_000_000_000;
    const DAY_MS: i64 = 86_400_000;

    fn watched(instance: &Path) -> (Arc<SimClock>, Arc<JournalEvents>, Arc<WatchedClock>) {
        let (wall, events) = (Arc::new(SimClock::at(START_MS)), Arc::new(JournalEvents::default()));
        let clock = WatchedClock::start(Arc::clone(&wall) as _, Arc::clone(&events) as _, instance);
        (wall, events, clock)
    }

    /// The days from the start to the wall-clock, settled and retention times.
    fn days(clock: &WatchedClock) -> [i64; 3] {
        [clock.now_ms(), clock.settled_ms(), clock.retention_ms()]
            .map(|ms| (signed(ms) - signed(START_MS)).div_euclid(DAY_MS))
    }

    #[tokio::test(start_paused = true)]
    async fn a_jump_that_is_corrected_is_counted_and_leaves_no_trace() {
        let instance = tempfile::tempdir().unwrap();
        let (wall, events, clock) = watched(instance.path());
        for by_ms in [30 * DAY_MS, -30 * DAY_MS, 1_000] {
            wall.step_ms(by_ms);
            sleep(Duration::from_secs(2)).await;
        }
        assert_eq!(events.lines(), ["ClockJumped", "ClockJumped"]);
        assert_eq!(clock.settled_ms(), START_MS + 7_000);
        assert_eq!(days(&clock), [0, 0, 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_jump_settles_an_hour_after_the_last_one_even_across_a_restart() {
        let instance = tempfile::tempdir().unwrap();
        let (wall, events, clock) = watched(instance.path());
        wall.step_ms(-5 * DAY_MS);
        assert_eq!(days(&clock), [-5, 0, -5]);
        sleep(SETTLES_AFTER / 2).await;
        wall.step_ms(8 * DAY_MS);
        sleep(SETTLES_AFTER / 2).await;
        drop(clock);
        let clock = WatchedClock::start(wall, events, instance.path());
        sleep(SETTLES_AFTER / 2 - CHECK_EVERY).await;
        assert_eq!(days(&clock), [3, 0, -5]);
        sleep(3 * CHECK_EVERY).await;
        assert_eq!(days(&clock), [3, 3, 3]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_clock_that_is_far_ahead_expires_nothing_until_it_is_confirmed_or_corrected() {
        let instance = tempfile::tempdir().unwrap();
        let (.., clock) = watched(instance.path());
        clock.compare_with(START_MS.saturating_add_signed(-30 * DAY_MS));
        assert_eq!(days(&clock), [0, 0, 0]);
        clock.compare_with(START_MS.saturating_add_signed(-365 * DAY_MS));
        drop(clock);
        let (wall, events, clock) = watched(instance.path());
        sleep(2 * SETTLES_AFTER).await;
        assert_eq!(days(&clock), [0, -365, -365]);
        clock.confirm();
        assert_eq!(days(&clock), [0, 0, 0]);
        for (by_ms, expected) in [(365 * DAY_MS, [365, 0, 0]), (-365 * DAY_MS, [0, 0, 0])] {
            wall.step_ms(by_ms);
            assert_eq!(days(&clock), expected);
            sleep(2 * SETTLES_AFTER).await;
            let restarted = WatchedClock::start(
                Arc::clone(&wall) as _,
                Arc::clone(&events) as _,
                instance.path(),
            );
            assert_eq!([days(&clock), days(&restarted)], [expected; 2]);
            assert_eq!(restarted.far_ahead_of_ms().is_some(), by_ms > 0);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_downtime_counts_toward_retention_after_an_hour() {
        let instance = tempfile::tempdir().unwrap();
        fs::create_dir(instance.path().join("store")).unwrap();
        let log = fs::File::create(instance.path().join("store/000004.log")).unwrap();
        for (down_ms, expected) in [(DAY_MS / 2, [0, 0, 0]), (9 * DAY_MS, [0, 0, -9])] {
            let written_ms = START_MS.saturating_add_signed(-down_ms);
            log.set_modified(UNIX_EPOCH + Duration::from_millis(written_ms)).unwrap();
            let (_, _, clock) = watched(instance.path());
            assert_eq!(days(&clock), expected);
            sleep(CHECK_EVERY).await;
            assert_eq!(instance.path().join(NOTE).exists(), expected != [0; 3]);
            sleep(SETTLES_AFTER).await;
            assert_eq!(days(&clock), [0, 0, 0]);
        }
    }
}
