//! Reads a query string as the type that describes it.
//!
//! An unknown, repeated or empty parameter is rejected, because ignoring it would make a listing return, or a purge delete, more than
//! was requested. The type's schema says which parameters exist, and which of them are numbers and flags. Serde alone cannot tell that
//! for a struct with flattened parts.

use ankusa_actors::api::ApiError;
use ankusa_actors::secret_ids;
use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde::de::DeserializeOwned;
use serde_json::{Map, Number, Value};
use url::form_urlencoded;

#[derive(Debug)]
pub(super) struct QueryReader {
    parameters: Vec<Parameter>,
}

#[derive(Debug)]
struct Parameter {
    name: String,
    kind: ParameterKind,
    is_required: bool,
}

#[derive(Clone, Copy, Debug)]
enum ParameterKind {
    Flag,
    Number,
    Text,
    /// A text whose schema has `minLength: 0`.
    TextOrEmpty,
}

impl ParameterKind {
    fn of(schema: &Value) -> Self {
        // An optional parameter has the type `null` last.
        match schema["type"].as_str().or(schema["type"][0].as_str()) {
            Some("boolean") => Self::Flag,
            Some("integer" | "number") => Self::Number,
            _ if schema["minLength"] == 0 => Self::TextOrEmpty,
            _ => Self::Text,
        }
    }

    /// An empty value, such as an unset shell variable, must not select everything or nothing.
    fn value(self, text: &str) -> Option<Value> {
        match self {
            Self::Flag => text.parse().ok().map(Value::Bool),
            Self::Number => {
                let integer = text.parse().ok().and_then(Number::from_i128);
                integer.or_else(|| text.parse().ok()).map(Value::Number)
            }
            Self::Text if text.is_empty() => None,
            Self::Text | Self::TextOrEmpty => Some(text.into()),
        }
    }
}

impl QueryReader {
    pub(super) fn of<Query: JsonSchema>() -> Self {
        let settings = SchemaSettings::default().with(|settings| settings.inline_subschemas = true);
        Self::of_schema(settings.into_generator().into_root_schema_for::<Query>().as_value())
    }

    fn of_schema(schema: &Value) -> Self {
        let required = schema["required"].as_array().map_or_default(Vec::as_slice);
        let parameter = |(name, schema): (&String, &Value)| Parameter {
            name: name.clone(),
            kind: ParameterKind::of(schema),
            is_required: required.iter().any(|required| required == name),
        };
        let properties = schema["properties"].as_object().into_iter().flatten();
        Self { parameters: properties.map(parameter).collect() }
    }

    pub(super) fn read<Query: DeserializeOwned>(&self, text: &str) -> Result<Query, ApiError> {
        let given = self.values(text)?;
        if self.parameters.is_empty() {
            return Query::deserialize(&Value::Null).map_err(|_| ApiError::invalid("query"));
        }

        let why_invalid = |values: &Map<_, _>| Query::deserialize(values).err();
        Query::deserialize(&given).map_err(|_| self.first_invalid(&given, &why_invalid))
    }

    fn values(&self, text: &str) -> Result<Map<String, Value>, ApiError> {
        let mut given = Map::new();
        for (name, text) in form_urlencoded::parse(text.as_bytes()) {
            // A message shows a secret id in its hidden form, also within the id of an item.
            let text = match name.as_ref() {
                "source_id" | "id" => secret_ids::reveal(&text),
                _other => text.as_ref().into(),
            };

            let parameter = self.parameters.iter().find(|parameter| parameter.name == name);
            let value = parameter.and_then(|parameter| parameter.kind.value(&text));
            if value.is_none_or(|value| given.insert(name.to_string(), value).is_some()) {
                return Err(ApiError::invalid(name));
            }
        }

        match self.required().find(|name| !given.contains_key(*name)) {
            Some(missing) => Err(ApiError::invalid_because(missing, "is required")),
            None => Ok(given),
        }
    }

    fn required(&self) -> impl Iterator<Item = &str> {
        let required = self.parameters.iter().filter(|parameter| parameter.is_required);
        required.map(|parameter| parameter.name.as_str())
    }

    /// Serde's error does not name its field, so this adds one parameter after another to the required ones until it occurs.
    fn first_invalid(
        &self,
        given: &Map<String, Value>,
        why_invalid: &dyn Fn(&Map<String, Value>) -> Option<serde_json::Error>,
    ) -> ApiError {
        let mut tried = given.clone();
        tried.retain(|name, _| self.required().any(|required| required == name));

        for name in self.required().chain(given.keys().map(String::as_str)) {
            tried.insert(name.to_owned(), given[name].clone());
            if let Some(why) = why_invalid(&tried) {
                return ApiError::invalid_because(name, why);
            }
        }
        ApiError::invalid("query")
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::panic)]

    use ankusa_actors::api::{Paging, TenantName};
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, Deserialize, JsonSchema)]
    struct Example {
        name: String,
        tenant_id: Option<TenantName>,
        #[serde(default)]
        force: bool,
        #[schemars(length(min = 0))]
        prefix: Option<String>,
        #[serde(flatten)]
        page: Paging,
    }

    fn read(text: &str) -> Result<Example, ApiError> {
        QueryReader::of::<Example>().read(text)
    }

    #[test]
    fn each_parameter_gets_the_type_of_its_field() {
        let query = read("name=7%20x&force=true&limit=5000&cursor=12&prefix=&tenant_id=1").unwrap();
        assert_eq!((query.name.as_str(), query.force), ("7 x", true));
        assert_eq!((query.page.limit(), query.page.cursor()), (1_000, Ok(Some(12))));
        assert_eq!(
            (query.prefix, query.tenant_id),
            (Some(String::new()), Some(TenantName("1".into())))
        );
    }

    #[test]
    fn an_unknown_repeated_empty_missing_or_invalid_parameter_is_named() {
        for (text, named) in [
            ("name=a&Name=b", "Name"),
            ("name=a&=", ""),
            ("name=a&cursor=1&cursor=1", "cursor"),
            ("name=a&cursor=", "cursor"),
            ("force=true", "name"),
            ("name=a&force=yes", "force"),
            ("name=a&limit=1.5", "limit"),
            ("limit=1&tenant_id=a.b&name=a", "tenant_id"),
        ] {
            let Err(ApiError::InvalidFilter { field, .. }) = read(text) else { panic!("{text}") };
            assert_eq!(field, named, "{text}");
        }
    }
}
