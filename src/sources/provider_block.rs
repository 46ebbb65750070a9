//! The entry of `sources` that `ankusa init` writes for a provider. Each of its secrets is a variable, which the caller can
//! replace with a file.

mod worker;

use std::collections::BTreeSet;
use std::path::Path;

use ankusa_actors::model::egress::EgressConfig;
use aws_lc_rs::error::Unspecified;
use serde_json::Value;
use url::Url;

pub(crate) use self::worker::{NameLookup, missing_egress, worker_url};
use crate::config::ProviderTable;

const BLOCKS: &str = include_str!("provider_block/providers.yml");

/// The variable of the secret that the node signs deliveries with.
pub(crate) const SINK_SECRET: &str = "SINK_SECRET";

/// The instruction of a block that has no comment.
const ISSUED: &str = "Replace the secret with the one that the provider issues.";

/// The start of a generated secret that the user must replace with the provider's, after any `whsec_`. It is valid as text, as
/// hex and as base64, and `check-config --production` reports it.
pub(crate) const PLACEHOLDER_MARK: &str = "0000000000000000";

/// The public keys that the user must replace with the provider's. Nobody has their private keys, because one coordinate of each
/// is a text: `placeholder of ankusa init`, and the first number that gives a point on the curve.
pub(crate) const PLACEHOLDER_ED25519_KEY: &str =
    "706c616365686f6c646572206f6620616e6b75736120696e6974203030303030";
pub(crate) const PLACEHOLDER_P256_KEY: &str = "MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEcGxhY2Vob2xkZXIgb2YgYW5rdXNhIGluaXQgMDAwMDEcFjixdk9EBEEHYTuVJGiU3P7Eh7X4JBX6A3belErb6g==";

/// Returns the placeholder of a variable that holds a provider's public key.
pub(crate) fn placeholder_key(variable: &str) -> Option<&'static str> {
    if variable.ends_with("DISCORD_PUBLIC_KEY") {
        Some(PLACEHOLDER_ED25519_KEY)
    } else {
        variable.ends_with("SENDGRID_PUBLIC_KEY").then_some(PLACEHOLDER_P256_KEY)
    }
}

/// The length of the random suffix of a source's id, before it is written in hex.
const SUFFIX_BYTES: usize = 16;

/// The URL in the sink of a source that has no worker yet.
const EXAMPLE_WORKER: &str = "http://127.0.0.1:8080/hooks";

pub(crate) struct ProviderSource {
    pub(crate) id: String,
    pub(crate) worker: Option<Url>,
    /// The source verifies nothing, so its id is its only credential.
    pub(crate) has_secret_id: bool,
    provider: &'static str,
    /// The provider's block, without its first indentation.
    lines: Vec<String>,
}

impl ProviderSource {
    /// If only its URL protects the source, its id gets a random suffix.
    pub(crate) fn new(
        table: &ProviderTable,
        id: &str,
        worker: Option<Url>,
    ) -> Result<Self, Unspecified> {
        // The block is the indented lines after `PROVIDER:`.
        let provider = table.name();
        let block = BLOCKS.lines().skip_while(|line| line.strip_suffix(':') != Some(provider));
        let lines = block.skip(1).map_while(|line| line.strip_prefix("  "));
        let lines = lines.map(|line| with_id(line, provider, id)).collect();

        let has_secret_id = table.verifies_nothing();
        let mut id = id.to_owned();
        if has_secret_id {
            let mut suffix = [0; SUFFIX_BYTES];
            aws_lc_rs::rand::fill(&mut suffix)?;
            id = format!("{id}_{}", hex::encode(suffix));
        }
        Ok(Self { id, worker, has_secret_id, provider, lines })
    }

    /// Whether `ankusa send` can sign for it.
    pub(crate) fn can_be_tested(&self) -> bool {
        self.has_secret_id || self.lines.iter().any(|line| line.contains("secret: "))
    }

    /// Whether the entry itself may have a credential, which a file to commit must not.
    pub(crate) fn has_credential(&self) -> bool {
        self.has_secret_id || self.worker.as_ref().is_some_and(|url| url.query().is_some())
    }

    pub(crate) fn variables(&self) -> Vec<&str> {
        self.lines.iter().flat_map(|line| variables(line)).collect()
    }

    /// Returns the comments of the block, which tell the user how to set up the provider.
    pub(crate) fn instructions(&self) -> Vec<&str> {
        let comments: Vec<_> =
            self.lines.iter().filter_map(|line| line.strip_prefix("# ")).collect();
        if comments.is_empty() { vec![ISSUED] } else { comments }
    }

    /// Whether only the provider can choose the secret, so that a generated one verifies no real hook.
    pub(crate) fn has_issued_secret(&self) -> bool {
        let instructions = self.instructions().join("\n").to_lowercase();
        instructions.contains("replace the secret")
    }

    /// Returns the entry of `sources`. Without a worker, it logs its hooks, and has the worker's sink as a comment.
    ///
    /// A sink has one key on each line, so that the user can add a key as another line.
    pub(crate) fn text(&self) -> String {
        let (comments, written): (Vec<_>, Vec<_>) =
            self.lines.iter().cloned().partition(|line| line.starts_with('#'));
        let keys = [vec![format!("provider: {}", self.provider)], written].concat();
        let worker_sink = [
            "name: worker".to_owned(),
            format!("url: {}", quoted(self.worker.as_ref().map_or(EXAMPLE_WORKER, Url::as_str))),
            format!("secret: \"${{{SINK_SECRET}}}\""),
        ];

        let lines = [comments, keys, self.sinks(&worker_sink)].concat();
        format!("  {}:\n    {}\n", self.id, lines.join("\n    "))
    }

    /// Returns the lines of `sinks`.
    fn sinks(&self, worker_sink: &[String]) -> Vec<String> {
        let mut lines = vec!["sinks:".to_owned()];
        if self.worker.is_some() {
            lines.extend(list_item(worker_sink, ""));
        } else {
            lines.extend(list_item(&["type: log", "name: log"].map(str::to_owned), ""));
            lines.extend(list_item(worker_sink, "#"));
        }
        lines
    }
}

/// Returns the lines of a mapping in a list. Each starts with `comment`, after its indentation.
fn list_item(keys: &[String], comment: &str) -> Vec<String> {
    let markers = std::iter::once('-').chain(std::iter::repeat(' '));
    keys.iter().zip(markers).map(|(key, marker)| format!("  {comment}{marker} {key}")).collect()
}

/// Adapts a line of a provider's block to a source with another id, which has its own URL and its own secrets.
fn with_id(line: &str, provider: &str, id: &str) -> String {
    if id == provider {
        return line.to_owned();
    }
    let prefix = id.to_ascii_uppercase().replace('-', "_");
    line.replace(&format!("/webhooks/{provider}"), &format!("/webhooks/{id}"))
        .replace("\"${", &format!("\"${{{prefix}_"))
}

/// Returns the names in each `"${NAME}` of a text.
pub(crate) fn variables(text: &str) -> impl Iterator<Item = &str> {
    text.split("\"${").skip(1).filter_map(|rest| Some(rest.split_once('}')?.0))
}

/// Returns the name of the file for a variable's secret.
pub(crate) fn file_name(variable: &str) -> String {
    if variable == SINK_SECRET {
        return "worker-secret".to_owned();
    }
    variable.to_ascii_lowercase().replace('_', "-")
}

/// Replaces each `"${VARIABLE}"` in `text` with a reference to `file`.
pub(crate) fn with_file(text: &str, variable: &str, file: &Path) -> String {
    text.replace(&format!("\"${{{variable}}}\""), &quoted(&format!("${{file:{}}}", file.display())))
}

/// Returns `text` as a YAML string.
pub(crate) fn quoted(text: &str) -> String {
    Value::from(text).to_string()
}

/// The output of `ankusa init --print`.
pub(crate) struct PrintedSources {
    /// The entries of `sources`, indented for that section.
    pub(crate) text: String,
    /// The steps that the user must take before a node accepts the entries.
    pub(crate) notes: Vec<String>,
}

impl PrintedSources {
    /// The secrets are files in `secrets_dir`, or else variables. May block on DNS.
    pub(crate) fn new(sources: &[ProviderSource], secrets_dir: Option<&Path>) -> Self {
        let mut text: String = sources.iter().map(ProviderSource::text).collect();
        let mut notes = Vec::new();

        let names: BTreeSet<String> = variables(&text).map(str::to_owned).collect();
        for variable in names {
            let Some(directory) = secrets_dir else {
                notes.push(format!("set the variable {variable} for the node"));
                continue;
            };
            let file = directory.join(file_name(&variable));
            if !file.exists() {
                notes.push(format!("write the secret to {}", file.display()));
            }
            text = with_file(&text, &variable, &file);
        }

        let workers = sources.iter().flat_map(|source| &source.worker);
        if let Some(egress) = missing_egress(&EgressConfig::default(), workers, NameLookup::Resolve)
        {
            notes.push(format!("this worker needs {egress}"));
        }
        Self { text, notes }
    }
}
