//! Reads the fields of one hook. Each format of the body is parsed at most once, when the first of its fields is needed.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::ops::Range;

use super::event_type::usable;
use super::field::{FieldTable, HookField, Slot, spelled};
use crate::model::envelope::Envelope;
use crate::model::forward::CONTENT_ENCODING;
use crate::model::json_lookup::Found;
use crate::model::subpath::Subpath;
use crate::model::verify::{detected, fields, inflated, is_form_type};

/// The maximum size of a compressed body after decompression, in bytes.
const MAX_INFLATED_BYTES: usize = 8 << 20;

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// The value of a field in one hook.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum FieldValue<'a> {
    Text(Cow<'a, [u8]>),
    Absent,
    /// Tests treat it as absent.
    Mismatch(Mismatch),
    /// The body cannot be parsed in the field's format, or the field is not stored.
    Unparsed,
}

/// A body whose shape is not the one that a JSON path expects. `part` counts the `[*]` before the place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mismatch {
    /// The path names a member of a list. `remaining` counts the steps of the part from that name on.
    InList { part: usize, remaining: usize },
    /// The value is a list.
    List,
    /// The value is an object.
    Object,
    /// `[*]` follows something else than a list.
    NotList { part: usize },
}

/// A JSON body, and the places of its fields by slot.
struct ParsedJson<'a> {
    text: Cow<'a, [u8]>,
    places: Vec<JsonPlace>,
}

/// A [`Found`] that has offsets instead of a reference, so that it can be stored with the text.
enum JsonPlace {
    Nothing,
    Raw(Range<usize>),
    Array(usize),
}

/// The event type of one hook, as a filter sees it.
struct FoundEventType<'a> {
    value: FieldValue<'a>,
    /// The place that has the value.
    field: Option<&'a HookField>,
}

pub(super) struct FieldReader<'a> {
    fields: &'a FieldTable,
    hook: &'a Envelope,
    /// `None` if the body cannot be parsed.
    json: OnceCell<Option<ParsedJson<'a>>>,
    /// `None` if the body is not a form.
    form: OnceCell<Option<FormValues>>,
    /// Reads the event type, if `fields` are not those of the hook's source.
    of_source: Option<&'a FieldReader<'a>>,
}

/// The value of each form field, by slot.
type FormValues = Vec<Option<Vec<u8>>>;

/// A decoded name and value.
type FormPair<'a> = (Cow<'a, [u8]>, Cow<'a, [u8]>);

/// Returns the body without its compression and byte order mark, or `None` if it is malformed or inflates past 8 MiB.
pub fn decoded_body(hook: &Envelope) -> Option<Cow<'_, [u8]>> {
    let encoding = detected(hook.header(CONTENT_ENCODING).map(AsRef::as_ref), &hook.body);
    Some(match inflated(encoding, &hook.body, MAX_INFLATED_BYTES).ok()? {
        Cow::Borrowed(body) => body.trim_prefix(BYTE_ORDER_MARK).into(),
        Cow::Owned(body) if body.starts_with(BYTE_ORDER_MARK) => {
            body.get(BYTE_ORDER_MARK.len()..)?.to_vec().into()
        }
        Cow::Owned(body) => body.into(),
    })
}

/// Returns the fields of a hook's [decoded body](decoded_body), or `None` if its content type is not that of a form.
pub fn form_fields<'a>(
    hook: &Envelope,
    body: &'a [u8],
) -> Option<impl Iterator<Item = FormPair<'a>> + use<'a>> {
    hook.content_type.as_deref().is_some_and(is_form_type).then(|| fields(body))
}

/// Returns the JSON text of a [decoded body](decoded_body). GitHub and Slack send it in the field `payload` of a form.
pub(in crate::model) fn json_text<'a>(hook: &Envelope, body: Cow<'a, [u8]>) -> Cow<'a, [u8]> {
    // `curl -d` labels JSON as a form.
    if matches!(body.trim_ascii_start().first(), Some(b'{' | b'[' | b'"')) {
        return body;
    }

    match form_payload(hook, &body) {
        Some(payload) => Cow::Owned(payload),
        None => body,
    }
}

fn form_payload(hook: &Envelope, body: &[u8]) -> Option<Vec<u8>> {
    let (_, value) = form_fields(hook, body)?.find(|(name, _)| **name == *b"payload")?;
    Some(value.into_owned())
}

/// Returns the stored query parameters.
pub(crate) fn query_fields(hook: &Envelope) -> impl Iterator<Item = FormPair<'_>> {
    fields(hook.query.as_deref().unwrap_or_default().as_bytes())
}

impl<'a> FieldReader<'a> {
    pub(super) fn new(fields: &'a FieldTable, hook: &'a Envelope) -> Self {
        Self { fields, hook, json: OnceCell::new(), form: OnceCell::new(), of_source: None }
    }

    pub(super) fn with_event_type_of(self, of_source: Option<&'a Self>) -> Self {
        Self { of_source, ..self }
    }

    /// Returns a field. Of a repeated header, form field or parameter, that is the first.
    fn get(&self, slot: Slot) -> FieldValue<'_> {
        let hook = self.hook;
        if self.fields.unstored.contains(&slot) {
            return FieldValue::Unparsed;
        }

        let value = match self.fields.get(slot) {
            Some(HookField::Json(_) | HookField::Items(_)) => {
                return self.found(slot).map_or(FieldValue::Unparsed, |found| json_value(found, 0));
            }
            Some(HookField::Form(_)) => match self.form.get_or_init(|| self.read_form()) {
                Some(values) => values[slot].as_deref().map(Cow::Borrowed),
                None => return FieldValue::Unparsed,
            },
            Some(HookField::Tenant) => Some(hook.tenant().as_bytes().into()),
            Some(HookField::ContentType) => hook.content_type.as_deref().map(Cow::Borrowed),
            Some(HookField::Subpath) => {
                Subpath::of_hook(hook).map(|subpath| subpath.as_str().as_bytes().into())
            }
            Some(HookField::Header(name)) => hook.header(name).map(|value| Cow::Borrowed(&**value)),
            Some(HookField::Query(wanted)) => {
                let parameter = query_fields(hook).find(|(name, _)| **name == *wanted.as_bytes());
                parameter.map(|(_, value)| value)
            }
            None => None,
        };
        value.map_or(FieldValue::Absent, FieldValue::Text)
    }

    /// Calls `visit` with each value of a field until it returns true, and returns whether it did. `None` is the event type.
    pub(super) fn any(
        &self,
        slot: Option<Slot>,
        visit: &mut dyn FnMut(FieldValue<'_>) -> bool,
    ) -> bool {
        let Some(slot) = slot else { return visit(self.find_event_type().value) };
        if let Some(HookField::Items(path)) = self.fields.get(slot)
            && let Some(list) = self.found(slot)
        {
            return path.any(list, visit);
        }
        visit(self.get(slot))
    }

    /// Returns the field of a slot, or that of this hook's event type.
    pub(super) fn field(&self, slot: Option<Slot>) -> Option<&HookField> {
        match slot {
            Some(slot) => self.fields.get(slot),
            None => self.find_event_type().field,
        }
    }

    /// Returns the event type from the first of its places that the hook has. An unusable value is absent.
    fn find_event_type(&self) -> FoundEventType<'_> {
        if let Some(reader) = self.of_source {
            return reader.find_event_type();
        }

        let mut fallback = FoundEventType { value: FieldValue::Absent, field: None };
        for slot in &self.fields.event_type {
            let field = self.fields.get(*slot);
            match self.get(*slot) {
                FieldValue::Absent => {}
                // The path leads to no value, so a later place can still have one.
                value @ FieldValue::Mismatch(Mismatch::InList { .. }) => {
                    fallback = FoundEventType { value, field };
                }
                FieldValue::Text(text) if usable(&text).is_none() => {
                    return FoundEventType { value: FieldValue::Absent, field };
                }
                value @ (FieldValue::Text(_) | FieldValue::Mismatch(_) | FieldValue::Unparsed) => {
                    return FoundEventType { value, field };
                }
            }
        }
        fallback
    }

    /// Describes why `field` is [unparsed](FieldValue::Unparsed), with the right spelling if the body has another format.
    pub(super) fn unparsed(&self, field: Option<&HookField>) -> String {
        let is_form = self.hook.content_type.as_deref().is_some_and(is_form_type);
        let cause = "the body cannot be parsed";
        match field {
            Some(HookField::Form(name)) if !is_form => {
                format!("{cause} as a form; for JSON, write {}", spelled(&[vec![name.clone()]]))
            }
            Some(HookField::Json(_) | HookField::Items(_)) if is_form => {
                format!("{cause}: it is a form without JSON in `payload`; write form.NAME")
            }
            Some(HookField::Header(_) | HookField::Query(_)) => {
                "store_headers does not keep it".to_owned()
            }
            Some(_) => cause.to_owned(),
            None => "the hook's source has no event_type".to_owned(),
        }
    }

    pub(super) fn event_type(&self) -> Option<String> {
        let FieldValue::Text(value) = self.find_event_type().value else { return None };
        String::from_utf8(value.into_owned()).ok()
    }

    /// Returns a JSON field, or `None` if the body cannot be parsed.
    fn found(&self, slot: Slot) -> Option<Found<'_>> {
        let ParsedJson { text, places } = self.json.get_or_init(|| self.read_json()).as_ref()?;
        Some(match &places[slot] {
            JsonPlace::Nothing => Found::Nothing,
            JsonPlace::Raw(range) => Found::Raw(str::from_utf8(&text[range.clone()]).ok()?),
            JsonPlace::Array(remaining) => Found::Array(*remaining),
        })
    }

    /// Finds all JSON fields in one pass over the body.
    fn read_json(&self) -> Option<ParsedJson<'a>> {
        let text = json_text(self.hook, decoded_body(self.hook)?);
        let mut found = vec![Found::Nothing; self.fields.all.len()];
        self.fields.paths.find(&text, &mut found)?;

        let places = found.into_iter().map(|found| match found {
            Found::Nothing => JsonPlace::Nothing,
            Found::Raw(raw) => {
                // `raw` is a slice of `text`.
                let start = raw.as_ptr().addr() - text.as_ptr().addr();
                JsonPlace::Raw(start..start + raw.len())
            }
            Found::Array(remaining) => JsonPlace::Array(remaining),
        });
        Some(ParsedJson { places: places.collect(), text })
    }

    /// Finds all form fields in one pass over the body.
    fn read_form(&self) -> Option<FormValues> {
        let body = decoded_body(self.hook)?;
        let mut values = vec![None; self.fields.all.len()];
        for (name, value) in form_fields(self.hook, &body)? {
            for (slot, configured) in self.fields.all.iter().enumerate() {
                if matches!(&configured.field, HookField::Form(wanted) if *wanted.as_bytes() == *name)
                {
                    values[slot].get_or_insert_with(|| value.to_vec());
                }
            }
        }
        Some(values)
    }
}

/// Converts the end of a path's `part`. A number or a boolean keeps its spelling.
pub(super) fn json_value(found: Found<'_>, part: usize) -> FieldValue<'_> {
    let raw = match found {
        Found::Nothing => return FieldValue::Absent,
        Found::Array(remaining) => {
            return FieldValue::Mismatch(Mismatch::InList { part, remaining });
        }
        Found::Raw(raw) => raw,
    };

    match raw.as_bytes() {
        // A string is copied only if it has escapes.
        [b'"', text @ .., b'"'] if !text.contains(&b'\\') => FieldValue::Text(text.into()),
        [b'"', ..] => match serde_json::from_str::<String>(raw) {
            Ok(text) => FieldValue::Text(text.into_bytes().into()),
            Err(_) => FieldValue::Unparsed,
        },
        // An empty object or list.
        [b'{' | b'[', inside @ .., _] if inside.trim_ascii().is_empty() => FieldValue::Absent,
        [b'{', ..] => FieldValue::Mismatch(Mismatch::Object),
        [b'[', ..] => FieldValue::Mismatch(Mismatch::List),
        // `null`.
        [b'n', ..] | [] => FieldValue::Absent,
        other => FieldValue::Text(other.into()),
    }
}
