//! `ankusa init`: writes a starting configuration with fresh secrets.

mod layout;

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use ankusa_actors::model::filter::preset_names;
use ankusa_actors::model::verify::presets::{Preset, Signer};
use ankusa_actors::model::verify::{Algorithm, SecretDecode, VerifyType};
use aws_lc_rs::encoding::AsDer;
use aws_lc_rs::error::Unspecified;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use clap::builder::PossibleValuesParser;

use super::output::shell_word;
use super::secret::{NO_RANDOMNESS, random_key, whsec};
use super::{print, print_error};
use crate::config::{Config, Environment, urls};
use layout::{Layout, quoted};

const TEMPLATE: &str = include_str!("init.yml");

/// The names of the secrets' files.
const ADMIN_TOKEN: &str = "admin-token";
const PROVIDER_SECRET: &str = "provider-secret";

/// For a data directory whose path leaves no room for the name of the control socket.
const SHORT_SOCKET: &str = "
control:
  # The default path, under data_dir, is too long for a Unix socket. Replace this with a short absolute path.
  socket: ./ankusa.sock
";

const SECRET_COMMENT: &str = "# Give the secret in the file below to the provider or, if the provider issues one, replace it.";
const URL_COMMENT: &str =
    "# The provider signs this URL. Replace it with the one that you register.";

/// Stands for the reference to a fresh secret.
const SECRET: &str = "secret: @SECRET@";

const UNVERIFIED: &str = "type: none";

const GOOGLE_PUBSUB: &[&str] = &[
    "type: jwt",
    "# These two are for Google Pub/Sub. Replace them for another issuer.",
    "jwks_url: https://www.googleapis.com/oauth2/v3/certs",
    "issuer: https://accounts.google.com",
    "# Replace these with the audience and the service account of your subscription.",
    "audience: https://hooks.example/webhooks/@ID@",
    "claims: {email: push@PROJECT_ID.iam.gserviceaccount.com, email_verified: true}",
];

/// The documented providers that have no preset, and the lines of their `verify` block.
#[rustfmt::skip]
const OTHERS: &[(&str, &[&str])] = &[
    ("asana", &["type: hmac", SECRET_COMMENT, SECRET, "signature_header: x-hook-signature"]),
    ("aws_sns", &[
        "type: aws_sns",
        "# Replace this with the ARN of your topic.",
        "topic_arns: [\"arn:aws:sns:us-east-1:123456789012:example\"]",
    ]),
    ("bitbucket", &["type: hmac", SECRET_COMMENT, SECRET, "signature_header: x-hub-signature", "sig_prefix: sha256="]),
    ("cloudevents", &["type: bearer", SECRET_COMMENT, SECRET]),
    ("dropbox", &["type: hmac", SECRET_COMMENT, SECRET, "signature_header: x-dropbox-signature"]),
    ("event_grid", &["type: bearer", "# Add the secret in the file below to the subscription as the delivery property x-token.", SECRET, "token_header: x-token"]),
    ("gitlab", &["type: bearer", "# Enter the secret in the file below as the webhook's secret token.", SECRET, "token_header: x-gitlab-token"]),
    ("google_pubsub", GOOGLE_PUBSUB),
    ("jwt", GOOGLE_PUBSUB),
    ("mailchimp", &["# Anyone who knows the URL can send hooks. The source's id is random, so keep it secret.", UNVERIFIED]),
    ("mailgun", &["type: mailgun", "# Replace the secret in the file below with the HTTP webhook signing key.", SECRET]),
    ("microsoft_graph", &["# The worker must compare each notification's clientState with that of the subscription.", UNVERIFIED]),
    ("okta", &["type: basic", "# In Okta, set Authorization to \"Basic \" and the base64 of the line in the file below.", SECRET]),
    ("paypal", &["type: paypal", "# Replace this with the id of your webhook.", "webhook_id: 0EXAMPLE000000000"]),
    ("telegram", &["type: bearer", "# Pass the secret in the file below to setWebhook as secret_token.", SECRET, "token_header: x-telegram-bot-api-secret-token"]),
    ("trello", &[
        "type: hmac", SECRET_COMMENT, SECRET, "signature_header: x-trello-webhook", "hash: sha1", "encoding: base64",
        "signed: \"{body}{url}\"", URL_COMMENT, "url: https://hooks.example/webhooks/@ID@",
    ]),
    ("woocommerce", &["type: hmac", SECRET_COMMENT, SECRET, "signature_header: x-wc-webhook-signature", "encoding: base64"]),
    ("zoom", &[
        "type: hmac", SECRET_COMMENT, SECRET, "signature_header: x-zm-signature", "sig_prefix: v0=",
        "signed: \"v0:{ts}:{body}\"", "timestamp_header: x-zm-request-timestamp",
    ]),
];

#[derive(Debug, Args)]
pub(super) struct InitArgs {
    /// The provider of the first source, and its id. Default: a Standard Webhooks source with the id demo
    #[arg(long, value_name = "NAME")]
    #[arg(value_parser = PossibleValuesParser::new(providers()))]
    provider: Option<String>,
    /// The file to create
    #[arg(long, env = "ANKUSA_CONFIG", hide_env_values = true, value_name = "FILE")]
    #[arg(default_value = "ankusa.yml")]
    config: PathBuf,
    /// The directory of the store. Default: ANKUSA_DATA_DIR, else /var/lib/ankusa for a file under /etc, else data next to ankusa.yml, or NAME.data next to NAME.yml
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
}

fn presets() -> impl Iterator<Item = (&'static str, Preset)> {
    VerifyType::ALL.into_iter().filter_map(|kind| Some((kind.as_str(), kind.preset()?)))
}

fn providers() -> BTreeSet<&'static str> {
    presets().map(|(name, _)| name).chain(OTHERS.iter().map(|(name, _)| *name)).collect()
}

pub(super) fn run(args: &InitArgs) -> ExitCode {
    let path = args.config.display();
    match write(args) {
        Ok(instructions) => return print(&instructions),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => print_error(format_args!(
            "{path} exists and was not changed; name a new file with --config"
        )),
        Err(error) => print_error(format_args!("cannot write {path}: {error}")),
    }
    ExitCode::FAILURE
}

/// Creates the files, and returns the instructions.
fn write(args: &InitArgs) -> io::Result<String> {
    let provider = args.provider.as_deref().unwrap_or("standard_webhooks");
    let id = source_id(args.provider.as_deref().unwrap_or("demo"));
    let id = id.map_err(|_| io::Error::other(NO_RANDOMNESS))?;
    let (id, path) = (id.as_str(), shell_word(args.config.display()));
    let preset = presets().find(|(name, _)| *name == provider).map(|(_, preset)| preset);
    // The variable would override any other directory at the start.
    let variable = std::env::var_os("ANKUSA_DATA_DIR").filter(|value| !value.is_empty());
    let variable = variable.map(std::path::absolute).transpose()?;
    let mut layout = Layout::new(&args.config, args.data_dir.as_deref().or(variable.as_deref()))?;
    let text = configuration(id, provider, preset.as_ref(), &mut layout);
    layout.create(&text.map_err(|_| io::Error::other(NO_RANDOMNESS))?)?;
    if let Some(other) = variable.filter(|other| *other != layout.data_dir) {
        print_error(format_args!(
            "warning: ANKUSA_DATA_DIR overrides the file, so the node would use {} instead; unset it before the start",
            other.display()
        ));
    }
    if layout.data_dir.join("default/store").exists() {
        print_error(
            "warning: the data directory already has a store, which this node would open; for a separate node, change \
             node.data_dir before the start",
        );
    }
    if !layout.has_room_for_socket() {
        print_error(
            "warning: the data directory's path is too long for the control socket, so `ankusa ctl` works only in the \
             node's working directory; set control.socket to a short absolute path",
        );
    }
    // A start as root would create a store that the service cannot open.
    let user =
        if layout.is_of_service() { "    # as the node's user, or start its service" } else { "" };
    let start = format!("ankusa start --config {path} &{user}");
    let next = if preset.is_some_and(|preset| matches!(preset.signer, Signer::Key(_))) {
        "Replace public_key with the provider's key first.\n".to_owned()
    } else if matches!(provider, "aws_sns" | "google_pubsub" | "jwt" | "paypal") {
        "Replace the example values under verify first.\n".to_owned()
    } else {
        format!("  ankusa send {id} --config {path}\n")
    };
    Ok(format!("Wrote {path}.\n{}Next:\n  {start}\n{next}", places(id, &args.config, &layout)))
}

/// Returns `name`, with a random suffix if only its URL protects the source.
fn source_id(name: &str) -> Result<String, Unspecified> {
    if OTHERS.iter().any(|(provider, block)| *provider == name && block.contains(&UNVERIFIED)) {
        return Ok(format!("{name}_{}", hex::encode(&random_key()?[..16])));
    }
    Ok(name.to_owned())
}

/// Lists where the data, the listeners and the secrets are.
fn places(id: &str, file: &Path, layout: &Layout) -> String {
    // Variables can move the ports.
    let located = Config::locate(file, &Environment::of_the_process()).ok();
    let secret = |name: &str| layout.secret_file(name).map(|path| path.display().to_string());
    let places = [
        ("Data", Some(layout.data_dir.display().to_string())),
        ("Hooks", located.as_ref().map(|it| urls::ingest(&it.http, it.http.port, id))),
        ("Provider's secret", secret(PROVIDER_SECRET)),
        ("Console", located.as_ref().map(|it| urls::console(&it.admin, it.admin.port))),
        ("Console's token", secret(ADMIN_TOKEN)),
    ];
    let lines =
        places.into_iter().filter_map(|(name, place)| Some(format!("  {name:<19}{}\n", place?)));
    lines.collect()
}

/// Returns the `verify` block, without its tolerance.
fn verify_lines(
    id: &str,
    provider: &str,
    preset: Option<&Preset>,
    layout: &mut Layout,
) -> Result<Vec<String>, Unspecified> {
    let mut lines = vec!["verify:".to_owned()];
    if let Some(preset) = preset {
        lines.push(format!("  type: {provider}"));
        lines.extend(key_lines(preset.signer, layout)?);
        if preset.descriptor.signed.covers_url() {
            lines.push(format!("  {URL_COMMENT}"));
            lines.push(format!("  url: https://hooks.example/webhooks/{id}"));
        }
    } else if let Some((_, block)) = OTHERS.iter().find(|(name, _)| *name == provider) {
        for line in *block {
            let mut line = format!("  {line}").replace("@ID@", id);
            if line.contains("@SECRET@") {
                let user = if provider == "okta" { "okta:" } else { "" };
                let secret = format!("{user}{}", hex::encode(random_key()?));
                line = line.replace("@SECRET@", &layout.add_secret(PROVIDER_SECRET, secret));
            }
            lines.push(line);
        }
    }
    Ok(lines)
}

fn configuration(
    id: &str,
    provider: &str,
    preset: Option<&Preset>,
    layout: &mut Layout,
) -> Result<String, Unspecified> {
    let source = source_lines(id, provider, preset, layout)?.join("\n    ");
    Ok(TEMPLATE
        .replace("@ID@", id)
        .replace("@CONTROL@", if layout.has_room_for_socket() { "" } else { SHORT_SOCKET })
        .replace("@SOURCE@", &source)
        .replace("@ADMIN_TOKEN@", &layout.add_secret(ADMIN_TOKEN, hex::encode(random_key()?)))
        .replace("@SINK_SECRET@", &layout.add_secret("worker-secret", whsec()?))
        .replace("@DATA_DIR@", &quoted(&layout.data_dir.to_string_lossy())))
}

/// Returns the source, without its sinks.
fn source_lines(
    id: &str,
    provider: &str,
    preset: Option<&Preset>,
    layout: &mut Layout,
) -> Result<Vec<String>, Unspecified> {
    let mut lines = verify_lines(id, provider, preset, layout)?;
    let tolerance = match provider {
        "discord" => Some(900),
        "linear" => Some(28_800),
        "sendgrid" => Some(86_400),
        _other => None,
    };
    if let Some(seconds) = tolerance {
        lines.push(
            "  # Covers the provider's retries, which may keep their first timestamp.".into(),
        );
        lines.push(format!("  tolerance_seconds: {seconds}"));
    }
    // Discord requires a 401, and the others are not verified.
    if !matches!(provider, "discord" | "mailchimp" | "microsoft_graph") {
        lines.push(
            "# Keeps a hook that fails verification, so that a wrong secret loses none.".into(),
        );
        lines.push("on_verify_failure: quarantine".into());
    }
    let handshake = match provider {
        "asana" | "cloudevents" | "discord" | "dropbox" | "event_grid" | "mailchimp"
        | "microsoft_graph" | "okta" | "slack" | "standard_webhooks" | "trello" | "woocommerce"
        | "zoom" => Some(provider.to_owned()),
        "meta" => {
            let token = layout.add_secret("verify-token", hex::encode(random_key()?));
            Some(format!("meta, verify_token: {token}"))
        }
        "twitter" => Some("twitter_crc".to_owned()),
        _other => None,
    };
    if let Some(handshake) = handshake {
        lines.push("# Responds when the provider validates the URL.".into());
        lines.push(format!("handshake: {{type: {handshake}}}"));
    }
    if let Some(dedupe) = dedupe(provider) {
        lines.push(
            "# The location of the event's id. A retry with a known id is not stored again.".into(),
        );
        lines.push(format!("dedupe: {dedupe}"));
    }
    if preset_names().contains(&provider) {
        lines.push("# The location of the event's type, for searches and filters.".into());
        lines.push(format!("event_type: {provider}"));
    }
    if let Some((reason, limit)) = body_limit(provider) {
        lines.extend([format!("# {reason}"), format!("max_body_bytes: {limit}")]);
    }
    if provider == "svix" {
        lines.push(
            "# A worker's Svix library would check the provider's headers instead of the node's."
                .into(),
        );
        lines.push("forward_headers: []".into());
    }
    Ok(lines)
}

/// Returns the `secret` or `public_key` line, after its comment.
fn key_lines(signer: Signer, layout: &mut Layout) -> Result<[String; 2], Unspecified> {
    let public_key = match signer {
        Signer::Hmac(_, decode) => {
            let secret = match decode {
                SecretDecode::WhsecBase64 => whsec()?,
                SecretDecode::Raw | SecretDecode::Hex | SecretDecode::Base64 => {
                    hex::encode(random_key()?)
                }
            };
            let reference = layout.add_secret(PROVIDER_SECRET, secret);
            return Ok([format!("  {SECRET_COMMENT}"), format!("  secret: {reference}")]);
        }
        Signer::Key(Algorithm::Ed25519) => hex::encode(Ed25519KeyPair::generate()?.public_key()),
        // No preset uses RSA.
        Signer::Key(Algorithm::EcdsaP256 | Algorithm::Rsa(_)) => {
            let pair = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_ASN1_SIGNING)?;
            STANDARD.encode(pair.public_key().as_der()?.as_ref())
        }
    };
    let comment = "  # Replace this with the provider's key. Its private key was discarded, so it rejects every hook.";
    Ok([comment.to_owned(), format!("  public_key: \"{public_key}\"")])
}

/// Returns the comment and the value of `max_body_bytes`, if the provider's hooks can exceed the default.
fn body_limit(provider: &str) -> Option<(&str, &str)> {
    match provider {
        "gitlab" => Some(("GitLab's own limit. It does not retry a rejected hook.", "25MiB")),
        "google_pubsub" => Some(("Fits a message of 10 MB in base64.", "16MiB")),
        "mailgun" => {
            Some(("Fits a route's post of a 25 MB message, with its parsed fields.", "32MiB"))
        }
        _other => None,
    }
}

fn dedupe(provider: &str) -> Option<&str> {
    match provider {
        "github" | "shopify" | "standard_webhooks" | "stripe" | "svix" => Some(provider),
        "google_pubsub" => Some("{json: message.messageId}"),
        "intercom" | "paypal" => Some("{json: id}"),
        "okta" => Some("{json: eventId}"),
        "telegram" => Some("{json: update_id}"),
        "trello" => Some("{json: action.id}"),
        "gitlab" => Some("{header: idempotency-key}"),
        "paddle" | "slack" | "square" => Some("{json: event_id}"),
        "linear" => Some("{header: linear-delivery}"),
        "stream" => Some("{header: x-webhook-id}"),
        "zendesk" => Some("{header: x-zendesk-webhook-invocation-id}"),
        _other => None,
    }
}
