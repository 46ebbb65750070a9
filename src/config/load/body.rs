//! Parts of the configuration that also arrive at runtime: in a file that `ctl` reads, an API body or a stored row.

use ankusa_actors::model::input::decode_text;
use ankusa_actors::model::source::SourceSpec;
use figment::Figment;
use figment::value::Value as Tree;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::shape::{Shaper, TreeOrigin};
use super::{at_path, interpolate, shared_secrets, yaml};
use crate::config::error::Findings;
use crate::config::schema::{FILTER, SOURCE};
use crate::config::{ConfigError, ConfigErrors, Environment};

/// Fields that the API adds when it shows a source. They are ignored, so that a shown source can be sent back.
pub(crate) const SHOWN_ONLY: [&str; 7] =
    ["name", "tenant", "source_id", "ingest_path", "origin", "revision", "warnings"];

/// The treatment of `${...}` in the file of a definition.
#[derive(Clone, Copy)]
pub(crate) enum References<'a> {
    Expand(&'a Environment),
    Keep,
    Refuse,
}

/// The kinds of runtime definitions.
#[derive(Clone, Copy, Debug)]
pub(crate) enum DefinitionKind {
    Source,
    Route,
    IpRules,
    TenantLimit,
}

impl DefinitionKind {
    const fn pattern(self) -> &'static str {
        match self {
            Self::Source => SOURCE,
            Self::Route => "routes.seed[]",
            Self::IpRules => "routes.ip_rules",
            Self::TenantLimit => "rate_limits.tenants.*",
        }
    }

    /// Parses a YAML or JSON file into an API body.
    ///
    /// # Errors
    /// The text is not a YAML or JSON mapping, or a reference is refused or cannot be expanded.
    pub(crate) fn parse(
        self,
        text: &str,
        references: References<'_>,
    ) -> Result<Map<String, Value>, String> {
        let mut tree = yaml::parse(text, self.pattern())?;
        match references {
            References::Expand(environment) => {
                interpolate::interpolate(&mut tree, environment)
                    .map_err(|errors| errors.to_string())?;
            }
            References::Refuse if let Some(key) = interpolate::first_reference(&mut tree) => {
                return Err(format!(
                    "{key}: refers to a variable or a file. If you wrote this file, add --expand. If someone else did, it may be \
                     an attempt to read your secrets; --no-expand sends the text as it is"
                ));
            }
            References::Refuse | References::Keep => {}
        }
        serde_json::to_value(tree)
            .and_then(serde_json::from_value)
            .map_err(|error| error.to_string())
    }

    /// Converts each field that the configuration would accept to its canonical spelling. Other fields are left for the
    /// caller's own validation.
    pub(crate) fn normalize(self, body: &mut Map<String, Value>) {
        for (name, value) in body.iter_mut().filter(|(_, value)| !value.is_object()) {
            if let Some(canonical) = self.canonical_field(name, value) {
                *value = canonical;
            }
        }
    }

    /// Returns `None` if the field has an error or a warning.
    fn canonical_field(self, name: &str, value: &Value) -> Option<Value> {
        let field = Map::from_iter([(name.to_owned(), value.clone())]);
        let mut findings = Findings::default();
        let tree = shaped(&field, self, TreeOrigin::Api, &mut findings).ok()?;
        if !findings.warnings.is_empty() {
            return None;
        }
        serde_json::to_value(tree.as_dict()?.get(name)?).ok()
    }
}

/// Parses a filter that is written as YAML or JSON. Unquoted values mean the same as in a sink's `filter`.
pub(crate) fn filter_of(text: &str) -> Result<Value, String> {
    let tree = yaml::parse(text, &format!("{SOURCE}{FILTER}")).map_err(|why| {
        format!("must be a YAML or JSON mapping, such as {{json.customer: cus_9}}: {why}")
    })?;
    serde_json::to_value(tree).map_err(|error| error.to_string())
}

/// Parses a request body that must be a JSON object, in any encoding that a file may have.
pub(crate) fn json_object(bytes: &[u8]) -> Option<Map<String, Value>> {
    serde_json::from_str(&decode_text(bytes).ok()?).ok()
}

/// Reads a source that was submitted through the API, and returns it with its warnings.
///
/// # Errors
/// Every key that does not match the schema.
pub(crate) fn submitted_source(
    mut body: Map<String, Value>,
) -> Result<(SourceSpec, Vec<String>), ConfigErrors> {
    body.retain(|name, _| !SHOWN_ONLY.contains(&name.as_str()));
    let mut findings = Findings::default();
    let tree = shaped(&body, DefinitionKind::Source, TreeOrigin::Api, &mut findings)?;
    let mut source = <SourceSpec as Deserialize>::deserialize(&tree)
        .map_err(|error| at_path(&error, Some(&tree)))?;
    shared_secrets::add_trimmed("", &mut source, &mut findings);
    Ok((source, findings.warnings))
}

/// Returns a stored source as it is used, with its warnings. An earlier release may have stored it without these checks.
pub(crate) fn stored_source(source: &SourceSpec) -> (SourceSpec, Vec<String>) {
    let mut source = source.clone();
    let mut findings = Findings::default();
    if let Ok(Value::Object(body)) = serde_json::to_value(&source) {
        // Only the warnings are needed: building the source reports its errors.
        let _ = shaped(&body, DefinitionKind::Source, TreeOrigin::Boot, &mut findings);
    }
    shared_secrets::add_trimmed("", &mut source, &mut findings);
    (source, findings.warnings)
}

fn shaped(
    body: &Map<String, Value>,
    part: DefinitionKind,
    origin: TreeOrigin,
    findings: &mut Findings,
) -> Result<Tree, ConfigErrors> {
    let tree = Tree::serialize(body).map_err(|error| ConfigError::at("body", error.to_string()))?;
    let tree = Shaper { origin, figment: &Figment::new(), findings }.tree(tree, part.pattern());
    findings.check()?;
    Ok(tree)
}
