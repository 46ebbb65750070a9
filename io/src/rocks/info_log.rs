//! RocksDB's info log. Every line goes to the size-limited file `LOG` in the database directory. Warnings and errors also
//! go to the node's log, where an operator searches for a write stall, a failed flush or corruption.
//!
//! By default RocksDB writes only the file. On a full disk the file loses lines, but the node's log does not.

use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use rocksdb::{InfoLogger, LogLevel};
use tracing::{error, warn};

use ankusa_actors::ports::lock;

const FILE: &str = "LOG";
/// The previous file, rotated at open or at the size limit.
const PREVIOUS_FILE: &str = "LOG.old";

/// Size limit of each of the two files, in bytes.
const FILE_MAX_BYTES: u64 = 16 << 20;

/// Lines are buffered up to this long, and up to `BUFFER_BYTES`. A warning or error flushes the buffer immediately.
const BUFFER_FOR: Duration = Duration::from_secs(1);
const BUFFER_BYTES: usize = 64 << 10;

/// Maximum lines forwarded to the node's log per window. A stalled database repeats its warning every second.
const WARNINGS_MAX: u32 = 20;
const WARNINGS_WINDOW: Duration = Duration::from_secs(60);

/// Creates the logger for a database in `store`. The directory must exist.
pub(super) fn logger(store: &Path) -> InfoLogger {
    let info_log = Mutex::new(InfoLog::start(store, FILE_MAX_BYTES));
    // Called from C: nothing in it may panic.
    InfoLogger::new_callback_logger(LogLevel::Info, move |level, line| {
        lock(&info_log).log(level, line);
    })
}

struct InfoLog {
    store: PathBuf,
    max_bytes: u64,
    /// `None` if the file could not be created, in which case lines are not written.
    file: Option<BufWriter<File>>,
    bytes: u64,
    flushed_at: Instant,
    warnings: WarningLimit,
}

impl InfoLog {
    fn start(store: &Path, max_bytes: u64) -> Self {
        Self {
            store: store.to_owned(),
            max_bytes,
            file: rotate(store),
            bytes: 0,
            flushed_at: Instant::now(),
            warnings: WarningLimit::default(),
        }
    }

    fn log(&mut self, level: LogLevel, line: &str) {
        let line = line.trim_end();
        if is_warning(level) {
            self.forward_to_node_log(level, line);
        }
        self.write(level, line);
    }

    fn forward_to_node_log(&mut self, level: LogLevel, line: &str) {
        let Some(suppressed) = self.warnings.admit(Instant::now()) else { return };
        if suppressed > 0 {
            warn!(lines = suppressed, "some RocksDB log messages were omitted; see its LOG file");
        }
        match level {
            LogLevel::Error | LogLevel::Fatal => error!("rocksdb: {line}"),
            LogLevel::Debug | LogLevel::Info | LogLevel::Warn | LogLevel::Header => {
                warn!("rocksdb: {line}");
            }
        }
    }

    fn write(&mut self, level: LogLevel, line: &str) {
        if self.bytes >= self.max_bytes {
            self.file = rotate(&self.store);
            self.bytes = 0;
        }
        let Some(file) = &mut self.file else { return };

        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let entry = format!("{}.{:06} {level:?} {line}\n", now.as_secs(), now.subsec_micros());
        // Losing a line is acceptable.
        let _ = file.write_all(entry.as_bytes());
        self.bytes += u64::try_from(entry.len()).unwrap_or(u64::MAX);

        if is_warning(level) || self.flushed_at.elapsed() >= BUFFER_FOR {
            let _ = file.flush();
            self.flushed_at = Instant::now();
        }
    }
}

/// Whether `level` is a warning or worse.
const fn is_warning(level: LogLevel) -> bool {
    match level {
        LogLevel::Debug | LogLevel::Info | LogLevel::Header => false,
        LogLevel::Warn | LogLevel::Error | LogLevel::Fatal => true,
    }
}

/// Renames the current file, if any, and creates a new one.
fn rotate(store: &Path) -> Option<BufWriter<File>> {
    let path = store.join(FILE);
    let _ = fs::rename(&path, store.join(PREVIOUS_FILE));
    File::create(&path).ok().map(|file| BufWriter::with_capacity(BUFFER_BYTES, file))
}

/// Rate limiter state: the lines forwarded in this window, and those suppressed since the last forwarded line.
#[derive(Debug, Default)]
struct WarningLimit {
    window: Option<Instant>,
    count: u32,
    suppressed: u64,
}

impl WarningLimit {
    /// Returns `None` to suppress a line, or otherwise the number of lines suppressed before it.
    fn admit(&mut self, now: Instant) -> Option<u64> {
        if self.window.is_none_or(|began| now.duration_since(began) >= WARNINGS_WINDOW) {
            self.window = Some(now);
            self.count = 0;
        }
        if self.count >= WARNINGS_MAX {
            self.suppressed += 1;
            return None;
        }
        self.count += 1;
        Some(std::mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tracing_subscriber::fmt;
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    fn text(store: &Path, name: &str) -> String {
        fs::read_to_string(store.join(name)).unwrap()
    }

    #[derive(Clone, Default)]
    struct Captured(Arc<Mutex<Vec<u8>>>);

    impl Write for Captured {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.lock().unwrap().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    /// Captures the node's log output during `work`, without timestamps.
    fn captured(work: impl FnOnce()) -> Vec<String> {
        let captured = Captured::default();
        let writer = captured.clone();
        let layer =
            fmt::layer().with_writer(move || writer.clone()).with_ansi(false).without_time();
        tracing::subscriber::with_default(tracing_subscriber::registry().with(layer), work);
        let bytes = captured.0.lock().unwrap().clone();
        let lines = String::from_utf8(bytes).unwrap();
        lines.lines().map(|line| line.trim().replace("ankusa_io::rocks::info_log: ", "")).collect()
    }

    #[test]
    fn warnings_go_to_the_node_log_and_every_line_to_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let logged = captured(|| {
            let mut lines = InfoLog::start(dir.path(), 1 << 20);
            lines.log(LogLevel::Info, "[default] Level summary");
            lines.log(LogLevel::Warn, "[hooks] Stalling writes because of 20 level-0 files\n");
            lines.log(LogLevel::Error, "Background IO error IO error: No space left on device");
        });
        let expected = [
            "WARN rocksdb: [hooks] Stalling writes because of 20 level-0 files",
            "ERROR rocksdb: Background IO error IO error: No space left on device",
        ];
        assert_eq!(logged, expected);
        let file = text(dir.path(), FILE);
        let words: Vec<_> = file.lines().map(|line| line.split_once(' ').unwrap().1).collect();
        assert_eq!(
            words,
            [
                "Info [default] Level summary",
                "Warn [hooks] Stalling writes because of 20 level-0 files",
                "Error Background IO error IO error: No space left on device",
            ]
        );
    }

    #[test]
    fn the_files_are_two_and_bounded() {
        let dir = tempfile::tempdir().unwrap();
        let mut lines = InfoLog::start(dir.path(), 1_000);
        for ix in 0..500 {
            lines.log(LogLevel::Info, &format!("line {ix}"));
        }
        drop(lines);
        let sizes = fs::read_dir(dir.path()).unwrap().map(|file| file.unwrap().metadata().unwrap());
        let sizes: Vec<_> = sizes.map(|file| file.len()).collect();
        assert!(sizes.len() == 2 && sizes.iter().all(|bytes| *bytes < 1_100), "{sizes:?}");
        assert!(text(dir.path(), FILE).ends_with("line 499\n"));
        drop(InfoLog::start(dir.path(), 1_000));
        assert!(text(dir.path(), PREVIOUS_FILE).ends_with("line 499\n"), "of the open before");
    }

    #[test]
    fn repeated_warnings_are_rate_limited_and_counted() {
        let (mut warnings, began) = (WarningLimit::default(), Instant::now());
        let admitted: Vec<_> = (0..25).map(|_| warnings.admit(began)).collect();
        assert_eq!(admitted, [vec![Some(0); 20], vec![None; 5]].concat());
        assert_eq!(warnings.admit(began + Duration::from_secs(59)), None);
        assert_eq!(warnings.admit(began + Duration::from_secs(60)), Some(6));
        assert_eq!(warnings.admit(began + Duration::from_secs(60)), Some(0));
    }
}
