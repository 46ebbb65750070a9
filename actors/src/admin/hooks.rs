//! The JSON of a stored hook, and the list of `ctl hooks`.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde_json::{Value, json};

use super::Admin;
use crate::api::ApiError;
use crate::model::cf::Cf;
use crate::model::digest::hex;
use crate::model::envelope::Envelope;
use crate::model::forward::NAMES_HEADER;
use crate::model::hook_secrets::{HookSecrets, MaskedHook, PLACEHOLDER};
use crate::model::ids::Seq;
use crate::model::keys::{HookKey, is_sentinel};
use crate::ports::{Direction, Scan};
use crate::sources::SourceSet;

/// The most hooks in one response.
const MAX_HOOKS: usize = 1_000;

/// Bytes of hook values read for one response.
const MAX_BYTES: usize = 64 << 20;

/// A shorter secret could be in a worker's response by chance. In bytes.
const UNIQUE_BYTES: usize = 8;

/// The most secrets of one hook that are looked up in responses. The hook's sender has chosen their number.
const MAX_QUOTED: usize = 16;

impl Admin {
    /// Returns a hook's metadata and its stored headers, without its body. Call [`mask_secrets`] on it, unless the reader may
    /// see credentials.
    pub fn describe_hook(&self, envelope: &Envelope, seq: Option<Seq>) -> Value {
        let sources = self.sources.table().now();
        describe(&sources.secrets_of(&envelope.source_id).as_stored(envelope), seq)
    }

    /// Hooks with a seq above `after`, ascending, at most `limit` (clamped to [`MAX_HOOKS`]), and none past the synced
    /// mark: clients never see a hook that a power failure could still lose.
    ///
    /// # Errors
    /// A value that does not decode is `corrupt_value`, never a shorter list.
    pub async fn hooks(&self, after: Seq, limit: usize) -> Result<Value, ApiError> {
        let synced = self.mark.get();
        let scan = Scan {
            cf: Cf::Hooks,
            range: HookKey::between(after.plus(1), synced.plus(1)),
            direction: Direction::Forward,
            max_rows: limit.clamp(1, MAX_HOOKS),
            max_bytes: MAX_BYTES,
        };
        let page = self.store.scan(scan).await?;

        let rows =
            page.pairs.into_iter().filter(|(key, value)| !is_sentinel(Cf::Hooks, key, value));
        let sources = self.sources.table().now();
        let hooks: Result<Vec<_>, _> =
            rows.map(|(key, value)| summary_of_row(&sources, &key, value)).collect();
        Ok(json!({"hooks": hooks?, "more": page.more}))
    }
}

fn summary_of_row(sources: &SourceSet, key: &[u8], value: Vec<u8>) -> Result<Value, ApiError> {
    let corrupt = |reason: String| ApiError::CorruptValue {
        family: Cf::Hooks.name().to_owned(),
        key: hex(key),
        reason,
    };
    let HookKey(seq) = HookKey::decode(key).ok_or_else(|| corrupt("not a key".to_owned()))?;
    let envelope = Envelope::decode_shared(&Bytes::from(value))
        .map_err(|error| corrupt(error.as_str().to_owned()))?;

    let secrets = sources.secrets_of(&envelope.source_id);
    let mut hook = summary(&secrets.masked(&envelope).hook, Some(seq));
    hide_source_id(&mut hook, &envelope.source_id, secrets);
    Ok(hook)
}

fn text(bytes: &Bytes) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Returns a hook's metadata and headers without any secret, for a command that does not know the hook's source.
pub fn describe_hook(envelope: &Envelope, seq: Option<Seq>) -> Value {
    let secrets = HookSecrets::of_unknown_source();
    let mut hook = describe(envelope, seq);
    mask_secrets(&mut hook, envelope, secrets);
    hide_source_id(&mut hook, &envelope.source_id, secrets);
    hook
}

fn describe(envelope: &Envelope, seq: Option<Seq>) -> Value {
    let mut hook = summary(envelope, seq);
    hook["query"] = json!(envelope.query);
    hook["dedupe_key"] = json!(envelope.dedupe_key.as_ref().map(text));
    hook["headers"] = headers(envelope);
    hook
}

/// Bytes that are not UTF-8 appear as U+FFFD.
fn headers(envelope: &Envelope) -> Value {
    let received = envelope.headers.iter().filter(|(name, _)| name != NAMES_HEADER);
    received.map(|(name, value)| json!({"name": text(name), "value": text(value)})).collect()
}

/// Masks the secrets of `envelope` in `view`, which describes it, and lists their places in the member `masked`.
pub fn mask_secrets(view: &mut Value, envelope: &Envelope, secrets: HookSecrets<'_>) {
    let MaskedHook { hook, parts } = secrets.masked(envelope);

    // A worker's response can quote any part of its request.
    for part in parts.iter().filter(|part| part.value.len() >= UNIQUE_BYTES).take(MAX_QUOTED) {
        for member in ["deliveries", "history"] {
            if let Some(deliveries) = view.get_mut(member) {
                replace_in_strings(deliveries, &part.value, PLACEHOLDER);
            }
        }
    }

    view["path"] = json!(hook.path);
    view["query"] = json!(hook.query);
    view["headers"] = headers(&hook);
    view["masked"] = json!(parts.into_iter().map(|part| part.field).collect::<BTreeSet<_>>());
}

/// Hides a secret id in every member of a hook's `view` but its body.
pub fn hide_source_id(view: &mut Value, source_id: &str, secrets: HookSecrets<'_>) {
    let Some(hidden) = secrets.hidden_id(source_id) else { return };
    for (_, member) in
        view.as_object_mut().into_iter().flatten().filter(|(name, _)| *name != "body")
    {
        replace_in_strings(member, source_id, &hidden);
    }
    if let Some(Value::Array(masked)) = view.get_mut("masked") {
        masked.push("source".into());
    }
}

fn replace_in_strings(value: &mut Value, secret: &str, shown: &str) {
    let replace = |inner| replace_in_strings(inner, secret, shown);
    match value {
        Value::String(text) if text.contains(secret) => *text = text.replace(secret, shown),
        Value::Array(elements) => elements.iter_mut().for_each(replace),
        Value::Object(members) => members.values_mut().for_each(replace),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

fn summary(envelope: &Envelope, seq: Option<Seq>) -> Value {
    json!({
        "seq": seq.map(|seq| seq.0),
        "id": envelope.id.as_str(),
        "source_id": envelope.source_id,
        "tenant_id": envelope.tenant(),
        "received_at": envelope.received_at_ms,
        "method": envelope.method,
        "path": envelope.path,
        "content_type": envelope.content_type.as_ref().map(text),
        "size": envelope.body.len(),
    })
}
