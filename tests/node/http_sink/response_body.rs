//! The body of a worker's response: it can decide the outcome, whatever its coding and the sink's `max_response_bytes`.

use std::io::Write;

use ankusa_actors::model::failure_cause::LOOP;
use ankusa_actors::model::http_answer::{LOOP_BODY, LOOP_STATUS};
use ankusa_actors::ports::{AttemptTerms, Attempted, Outcome, Sink};
use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::{from_value, json};
use tokio::time::Instant;

use super::{delivery, hook, sink, spec_with};
use crate::common::PATIENCE;
use crate::common::worker::{Answer, Worker};

const TOKEN: &str = "0123456789abcdef";

fn gzipped(status: u16, body: &str) -> Answer {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(body.as_bytes()).unwrap();
    Answer::status(status).header("content-encoding", "gzip").body(encoder.finish().unwrap())
}

/// Makes one attempt of a sink that sends [`TOKEN`], and accepts a 404 with the text `ignored`.
async fn attempt(answer: Answer, max_response_bytes: usize) -> Attempted {
    let worker = Worker::start(answer).await;
    let spec = spec_with(worker.url("/"), |spec| {
        spec.accepted_responses =
            from_value(json!([{"status": 404, "contains": "ignored"}])).unwrap();
        spec.headers.insert("x-token".to_owned(), TOKEN.to_owned());
        spec.max_response_bytes = max_response_bytes;
    });
    let terms =
        AttemptTerms { keeps_history: true, ..AttemptTerms::until(Instant::now() + PATIENCE) };
    sink(&spec).attempt(&delivery(hook()), terms).await
}

#[tokio::test]
async fn an_accepted_response_matches_however_little_of_it_is_stored() {
    for answer in [Answer::status(404).body("event ignored"), gzipped(404, "event ignored")] {
        for (max_response_bytes, stored) in
            [(65_536, Some("event ignored")), (5, Some("event")), (0, None)]
        {
            let attempted = attempt(answer.clone(), max_response_bytes).await;
            assert_eq!((attempted.outcome, attempted.response.as_deref()), (Outcome::Ok, stored));
        }
    }
}

#[tokio::test]
async fn only_the_start_of_a_compressed_response_counts_and_its_secrets_are_removed() {
    let body = format!("no route for {TOKEN}{}ignored", " ".repeat(1 << 20));
    let attempted = attempt(gzipped(404, &body), 65_536).await;
    assert_eq!(attempted.outcome, Outcome::Permanent("worker answered 404".to_owned()));
    assert_eq!(attempted.response.unwrap().trim_end(), "no route for [REDACTED]");
}

#[tokio::test]
async fn the_reason_explains_a_coding_that_cannot_be_compared() {
    for (status, is_explained) in [(404, true), (410, false)] {
        let answer = Answer::status(status).header("content-encoding", "br").body("ignored");
        let attempted = attempt(answer, 65_536).await;
        let Outcome::Permanent(reason) = attempted.outcome else { panic!("{status} is accepted") };
        assert_eq!(reason.contains("accept-encoding: identity"), is_explained, "{reason}");
        assert_eq!(attempted.response.unwrap(), "(compressed body)");
    }
}

#[tokio::test]
async fn a_loop_is_recognized_if_no_response_is_stored() {
    for answer in [Answer::status(LOOP_STATUS).body(LOOP_BODY), gzipped(LOOP_STATUS, LOOP_BODY)] {
        assert_eq!(attempt(answer, 0).await.outcome, Outcome::Retry(LOOP.to_owned()));
    }
}
