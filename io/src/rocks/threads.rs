//! The threads of an open database: two for the commit path, one for other writes, and one for maintenance.
//!
//! A group costs one handoff, one wake-up and one reply: about 9 us, whereas the blocking pool costs 32 us and occasionally
//! a few milliseconds. When their owner is dropped, the threads finish the jobs already submitted and exit.

use std::io;
use std::ops::ControlFlow;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::RecvTimeoutError;
use std::thread::JoinHandle;
use std::time::Duration;

use ankusa_actors::ports::KvError;
use tokio::sync::{mpsc, oneshot};

use super::error::not_running;

/// Capacity of a thread's job queue. The Writer and the Syncer submit one job at a time. The rest is for fences and for
/// callers outside the commit path that need a durable write.
const WAITING_MAX: usize = 16;

type JobResult = Result<(), KvError>;

struct Job<T> {
    input: T,
    reply: oneshot::Sender<JobResult>,
}

/// A thread that does one kind of work.
pub(super) struct Worker<T> {
    op: &'static str,
    jobs: Option<mpsc::Sender<Job<T>>>,
    thread: Option<JoinHandle<()>>,
}

impl<T: Send + 'static> Worker<T> {
    /// Starts a thread that runs jobs sequentially, in submission order.
    pub(super) fn sequential(
        name: &str,
        op: &'static str,
        mut work: impl FnMut(T) -> JobResult + Send + 'static,
    ) -> io::Result<Self> {
        Self::spawn(name, op, move |jobs| {
            while let Some(Job { input, reply }) = jobs.blocking_recv() {
                // The job runs even if the caller is gone.
                let _ = reply.send(work(input));
            }
        })
    }

    fn spawn(
        name: &str,
        op: &'static str,
        serve: impl FnOnce(&mut mpsc::Receiver<Job<T>>) + Send + 'static,
    ) -> io::Result<Self> {
        let (sender, mut receiver) = mpsc::channel(WAITING_MAX);
        let run = move || {
            // The panic hook has already printed the error.
            let _ = catch_unwind(AssertUnwindSafe(|| serve(&mut receiver)));

            // Dropping the receiver would miss a job that is just being sent, and its caller would wait forever.
            receiver.close();
            while receiver.blocking_recv().is_some() {}
        };

        let thread = std::thread::Builder::new().name(name.to_owned()).spawn(run)?;
        Ok(Self { op, jobs: Some(sender), thread: Some(thread) })
    }

    /// Submits `input` and waits for the result. A submitted job runs even if the caller stops waiting.
    pub(super) async fn submit(&self, input: T) -> JobResult {
        let gone = || not_running(self.op, "its thread has ended");
        let jobs = self.jobs.as_ref().ok_or_else(gone)?;
        let (reply, result) = oneshot::channel();
        jobs.send(Job { input, reply }).await.map_err(|_closed| gone())?;
        result.await.map_err(|_dropped| gone())?
    }
}

impl Worker<()> {
    /// Starts a thread that runs `work` once for all callers that are waiting when it begins: one sync covers everything
    /// applied before it. A failure is returned to all later callers too, because after it only an open can determine what
    /// is on disk.
    pub(super) fn coalescing(
        name: &str,
        op: &'static str,
        mut work: impl FnMut() -> JobResult + Send + 'static,
    ) -> io::Result<Self> {
        Self::spawn(name, op, move |jobs| {
            let mut waiting = Vec::with_capacity(WAITING_MAX);
            let mut result = Ok(());
            while jobs.blocking_recv_many(&mut waiting, WAITING_MAX) > 0 {
                if result.is_ok() {
                    result = work();
                }
                for Job { input: (), reply } in waiting.drain(..) {
                    let _ = reply.send(result.clone());
                }
            }
        })
    }
}

impl<T> Drop for Worker<T> {
    fn drop(&mut self) {
        drop(self.jobs.take());
        if let Some(thread) = self.thread.take() {
            // The thread has already printed its panic, if any.
            let _ = thread.join();
        }
    }
}

/// A thread that runs a task at an interval. Dropping it waits for a run in progress.
pub(super) struct Periodic {
    stop: std::sync::mpsc::Sender<()>,
    thread: Option<JoinHandle<()>>,
}

impl Periodic {
    /// Calls `task` after each `interval` until it returns `Break`. A panic ends only that call.
    pub(super) fn start(
        name: &str,
        interval: Duration,
        mut task: impl FnMut() -> ControlFlow<()> + Send + 'static,
    ) -> io::Result<Self> {
        let (stop, stopped) = std::sync::mpsc::channel();
        let repeat = move || {
            while stopped.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                match catch_unwind(AssertUnwindSafe(&mut task)) {
                    Ok(ControlFlow::Break(())) => return,
                    Ok(ControlFlow::Continue(())) | Err(_) => {}
                }
            }
        };
        let thread = std::thread::Builder::new().name(name.to_owned()).spawn(repeat)?;
        Ok(Self { stop, thread: Some(thread) })
    }
}

impl Drop for Periodic {
    fn drop(&mut self) {
        // The thread may have exited already.
        let _ = self.stop.send(());
        if let Some(thread) = self.thread.take() {
            // The thread has already printed its panic, if any.
            let _ = thread.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;

    fn failed() -> KvError {
        not_running("test", "failed")
    }

    #[test]
    fn a_periodic_task_runs_again_after_a_panic() {
        let (ran, runs) = std::sync::mpsc::channel();
        let _periodic = Periodic::start("test", Duration::from_millis(1), move || {
            ran.send(()).unwrap();
            panic!("told to panic")
        });
        assert_eq!(runs.iter().take(2).count(), 2);
    }

    #[tokio::test]
    async fn jobs_run_in_order_and_each_has_its_own_result() {
        let done = Arc::new(Mutex::new(Vec::new()));
        let journal = Arc::clone(&done);
        let worker = Worker::sequential("test", "test", move |n| {
            journal.lock().unwrap().push(n);
            if n == 2 { Err(failed()) } else { Ok(()) }
        });
        let worker = worker.unwrap();
        let answers = tokio::join!(worker.submit(1), worker.submit(2), worker.submit(3));
        assert_eq!((answers.0.is_ok(), answers.1.is_ok(), answers.2.is_ok()), (true, false, true));
        assert_eq!(*done.lock().unwrap(), [1, 2, 3]);
    }

    #[tokio::test]
    async fn submitted_jobs_finish_before_the_thread_ends() {
        let done = Arc::new(Mutex::new(0));
        let count = Arc::clone(&done);
        let (hold, held) = std::sync::mpsc::channel::<()>();
        let worker = Worker::sequential("test", "test", move |()| {
            let _ = held.recv();
            *count.lock().unwrap() += 1;
            Ok(())
        });
        let worker = worker.unwrap();
        for _ in 0..3 {
            let gave_up = tokio::time::timeout(std::time::Duration::ZERO, worker.submit(())).await;
            assert!(gave_up.is_err());
        }
        drop(hold);
        drop(worker);
        assert_eq!(*done.lock().unwrap(), 3);
    }

    #[tokio::test]
    async fn one_run_serves_all_waiting_callers() {
        let done = Arc::new(Mutex::new(0));
        let count = Arc::clone(&done);
        let (go, may_go) = std::sync::mpsc::channel::<()>();
        let (began, has_begun) = std::sync::mpsc::channel::<()>();
        let worker = Worker::coalescing("test", "test", move || {
            began.send(()).unwrap();
            may_go.recv().unwrap();
            *count.lock().unwrap() += 1;
            Ok(())
        });
        let worker = worker.unwrap();
        let steps = async {
            tokio::task::yield_now().await;
            has_begun.recv().unwrap();
            go.send(()).unwrap();
            go.send(()).unwrap();
        };
        // The first job may run alone. The others were submitted while it was blocked.
        let (a, b, c, ()) =
            tokio::join!(worker.submit(()), worker.submit(()), worker.submit(()), steps);
        assert!(a.is_ok() && b.is_ok() && c.is_ok());
        let runs = *done.lock().unwrap();
        assert!(runs == 1 || runs == 2, "{runs} runs for three that waited together");
    }

    #[tokio::test]
    async fn a_failed_sync_is_never_followed_by_one_that_succeeds() {
        let mut answers = vec![Ok(()), Err(failed()), Ok(())];
        let worker = Worker::coalescing("test", "test", move || answers.remove(0)).unwrap();
        let mut seen = Vec::new();
        for _ in 0..4 {
            seen.push(worker.submit(()).await.is_ok());
        }
        assert_eq!(seen, [true, false, false, false]);
    }

    #[tokio::test]
    async fn a_thread_that_panicked_is_an_error_not_a_hang() {
        let worker = Worker::sequential("test", "test", |()| panic!("broken")).unwrap();
        for _ in 0..2 {
            let error = worker.submit(()).await.unwrap_err();
            assert_eq!(error.detail, "its thread has ended");
        }
    }

    #[tokio::test]
    async fn a_job_that_is_sent_during_a_panic_fails() {
        let mut worker = Worker::sequential("test", "test", |()| panic!("broken")).unwrap();
        let thread = worker.thread.take().unwrap();
        let jobs = worker.jobs.as_ref().unwrap();

        // A send has two steps, and the thread panics between them.
        let permit = jobs.reserve().await.unwrap();
        worker.submit(()).await.unwrap_err();
        jobs.closed().await;
        let (reply, mut result) = oneshot::channel();
        permit.send(Job { input: (), reply });

        let _ = thread.join();
        assert_eq!(result.try_recv().unwrap_err(), oneshot::error::TryRecvError::Closed);
    }
}
