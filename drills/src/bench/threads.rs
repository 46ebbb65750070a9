//! The time that the threads of a process run, and the time that they wait for a core, from the kernel's `schedstat`.

use std::collections::BTreeMap;
use std::fs::{self, DirEntry};

/// Nanoseconds on a core and in a run queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Times {
    ran: u64,
    waited: u64,
}

/// A thread's id, name and times since its start.
type Reading = (u32, String, Times);

/// The times of a process's threads since [`Threads::start`]. A thread that exits counts up to its last sample.
#[derive(Default)]
pub(super) struct Threads {
    pid: u32,
    /// The last sample, by thread id.
    last: BTreeMap<u32, Times>,
    /// By thread name, then by thread id.
    totals: BTreeMap<String, BTreeMap<u32, Times>>,
}

impl Threads {
    pub(super) fn start(pid: u32) -> Self {
        let mut threads = Self { pid, ..Self::default() };
        threads.sample();
        threads.totals.clear();
        threads
    }

    /// Adds the times since the previous sample.
    pub(super) fn sample(&mut self) {
        let tasks =
            fs::read_dir(format!("/proc/{}/task", self.pid)).into_iter().flatten().flatten();
        self.add(tasks.filter_map(|task| read(&task)).collect());
    }

    fn add(&mut self, readings: Vec<Reading>) {
        let last = std::mem::take(&mut self.last);
        for (id, name, now) in readings {
            let before = last.get(&id).copied().unwrap_or_default();
            let total = self.totals.entry(name).or_default().entry(id).or_default();
            total.ran += now.ran.saturating_sub(before.ran);
            total.waited += now.waited.saturating_sub(before.waited);
            self.last.insert(id, now);
        }
    }

    /// Returns one line per thread name. A runtime's workers and its blocking pool share a name, so a line also has the
    /// longest total wait of a single thread.
    pub(super) fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (name, threads) in &self.totals {
            let ran: u64 = threads.values().map(|times| times.ran).sum();
            let waited: u64 = threads.values().map(|times| times.waited).sum();
            let longest = threads.values().map(|times| times.waited).max().unwrap_or_default();
            let [ran, waited, longest] = [ran, waited, longest].map(|nanos| nanos as f64 / 1e9);
            lines.push(format!(
                "  {name} ({}): ran {ran:.2} s, waited for a core {waited:.2} s, one thread at most {longest:.2} s",
                threads.len()
            ));
        }
        lines
    }
}

/// Returns `None` if the thread has exited, or the kernel has no scheduler statistics.
fn read(task: &DirEntry) -> Option<Reading> {
    let id = task.file_name().to_str()?.parse::<u32>().ok()?;
    let file = |name: &str| fs::read_to_string(task.path().join(name)).ok();
    Some((id, file("comm")?.trim_end().to_owned(), parse(&file("schedstat")?)?))
}

fn parse(schedstat: &str) -> Option<Times> {
    let mut fields = schedstat.split_whitespace().map(|field| field.parse::<u64>().ok());
    Some(Times { ran: fields.next()??, waited: fields.next()?? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schedstat_starts_with_the_run_time_and_the_wait() {
        assert_eq!(parse("70 15 3\n"), Some(Times { ran: 70, waited: 15 }));
        assert_eq!(parse("70\n"), None);
    }

    #[test]
    fn times_are_summed_by_name_and_include_threads_that_exited() {
        let reading = |id: u32, name: &str, ran: u64, waited: u64| {
            let times = Times { ran: ran * 1_000_000_000, waited: waited * 1_000_000_000 };
            (id, name.to_owned(), times)
        };
        let mut threads = Threads::default();
        threads.add(vec![reading(1, "a", 1, 1), reading(2, "a", 2, 3)]);
        threads.add(vec![reading(1, "a", 5, 4), reading(3, "b", 1, 0)]);
        assert_eq!(
            threads.lines(),
            [
                "  a (2): ran 7.00 s, waited for a core 7.00 s, one thread at most 4.00 s",
                "  b (1): ran 1.00 s, waited for a core 0.00 s, one thread at most 0.00 s",
            ]
        );
    }
}
