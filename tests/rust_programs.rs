//! The uses of the libraries that "Rust programs" in `docs/internals/contributing.md` shows, apart from those of `examples/embed.rs`.
#![allow(clippy::unwrap_used)]

use std::path::Path;
use std::process::ExitCode;

use ankusa_actors::model::archive::{Codec, Codecs, InvalidCodec};
use ankusa_actors::model::envelope::Envelope;
use ankusa_actors::model::ids::HookId;
use ankusa_actors::model::sink_spec::{HttpSinkSpec, SinkSpec};
use ankusa_actors::model::source::SourceSpec;
use ankusa_actors::node::NodeOptions;
use ankusa_actors::ports::{Delivery, Outcome, Sink};
use ankusa_core::model::verify::{Judge, Request, VerifySpec, verdict};
use ankusa_node::config::{Config, Environment};
use ankusa_node::sinks::LogSink;
use serde_json::json;

#[expect(dead_code, reason = "it only has to compile")]
fn run_a_node_that_is_configured_in_code(codecs: Codecs) -> ExitCode {
    let worker = SinkSpec::Http(HttpSinkSpec::new("https://worker.example/hooks"));
    let sources = [("orders".to_owned(), SourceSpec::open(vec![worker]))].into();
    ankusa_node::node::start(Config { sources, codecs, ..Config::default() })
}

#[expect(dead_code, reason = "it only has to compile")]
fn run_a_node_from_a_file(file: &Path) -> ExitCode {
    ankusa_node::node::start(Config::load(file, &Environment::of_the_process()).unwrap())
}

#[expect(dead_code, reason = "it only has to compile")]
fn choose_codecs(
    new: impl Codec + 'static,
    old: impl Codec + 'static,
) -> Result<NodeOptions, InvalidCodec> {
    let codecs = Codecs::default().writing(new)?.reading(old)?;
    Ok(NodeOptions { codecs, ..NodeOptions::default() })
}

#[tokio::test]
async fn a_sink_can_be_tested_without_a_node() {
    let envelope = Envelope::new(HookId::v7(1_700_000_000_000, 7), "orders", "{}");

    assert_eq!(LogSink.deliver(&Delivery::new(envelope)).await, Outcome::Ok);
}

#[test]
fn a_signature_can_be_verified_without_a_node() {
    let github: VerifySpec =
        serde_json::from_value(json!({"type": "github", "secret": "example"})).unwrap();
    let headers = [("x-hub-signature-256", "sha256=00")];
    let forged = Request {
        method: "POST",
        path: "/",
        query: None,
        headers: &headers,
        body: b"{}",
        peer: None,
    };
    let judge = Judge { now_unix_s: 1_700_000_000, max_inflated_bytes: 1 << 20 };

    assert!(verdict(&github, &forged, &judge).unwrap().is_err());
}
