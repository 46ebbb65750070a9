//! `ankusa send SOURCE --body FILE` with a saved hook: the test hook gets that hook's body, headers, subpath and query.

use ankusa_actors::model::envelope::VerificationStatus;
use ankusa_actors::model::forward::{self, ForwardPolicy};
use ankusa_actors::model::subpath::Subpath;
use bytes::Bytes;

use super::recorded::HookReader;
use crate::sources::test_request::Sample;

/// The starts of the names of headers that describe the hook's way to the other node, or the response that its sender can read.
const OF_CONNECTION: [&str; 4] = ["accept-encoding", "forwarded", "x-forwarded-", "x-real-ip"];

/// Reads the one recorded hook in `text`.
pub(super) fn sample(text: &str) -> Result<Sample, String> {
    let hooks: Vec<_> = HookReader::new(text.as_bytes())?.collect::<Result<_, _>>()?;
    let [saved] = hooks.as_slice() else {
        return Err(format!("the file has {} hooks; only --to URL sends several", hooks.len()));
    };
    if saved.verification == Some(VerificationStatus::Failed) {
        return Err("the saved hook has failed verification, so it is not signed".to_owned());
    }

    let hook = &saved.envelope;
    let body = str::from_utf8(&hook.body);
    let body = body.map_err(|_| "the saved body is not UTF-8 text; only --to URL sends it")?;

    let mut headers = forward::headers(hook, &ForwardPolicy::All);
    headers
        .retain(|(name, _)| !OF_CONNECTION.iter().any(|start| name.starts_with(start.as_bytes())));
    headers.extend(hook.content_type.clone().map(|value| ("content-type".into(), value)));
    headers.extend(Subpath::in_headers(&hook.headers).map(Subpath::header));

    Ok(Sample {
        body: Some(body.to_owned()),
        headers: headers.iter().map(as_text).collect(),
        query: hook.query.clone(),
        ..Sample::default()
    })
}

pub(super) fn as_text((name, value): &(Bytes, Bytes)) -> (String, String) {
    (String::from_utf8_lossy(name).into_owned(), String::from_utf8_lossy(value).into_owned())
}
