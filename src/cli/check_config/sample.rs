//! Reads the hook of `check-config --hook`: a request body, or a stored hook that `ctl hook --with-body` printed.

use std::path::Path;
use std::{fs, io};

use ankusa_actors::model::envelope::Envelope;
use ankusa_actors::model::ids::HookId;
use ankusa_actors::model::subpath::Subpath;
use ankusa_actors::sources::Source;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::HeaderName;
use serde::Deserialize;

use super::CheckArgs;
use crate::cli::send::{is_blank, is_recorded};
use crate::config::bounded;

/// Enough for the largest body in base64.
const MAX_BYTES: u64 = 384 << 20;

pub(in crate::cli) const NO_BODY: &str =
    "this output of `ctl hook` has no body; use `ankusa ctl hook ID --with-body`";

/// A hook as `ctl hook` prints it in JSON.
#[derive(Deserialize)]
struct Printed {
    id: String,
    source_id: String,
    tenant_id: String,
    received_at: u64,
    content_type: Option<String>,
    query: Option<String>,
    headers: Vec<PrintedHeader>,
    body: Option<String>,
    body_base64: Option<String>,
}

#[derive(Deserialize)]
struct PrintedHeader {
    name: String,
    value: String,
}

pub(super) struct SampleHook {
    body: Bytes,
    /// The other fields, if the file is an output of `ctl hook`.
    printed: Option<Printed>,
}

/// Parses `Name: value`.
pub(in crate::cli) fn header(text: &str) -> Result<(Bytes, Bytes), &'static str> {
    let (name, value) = text.split_once(':').ok_or("expected 'Name: value'")?;
    let name: HeaderName = name.trim().parse().map_err(|_| "the header's name is not valid")?;
    Ok((name.to_string().into(), value.trim().to_owned().into()))
}

/// Reads a file, or standard input for `-`.
fn read_bytes(file: &Path) -> Result<Vec<u8>, String> {
    let bytes = if file == Path::new("-") {
        bounded(io::stdin(), MAX_BYTES)
    } else {
        fs::File::open(file).and_then(|file| bounded(file, MAX_BYTES))
    };
    let bytes = bytes.map_err(|error| error.to_string())?;
    bytes.ok_or_else(|| format!("is larger than {MAX_BYTES} bytes"))
}

/// Whether this is the text that `ctl hook` prints without `--with-body`.
pub(in crate::cli) fn is_printed_table(bytes: &[u8]) -> bool {
    let has_line = |start: &str| {
        bytes.split(|byte| *byte == b'\n').any(|line| line.starts_with(start.as_bytes()))
    };
    ["id  ", "source_id  ", "received_at  "].into_iter().all(has_line)
}

impl SampleHook {
    pub(super) fn read(file: &Path, args: &CheckArgs) -> Result<Self, String> {
        let bytes = read_bytes(file)?;
        // A hook can consist of only headers or a query.
        if is_blank(&bytes) && args.header.is_empty() && args.query.is_none() {
            return Err("the input has no hook".to_owned());
        }
        if !is_recorded(&bytes) {
            if is_printed_table(&bytes) {
                return Err(NO_BODY.to_owned());
            }
            return Ok(Self { body: bytes.into(), printed: None });
        }

        let mut printed: Printed = serde_json::from_slice(&bytes)
            .map_err(|error| format!("this output of `ctl hook` is not valid: {error}"))?;
        let body = match (printed.body.take(), printed.body_base64.take()) {
            (Some(text), _) => text.into_bytes(),
            (None, Some(text)) => {
                STANDARD.decode(text).map_err(|error| format!("body_base64: {error}"))?
            }
            (None, None) => return Err(NO_BODY.to_owned()),
        };
        Ok(Self { body: body.into(), printed: Some(printed) })
    }

    pub(super) fn source_id(&self) -> Option<&str> {
        self.printed.as_ref().map(|printed| &*printed.source_id)
    }

    /// Returns the hook as `source` stores it. `--header` and `--query` replace the parts of a stored hook.
    pub(super) fn stored(self, source: &Source, args: &CheckArgs, now_ms: u64) -> Envelope {
        let mut hook = Envelope::new(HookId::v7(now_ms, 0), &source.id, self.body);
        hook.tenant_id = Some(source.tenant.clone());
        if let Some(printed) = self.printed {
            let headers =
                printed.headers.into_iter().map(|header| (header.name.into(), header.value.into()));
            hook = Envelope {
                id: HookId::parse(&printed.id).unwrap_or(hook.id),
                tenant_id: Some(printed.tenant_id),
                received_at_ms: printed.received_at,
                query: printed.query,
                headers: headers.collect(),
                content_type: printed.content_type.map(Bytes::from),
                ..hook
            };
        }

        let given =
            |name: &[u8]| args.header.iter().find(|(given, _)| given.eq_ignore_ascii_case(name));
        hook.headers.retain(|(name, _)| given(name).is_none());
        hook.headers.extend(source.stored_headers.headers(args.header.clone()));
        if let Some((_, content_type)) = given(b"content-type") {
            hook.content_type = Some(content_type.clone());
        }
        if let Some(query) = &args.query {
            hook.query = source.stored_headers.query(query.trim_start_matches('?'));
        }
        // A subpath counts only if the path ends with it.
        if let Some(subpath) = Subpath::in_headers(&hook.headers) {
            hook.path = subpath.append_to(&format!("/{}", source.id));
        }
        hook
    }
}
