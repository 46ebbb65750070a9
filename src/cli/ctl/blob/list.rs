//! `ankusa ctl blob ls`: prints one line per object as the listing arrives.

use std::process::ExitCode;

use http_body_util::BodyExt;
use hyper::Method;
use serde_json::Value;

use super::super::super::{print, report_write_error};
use super::super::client::NodeClient;
use super::super::render;
use super::super::untyped::with_query;
use super::{BlobFailure, LsArgs, send_checked};
use crate::cli::http::RequestError;

pub(super) async fn run(
    client: &NodeClient,
    args: &LsArgs,
    json: bool,
) -> Result<ExitCode, BlobFailure> {
    let query = [("store", Some(args.of.store.clone())), ("prefix", Some(args.prefix.clone()))];
    let target = with_query("/v1/blob/list", query);
    let mut body = send_checked(client, Method::GET, &target).await?.into_body();
    if !json && !try_print("       BYTES  KEY\n") {
        return Ok(ExitCode::FAILURE);
    }

    let mut formatter = ListingFormatter { json, is_complete: false };
    let mut rest: Vec<u8> = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| {
            format!("the listing was interrupted: {}", RequestError::broken(&error))
        })?;
        let Ok(data) = frame.into_data() else { continue };

        // A frame can end within a line, which stays in `rest`.
        rest.extend_from_slice(&data);
        let end = rest.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        let complete: Vec<u8> = rest.drain(..end).collect();
        if !try_print(&formatter.format_lines(&String::from_utf8_lossy(&complete))) {
            return Ok(ExitCode::FAILURE);
        }
    }

    if formatter.is_complete {
        Ok(ExitCode::SUCCESS)
    } else {
        Err("the listing was interrupted".to_owned().into())
    }
}

/// Returns false if standard output has failed.
fn try_print(text: &str) -> bool {
    print(text).inspect_err(report_write_error).is_ok()
}

struct ListingFormatter {
    json: bool,
    /// Whether the end marker has arrived.
    is_complete: bool,
}

impl ListingFormatter {
    /// Formats complete lines of the node's listing for output.
    fn format_lines(&mut self, lines: &str) -> String {
        let mut shown = String::new();
        for line in lines.lines() {
            let value: Value = serde_json::from_str(line).unwrap_or_default();
            let bytes = value.get("bytes").and_then(Value::as_u64).unwrap_or(0);
            self.is_complete = value.get("end") == Some(&Value::Bool(true));

            let line = if self.json {
                format!("{line}\n")
            } else if self.is_complete {
                let objects = value.get("objects").and_then(Value::as_u64).unwrap_or(0);
                format!("objects: {objects}, bytes: {bytes}\n")
            } else {
                let key = value.get("key").map_or_else(String::new, render::cell);
                format!("{bytes:>12}  {key}\n")
            };
            shown.push_str(&line);
        }
        shown
    }
}
