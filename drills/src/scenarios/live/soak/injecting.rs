//! Injects each fault of the soak into the running node.

use std::net::Ipv4Addr;
use std::ops::Range;
use std::time::Duration;

use ankusa_drills_replay::control::Word;
use rustix::process::Signal;
use tokio::net::TcpStream;
use tokio::time::sleep;

use super::faults::Fault;
use super::{OPEN_FILE_LIMIT, SHORT_SLOT, Soak};
use crate::harness::backup;
use crate::harness::drill::{CannotInject, OrCannot};
use crate::harness::node::Node;
use crate::harness::stage::AGAIN_WITHIN;

/// The duration of a fault, in milliseconds.
const HOLD_MS: Range<u64> = 2_000..5_000;

impl Soak {
    /// Injects a fault and clears it. Returns the node, or its successor.
    pub(super) async fn inject(
        &mut self,
        mut node: Node,
        fault: Fault,
        place: &str,
    ) -> Result<Node, CannotInject> {
        let hold = sleep(Duration::from_millis(
            HOLD_MS.start + self.rng.below(HOLD_MS.end - HOLD_MS.start),
        ));
        drop(self.proxy.take_seen());
        match fault {
            Fault::Kill => {
                node.kill()?;
                return self.start(place).await;
            }
            Fault::Stop => {
                node.signal(Signal::TERM)?;
                let status = node.ended(AGAIN_WITHIN).await?;
                if !status.is_some_and(|status| status.success()) {
                    let finding = format!("{place}: exit status {status:?}\n{}", node.log_tail());
                    self.stage.report.violated_as("I11", finding);
                }
                drop(node);
                return self.start(place).await;
            }
            Fault::Pause => {
                node.signal(Signal::STOP)?;
                hold.await;
                node.signal(Signal::CONT)?;
            }
            Fault::Clock(jump_ms) => {
                self.set_clock(self.shift_ms + jump_ms)?;
                hold.await;
                self.set_clock(self.shift_ms)?;
            }
            Fault::StalledLog => {
                self.log.stall().await.or_cannot("stall the log's reader")?;
                // The node logs each reload.
                node.signal(Signal::HUP)?;
                hold.await;
                node = self.wait_for_acks(node, place).await?;
                self.log.resume();
            }
            Fault::Crowd => {
                let crowd = self.crowd().await?;
                hold.await;
                node = self.wait_for_acks(node, place).await?;
                self.check_descriptors(&node, place).await?;
                drop(crowd);
            }
            Fault::Disk(words) => {
                words.iter().try_for_each(|(word, value)| self.disk.set(*word, *value))?;
                if words.iter().any(|(word, _)| *word == Word::FailRead) {
                    // A backup reads files even if the queue is served from memory. It is expected to fail.
                    let _ = tokio::time::timeout(SHORT_SLOT, backup::attempt(&node)).await;
                }
                hold.await;
                words.iter().rev().try_for_each(|(word, _)| self.disk.set(*word, 0))?;
            }
            Fault::Bucket(fault) => {
                self.proxy.break_by([fault.always()]);
                hold.await;
                self.proxy.heal();
                self.bucket_requests_affected += self.proxy.take_seen().len();
            }
        }
        Ok(node)
    }

    /// Opens as many silent connections as the node has file descriptors.
    async fn crowd(&self) -> Result<Vec<TcpStream>, CannotInject> {
        let mut crowd = Vec::new();
        for _ in 0..OPEN_FILE_LIMIT {
            let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, self.stage.setup.http_port()));
            crowd.push(stream.await.or_cannot("open a silent connection")?);
        }
        Ok(crowd)
    }

    /// Checks that the node can still open files, and that a new client gets its turn.
    async fn check_descriptors(&mut self, node: &Node, place: &str) -> Result<(), CannotInject> {
        // A backup opens many files. An earlier fault may still fail it for another reason.
        let _ = tokio::time::timeout(SHORT_SLOT, backup::attempt(node)).await;
        if !node.is_alive().await {
            self.stage
                .report
                .violated_as("I11", format!("{place}: a new connection is not served"));
        }
        if node.log().await?.contains("Too many open files") {
            self.stage
                .report
                .violated_as("I11", format!("{place}: the node ran out of file descriptors"));
        }
        Ok(())
    }
}
