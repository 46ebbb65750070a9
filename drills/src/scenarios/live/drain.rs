//! Repeatedly sends SIGTERM under full load with slow sinks and restarts on the same store. Some rounds send a second
//! SIGTERM.
//!
//! Once the node has read a request's head, the request is accepted and must get a response even if shutdown has begun.
//! To test this, some clients withhold half of the body until after the signal. Other clients cannot know whether the
//! node read their request before it closed the connection, so they are checked by outcome: a hook that is delivered
//! without an ack is a request that was accepted but got no response.
//!
//! Backups run throughout, so that a signal often interrupts one. After a single SIGTERM, the latest backup must have
//! the rows of the stopped store. After a second, it must be intact.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use ankusa_drills_check::{Dump, Outcome, Row};
use bytes::Bytes;
use hyper::StatusCode;
use rustix::process::Signal;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::harness::backup;
use crate::harness::backup::target::Target;
use crate::harness::drill::{CannotInject, DrillOptions, OrCannot, Report};
use crate::harness::http::Answer;
use crate::harness::load::{PATIENCE, PREFIX, outcome, sign};
use crate::harness::node::Node;
use crate::harness::reader::Reader;
use crate::harness::scratch::Scratch;
use crate::harness::stage::{Stage, on_a_runtime};
use crate::harness::timings::millis;

/// Default number of rounds.
const ROUNDS: u64 = 10;

const CLIENTS: usize = 32;

/// Clients that hold back half of a body until after the signal.
const HALVES: usize = 4;

/// Interval, in rounds, at which a second SIGTERM follows the first.
const TWICE_EVERY: u64 = 5;

/// The node's `shutdown.drain_ms`: the time that it waits for partly read requests.
const DRAIN_MS: u64 = 5_000;

const BACKUP_INTERVAL_MS: u64 = 250;

/// Timeout for a graceful stop: the drain, any attempt in progress, and closing the store.
const STOPPED_WITHIN: Duration = Duration::from_secs(60);

/// Timeout for the exit after a second SIGTERM.
const ENDED_AT_ONCE_WITHIN: Duration = Duration::from_secs(10);

/// Response time of the sink, in milliseconds.
const SINK_MS: std::ops::Range<u64> = 20..400;

/// Delay from the start of the load to the signal, in milliseconds.
const AFTER_MS: std::ops::Range<u64> = 150..600;

/// Delay from the signal to sending the withheld halves.
const HELD_BACK: Duration = Duration::from_millis(60);

#[derive(Default)]
struct Figures {
    once: u64,
    twice: u64,
    slowest_stop: Duration,
    slowest_second: Duration,
    halves_answered: u64,
    /// Requests in graceful rounds that got no response. None of them was accepted.
    closed_unread: usize,
}

/// Runs the drill.
///
/// # Errors
/// When the drill cannot be set up or cannot inject its fault.
pub fn run(options: &DrillOptions) -> Result<Report, CannotInject> {
    on_a_runtime(async {
        let scratch = Scratch::on_disk()?;
        let data_dir = scratch.subdirectory("data")?;
        let mut stage = Stage::new("drain", options, scratch, &data_dir, SINK_MS).await?;
        let backups = stage.subdirectory("backups")?;
        let setup = stage.setup.clone().with_config(&backup::on_request(&backups))?;
        stage.setup = setup.with_config(&json!({
            "shutdown": {"drain_ms": DRAIN_MS},
            // High concurrency, so that the slow sink does not prolong the final drain of the backlog.
            "dispatch": {"concurrency": 256},
            "backup": {"interval_ms": BACKUP_INTERVAL_MS},
        }))?;
        let target = Target::of_directory(&backups)?;
        let mut figures = Figures::default();
        let mut graceful = Vec::new();
        let mut rounds = 0;
        while stage.goes_on(rounds, ROUNDS) {
            rounds += 1;
            let Some(node) = stage.start(&format!("start {rounds}")).await? else { break };
            let first = stage.next_number();
            let is_forced = rounds % TWICE_EVERY == 0;
            if is_forced {
                twice(&mut stage, node, rounds, &mut figures).await?;
            } else {
                once(&mut stage, node, rounds, &mut figures).await?;
                graceful.push(first..stage.next_number());
            }
            let place = format!("after stop {rounds}");
            stage.judge_files(&place);
            if let Err(finding) = check_backup(&stage, &target, is_forced).await {
                stage.report.violated_as("I9", format!("{place}: {finding}"));
            }
        }
        if let Some(node) = stage.start("the last start").await? {
            stage.drain_and_judge(&node, "after the last start").await?;
            stage.stop(node, "after the last start").await?;
        }
        for numbers in graceful {
            judge_answers(&mut stage, numbers, &mut figures);
        }
        Ok(report(stage, rounds, &figures))
    })
}

fn report(mut stage: Stage, rounds: u64, figures: &Figures) -> Report {
    let report = &mut stage.report;
    report.count("sigterms", figures.once);
    report.count("second_sigterms", figures.twice);
    report.count("slowest_stop_ms", millis(figures.slowest_stop));
    report.count("slowest_second_stop_ms", millis(figures.slowest_second));
    report.count("held_back_answered", figures.halves_answered);
    report.count("closed_unread", figures.closed_unread);
    stage.conclude(rounds)
}

/// Checks that the latest backup is intact and, unless the stop was forced, equal to the stopped store.
async fn check_backup(stage: &Stage, target: &Target, is_forced: bool) -> Result<(), CannotInject> {
    let backup = target.dump(&target.latest().await?).await?;
    if is_forced {
        return Ok(());
    }
    let reader = Reader::new(&stage.subdirectory("logs")?);
    let stopped = reader.dump(&stage.setup.store()).or_cannot("read the stopped store")?;
    let differs = |one: &Dump, other: &Dump| {
        let found = |row: &&Row| {
            let at =
                other.rows.binary_search_by_key(&(row.family, &row.key), |it| (it.family, &it.key));
            at.is_ok_and(|at| other.rows.get(at) == Some(row))
        };
        // The backup itself writes two of these rows, and timers can write the others after it.
        let later = [&b"m:backup_lineage"[..], b"m:ran:", b"m:ready_probe", b"m:synced_through"];
        let is_later = |row: &Row| later.iter().any(|start| row.key.starts_with(start));
        let row = one.rows.iter().find(|row| !found(row) && !is_later(row))?;
        Some(format!("{} row {}", row.family.name(), row.key.escape_ascii()))
    };
    match differs(&stopped, &backup).or_else(|| differs(&backup, &stopped)) {
        Some(row) => Err(CannotInject(format!("the final backup and the store differ in {row}"))),
        None => Ok(()),
    }
}

/// Runs a round with one SIGTERM.
async fn once(
    stage: &mut Stage,
    mut node: Node,
    round: u64,
    figures: &mut Figures,
) -> Result<(), CannotInject> {
    let place = format!("SIGTERM {round}");
    let load = stage.load(CLIENTS);
    let halves = send_halves(stage).await?;
    sleep(stage.draw_ms(&AFTER_MS)).await;
    let told = Instant::now();
    node.signal(Signal::TERM)?;
    sleep(HELD_BACK).await;
    for half in halves {
        match half.finish(stage).await {
            Some(_) => figures.halves_answered += 1,
            None => stage.report.violated_by(format!(
                "{place}: a request whose head had been read was not answered"
            )),
        }
    }
    let status = node.ended(STOPPED_WITHIN).await?;
    figures.slowest_stop = figures.slowest_stop.max(told.elapsed());
    figures.once += 1;
    load.stop().await;
    match status {
        Some(status) if status.success() => {}
        Some(status) => stage
            .report
            .violated_by(format!("{place}: {status}; the node said last:\n{}", node.log_tail())),
        None => stage.report.violated_by(format!(
            "{place}: still running {STOPPED_WITHIN:?} later; the node said last:\n{}",
            node.log_tail()
        )),
    }
    let left_waiting = stage.since(told).left_waiting;
    if left_waiting > 0 {
        stage.report.violated_by(format!("{place}: {left_waiting} clients were left waiting"));
    }
    Ok(())
}

/// Runs a round with two SIGTERMs. The second ends the node immediately, like a kill, unless the clean stop finishes
/// first.
async fn twice(
    stage: &mut Stage,
    mut node: Node,
    round: u64,
    figures: &mut Figures,
) -> Result<(), CannotInject> {
    let place = format!("two SIGTERMs {round}");
    let load = stage.load(CLIENTS);
    sleep(stage.draw_ms(&AFTER_MS)).await;
    node.signal(Signal::TERM)?;
    sleep(stage.draw_ms(&(5..60))).await;
    let told = Instant::now();
    // The node may have exited already.
    let _ = node.signal(Signal::TERM);
    let status = node.ended(ENDED_AT_ONCE_WITHIN).await?;
    figures.slowest_second = figures.slowest_second.max(told.elapsed());
    figures.twice += 1;
    load.stop().await;
    let killed_itself = |status: std::process::ExitStatus| {
        status.success() || status.to_string().starts_with("signal: 9")
    };
    match status {
        Some(status) if killed_itself(status) => {}
        Some(status) => stage.report.violated_by(format!("{place}: {status}")),
        None => stage
            .report
            .violated_by(format!("{place}: still running {ENDED_AT_ONCE_WITHIN:?} later")),
    }
    Ok(())
}

/// Checks that every request accepted during a graceful stop got a response.
fn judge_answers(stage: &mut Stage, numbers: std::ops::Range<u64>, figures: &mut Figures) {
    let unanswered = numbers
        .clone()
        .filter(|number| stage.journal.outcome(*number) == Some(Outcome::Unknown))
        .count();
    let accepted = stage.accepted_unanswered(numbers.clone());
    figures.closed_unread += unanswered - accepted;
    if accepted > 0 {
        stage.report.violated_by(format!(
            "{accepted} of the requests {numbers:?} were accepted and not answered"
        ));
    }
}

/// A request whose head and first half of the body have been sent.
struct Half {
    number: u64,
    stream: TcpStream,
    rest: Vec<u8>,
}

async fn send_halves(stage: &Stage) -> Result<Vec<Half>, CannotInject> {
    let mut halves = Vec::new();
    for _ in 0..HALVES {
        let (number, source, body) = stage.draw_request();
        let (begin, rest) = body.split_at(body.len() / 2);
        let head = format!(
            "POST {PREFIX}/{source} HTTP/1.1\r\nhost: localhost\r\nx-github-delivery: {number}\r\n\
             x-hub-signature-256: {}\r\ncontent-length: {}\r\nconnection: close\r\n\r\n",
            sign(&body),
            body.len()
        );
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, stage.setup.http_port()));
        let mut stream = TcpStream::connect(address).await.or_cannot("connect to the node")?;
        stream.set_nodelay(true).or_cannot("connect to the node")?;
        stream.write_all(head.as_bytes()).await.or_cannot("send half a request")?;
        stream.write_all(begin).await.or_cannot("send half a request")?;
        halves.push(Half { number, stream, rest: rest.to_vec() });
    }
    Ok(halves)
}

impl Half {
    /// Sends the rest of the body, waits for the response and records it in the journal.
    async fn finish(mut self, stage: &Stage) -> Option<Outcome> {
        // If the connection is closed, the read below reports it.
        let _ = self.stream.write_all(&self.rest).await;
        let mut text = Vec::new();
        let read = timeout(PATIENCE, self.stream.read_to_end(&mut text)).await;
        let answer = answer_in(&text).filter(|_| matches!(read, Ok(Ok(_))))?;
        let outcome = outcome(Ok(answer));
        stage.journal.answered(self.number, outcome.clone());
        Some(outcome)
    }
}

/// Parses the response from the bytes received before the connection closed.
fn answer_in(text: &[u8]) -> Option<Answer> {
    let status = text.strip_prefix(b"HTTP/1.1 ")?.get(..3)?;
    let status = StatusCode::from_bytes(status).ok()?;
    let body = text.windows(4).position(|window| window == b"\r\n\r\n")? + 4;
    Some(Answer { status, body: Bytes::copy_from_slice(text.get(body..)?) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_is_a_status_and_a_body() {
        let answer = answer_in(b"HTTP/1.1 201 Created\r\na: b\r\n\r\n{}");
        assert!(answer.is_some_and(|it| it.status == StatusCode::CREATED && it.body == "{}"));
        assert!(answer_in(b"HTTP/1.1 201 Created\r\n").is_none());
        assert!(answer_in(b"").is_none());
    }
}
