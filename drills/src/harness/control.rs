//! Calibration of the recorder and its faults: a known-correct control program runs under them before the node does.
//!
//! The program appends a record, fsyncs it, and only then acknowledges it. After an error it distrusts its earlier writes
//! and rewrites the whole file. If a fault injector shows it losing a record, the injector is wrong, and any drill that
//! uses the injector is invalid.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use ankusa_drills_replay::{Disk, NameRule, Op, Policy, Rng, decode};

use crate::harness::drill::{CannotInject, OrCannot};
use crate::harness::recorded::fault::Fault;
use crate::harness::recorded::recorder::Recorder;
use crate::harness::scratch::Scratch;

/// The hidden subcommand that runs the control program.
pub const COMMAND: &str = "control";

/// The number of records that the program appends.
pub const RECORDS: usize = 40;

/// The record size, chosen not to divide a page or a sector.
const RECORD_BYTES: usize = 700;

/// Attempts of a failing step, [`PAUSE`] apart. Together they outlast any calibration fault.
const ATTEMPTS: u32 = 500;
const PAUSE: Duration = Duration::from_millis(2);

/// The duration of a sticky fault.
const HOLD: Duration = Duration::from_millis(40);

/// Timeout for the program to write its records.
const WRITTEN_WITHIN: Duration = Duration::from_secs(20);

/// Written to the mark file after each record is synced.
const ACKNOWLEDGEMENT: &[u8] = b"one more";

/// Runs the control program: appends to `path`, acknowledges in `mark`, and reads the records back.
///
/// # Errors
/// A step keeps failing, or the data read back differs.
pub fn run(path: &Path, mark: &Path) -> io::Result<()> {
    let mut mark = File::create(mark)?;
    let mut options = File::options();
    options.create(true).truncate(true).read(true).write(true);
    let file = again(|| options.open(path))?;
    for number in 0..RECORDS {
        let mut from = number;
        again(|| {
            let appended = append(&file, from, number);
            if appended.is_err() {
                from = 0;
            }
            appended
        })?;
        mark.write_all(ACKNOWLEDGEMENT)?;
    }
    let mut contents = vec![0; RECORDS * RECORD_BYTES];
    again(|| file.read_exact_at(&mut contents, 0))?;
    if contents == records(RECORDS) { Ok(()) } else { Err(io::Error::other("read back changed")) }
}

/// Writes the records from `from` to `last`, and syncs.
fn append(file: &File, from: usize, last: usize) -> io::Result<()> {
    let bytes = records(last + 1);
    let begin = from * RECORD_BYTES;
    let offset = u64::try_from(begin).map_err(io::Error::other)?;
    file.write_all_at(bytes.get(begin..).unwrap_or_default(), offset)?;
    file.sync_data()
}

/// Returns the first `count` records, each filled with a different byte.
fn records(count: usize) -> Vec<u8> {
    let bytes = (0..count).map(|number| u8::try_from(number + 1).unwrap_or(u8::MAX));
    bytes.flat_map(|byte| [byte; RECORD_BYTES]).collect()
}

fn again<T>(mut step: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let mut tried = 1;
    loop {
        match step() {
            Err(_) if tried < ATTEMPTS => sleep(PAUSE),
            result => return result,
        }
        tried += 1;
    }
}

/// The running control program, for a fault injector that interrupts it.
pub struct Running(Child);

/// Starts the program. It runs until its records are written or it is killed.
///
/// # Errors
/// The program cannot be started.
pub fn start(file: &Path, mark: &Path) -> Result<Running, CannotInject> {
    // Clear the acknowledgements of an earlier trial.
    File::create(mark).or_cannot("prepare the control program")?;
    let this = std::env::current_exe().or_cannot("find this program")?;
    let mut command = Command::new(this);
    command.arg(COMMAND).arg(file).arg(mark).stderr(Stdio::null());
    Ok(Running(command.spawn().or_cannot("run the control program")?))
}

impl Running {
    /// Waits until the program has acknowledged `records` records.
    ///
    /// # Errors
    /// The wait exceeds [`WRITTEN_WITHIN`].
    pub fn wait_for(&self, records: usize, mark: &Path) -> Result<(), CannotInject> {
        let began = Instant::now();
        while acknowledged(mark)? < records {
            if began.elapsed() > WRITTEN_WITHIN {
                return Err(CannotInject("run the control program: it does not go on".to_owned()));
            }
            sleep(Duration::from_micros(100));
        }
        Ok(())
    }

    /// Kills the program if it is still running, and waits for it to exit.
    ///
    /// # Errors
    /// Waiting for the process fails.
    pub fn kill(mut self) -> Result<(), CannotInject> {
        // It may have exited already.
        let _ = self.0.kill();
        self.0.wait().or_cannot("wait for the control program")?;
        Ok(())
    }
}

/// Returns the number of records that the program has acknowledged.
///
/// # Errors
/// The mark file cannot be read.
pub fn acknowledged(mark: &Path) -> Result<usize, CannotInject> {
    let marked = std::fs::metadata(mark).or_cannot("read what was acknowledged")?.len();
    Ok(usize::try_from(marked).unwrap_or(0) / ACKNOWLEDGEMENT.len())
}

/// Checks that the file still contains the first `acknowledged` records.
///
/// # Errors
/// A record is missing, which means that the fault injector is wrong.
pub fn holds(file: &Path, acknowledged: usize) -> Result<(), CannotInject> {
    let contents = std::fs::read(file).unwrap_or_default();
    let kept = (0..=acknowledged).rev().find(|count| contents.starts_with(&records(*count)));
    let lost = acknowledged - kept.unwrap_or(0);
    if lost > 0 {
        return Err(CannotInject(format!(
            "the instrument is wrong: it lost {lost} of {acknowledged} synced records"
        )));
    }
    Ok(())
}

/// Runs the program under the recorder and checks that no cut, under any policy, loses an acknowledged record.
///
/// # Errors
/// The program cannot be run, or a crash image lacks an acknowledged record.
pub fn calibrate(seed: u64) -> Result<(), CannotInject> {
    calibrate_under(seed, None)
}

/// Like [`calibrate`], with a fault that must fire and that the program must survive.
///
/// # Errors
/// As [`calibrate`], or the fault does not fire.
pub fn calibrate_fault(seed: u64, fault: &Fault) -> Result<(), CannotInject> {
    calibrate_under(seed, Some(fault))
}

fn calibrate_under(seed: u64, fault: Option<&Fault>) -> Result<(), CannotInject> {
    let scratch = Scratch::in_memory()?;
    let recorder = Recorder::new(&scratch)?;
    if let Some(fault) = fault {
        recorder.arm(fault)?;
    }
    let mut command = Command::new(std::env::current_exe().or_cannot("find this program")?);
    command
        .arg(COMMAND)
        .arg(recorder.root().join("records"))
        .arg(recorder.mark())
        .envs(recorder.environment());
    let mut child = command.spawn().or_cannot("run the control program")?;
    if fault.is_some() {
        heal(&recorder, &mut child)?;
    }
    let status = child.wait().or_cannot("run the control program")?;
    if !status.success() {
        return Err(CannotInject(format!("the control program failed: {status}")));
    }
    if let Some(fault) = fault
        && !recorder.has_fired()?
    {
        return Err(CannotInject(format!("the control program never met this: {}", fault.place())));
    }
    loses_nothing(seed, &recorder)
}

/// Clears the fault [`HOLD`] after it fires. Returns early if the program exits without hitting it.
fn heal(recorder: &Recorder, child: &mut Child) -> Result<(), CannotInject> {
    while !recorder.has_fired()? {
        if child.try_wait().or_cannot("wait for the control program")?.is_some() {
            return Ok(());
        }
        sleep(PAUSE);
    }
    sleep(HOLD);
    recorder.heal()
}

fn loses_nothing(seed: u64, recorder: &Recorder) -> Result<(), CannotInject> {
    let log = recorder.read_log()?;
    let ops = decode(&log).or_cannot("read the control program's log")?;
    let mut disk = Disk::new(&recorder.root().display().to_string(), NameRule::Journal);
    let mut acknowledged = 0;
    for (at, op) in ops.iter().enumerate() {
        disk.apply(op).or_cannot("replay the control program")?;
        acknowledged += usize::from(matches!(op, Op::Mark { .. }));
        let promised = records(acknowledged);
        for policy in Policy::ALL {
            let image = disk.image(policy, &mut Rng::new(seed ^ u64::try_from(at).unwrap_or(0)));
            if !image.file("records").unwrap_or_default().starts_with(&promised) {
                return Err(CannotInject(format!(
                    "the instrument is wrong: {} lost a synced record at operation {at}",
                    policy.name()
                )));
            }
        }
    }
    if acknowledged != RECORDS {
        return Err(CannotInject(format!(
            "the recorder saw {acknowledged} of {RECORDS} acknowledgements: is it loaded?"
        )));
    }
    Ok(())
}
