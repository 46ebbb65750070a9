//! `ankusa ctl blob ls`: prints one line per object as the listing arrives.

use std::process::ExitCode;

use ankusa_actors::api::blob::{ListObjects, ListObjectsQuery, ObjectListLine};

use super::super::super::{print, print_remark, print_result, report_write_error};
use super::super::call::ApiCall;
use super::super::client::NodeClient;
use super::super::error::CtlError;
use super::super::render::{OutputShape, printable};
use super::{LsArgs, RESPONSE_TIMEOUT};

const HEADING: &str = "       BYTES  KEY\n";
const INTERRUPTED: &str = "the listing was interrupted";

/// The text that is collected for one write, because a listing can have millions of lines.
const BYTES_PER_WRITE: usize = 64 << 10;

pub(super) async fn run(
    client: &NodeClient,
    args: &LsArgs,
    json: bool,
) -> Result<ExitCode, CtlError> {
    let query =
        ListObjectsQuery { store: args.of.store.clone(), prefix: Some(args.prefix.clone()) };
    let call = ApiCall::<ListObjects>::new().query(&query).timeout(RESPONSE_TIMEOUT);
    let mut lines = call.lines(client).await?;

    let mut text = if json { String::new() } else { HEADING.to_owned() };
    let failure = loop {
        let line = match lines.next().await {
            Ok(Some(line)) => line,
            Ok(None) => break INTERRUPTED.to_owned(),
            Err(error) => break format!("{INTERRUPTED}: {error}"),
        };

        text += &if json { line.render(OutputShape::Lines) } else { row(&line) };
        if line.end {
            return Ok(print_result(&text));
        }
        if text.len() >= BYTES_PER_WRITE
            && print(&std::mem::take(&mut text)).inspect_err(report_write_error).is_err()
        {
            return Ok(ExitCode::FAILURE);
        }
    };

    print_remark(&text);
    Err(failure.into())
}

fn row(ObjectListLine { key, objects, bytes, .. }: &ObjectListLine) -> String {
    match key {
        Some(key) => format!("{bytes:>12}  {}\n", printable(key)),
        None => format!("objects: {}, bytes: {bytes}\n", objects.unwrap_or(0)),
    }
}
