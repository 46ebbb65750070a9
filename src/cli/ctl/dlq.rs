//! `ankusa ctl dlq purge`: repeats `DELETE /v1/dlq` until every matching dead letter has been checked.

use std::path::Path;
use std::process::ExitCode;

use serde_json::{Value, json};

use super::super::{complain, print};
use super::verbs::{DlqFilterArgs, Shape, Verb};
use super::{chunked, ended, render};

/// Dead letters deleted per request: the most that the node allows.
const REQUEST_ROWS: u32 = 10_000;

pub(super) async fn purge(
    path: &Path,
    verb: &Verb,
    filter: &DlqFilterArgs,
    json: bool,
) -> Result<ExitCode, String> {
    let (mut deleted, mut bytes, mut unarchived, mut cursor) = (0, 0, 0, None::<String>);
    loop {
        let target = filter.path_and_query("/v1/dlq", Some(REQUEST_ROWS), cursor.as_deref());
        let response = chunked::call(path, verb, &target).await.map_err(|why| match deleted {
            0 => why,
            rows => format!("{why}; {rows} dead letters were deleted before that"),
        })?;
        let count = |name| response.get(name).and_then(Value::as_u64).unwrap_or(0);
        deleted += count("deleted");
        bytes += count("bytes");
        unarchived += count("unarchived");
        cursor = response.get("next_cursor").and_then(Value::as_str).map(str::to_owned);
        if cursor.is_none() {
            break;
        }
        complain(format_args!("so far: {deleted} deleted, {unarchived} not archived"));
    }
    if unarchived > 0 {
        complain(format_args!(
            "kept {unarchived} dead letters whose hooks are not archived. Archive them with `ankusa ctl archive flush`, \
             redeliver them with `ankusa ctl dlq replay`, or delete them permanently with `ankusa ctl purge TENANT \
             --state dead`"
        ));
    }
    let totals = json!({"deleted": deleted, "bytes": bytes, "unarchived": unarchived});
    let text =
        if json { ended(&totals.to_string()) } else { render::answer(Shape::Facts, &totals) };
    Ok(print(&text))
}
