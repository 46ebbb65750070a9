//! The EC2 instance role, from the metadata service with session tokens (IMDSv2).

use std::sync::atomic::{AtomicBool, Ordering};

use ankusa_core::model::percent;
use ankusa_core::ports::BlobError;
use bytes::Bytes;
use http::{HeaderValue, Method};
use reqwest::Request;
use serde::Deserialize;
use tokio::time::Instant;
use url::Url;

use super::super::address::endpoint_url;
use super::super::signing::Keys;
use super::profile::Profile;
use super::{CredentialFields, Environment};
use crate::answer::{Answer, one_line};
use crate::cached::Fetched;
use crate::side::SideChannel;
use crate::spec_error::BlobSpecError;

/// The address of the metadata service on every instance.
const ENDPOINT: &str = "http://169.254.169.254";

/// The lifetime of the session token for one fetch, in seconds.
const TOKEN_TTL_S: &str = "60";

const TOKEN_TTL_HEADER: &str = "x-aws-ec2-metadata-token-ttl-seconds";
const TOKEN_HEADER: &str = "x-aws-ec2-metadata-token";

const ROLES_PATH: &str = "latest/meta-data/iam/security-credentials/";

/// The response with the token is dropped after so many hops. The default of one does not cross a container's bridge.
const HOP_LIMIT: &str = "; in a container on EC2, raise the instance's metadata hop limit to 2";

pub(super) struct InstanceRole {
    endpoint: Url,
    /// Set when the service has shown that this host has a role, or may have one.
    may_have_role: AtomicBool,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RoleKeys {
    code: Option<String>,
    access_key_id: Option<String>,
    secret_access_key: Option<String>,
    token: Option<String>,
    expiration: Option<String>,
}

impl InstanceRole {
    /// Returns the metadata service that the environment configures, or `None` if it is disabled.
    ///
    /// # Errors
    /// The endpoint is not a valid URL.
    pub(super) fn of(environment: &Environment) -> Result<Option<Self>, BlobSpecError> {
        if environment.is_true("AWS_EC2_METADATA_DISABLED") {
            return Ok(None);
        }

        let variable = "AWS_EC2_METADATA_SERVICE_ENDPOINT";
        let endpoint = environment.get(variable).unwrap_or_else(|| ENDPOINT.to_owned());
        let mut endpoint = endpoint_url(&endpoint)
            .map_err(|text| BlobSpecError::new("access_key_id", format!("{variable}: {text}")))?;

        // The endpoint's path is a prefix of every request path.
        let path = format!("{}/", endpoint.path().trim_end_matches('/'));
        endpoint.set_path(&path);
        Ok(Some(Self { endpoint, may_have_role: AtomicBool::new(false) }))
    }

    /// Returns the keys of the role, or those of `profile` on a host without a role. An outage of the service after it
    /// has named a role never switches the principal.
    pub(super) async fn fetch_or(
        &self,
        profile: Option<&Profile>,
        side: &SideChannel,
        deadline: Instant,
    ) -> Result<Fetched<Keys>, BlobError> {
        let error = match self.fetch(side, deadline).await {
            Ok(keys) => return Ok(keys),
            Err(error) => error,
        };

        let Some(profile) = profile else { return Err(error) };
        if self.may_have_role.load(Ordering::Relaxed) {
            return Err(error);
        }

        match (profile.fetch().await, error) {
            (Ok(Some(keys)), error) => {
                tracing::warn!(%error, "no EC2 instance role found; using the default AWS profile");
                Ok(keys)
            }
            // The profile is unusable too. Report both causes, as the kind of error that the metadata service caused.
            (Err(BlobError::Forbidden(also)), BlobError::Forbidden(why)) => {
                Err(BlobError::Forbidden(format!("{why}; {also}")))
            }
            (Err(BlobError::Forbidden(also)), BlobError::Transport(why)) => {
                Err(BlobError::Transport(format!("{why}; {also}")))
            }
            (Ok(None) | Err(_), error) => Err(error),
        }
    }

    /// Requests a session token, then the name of the role, and then the role's keys.
    ///
    /// # Errors
    /// `forbidden` if the instance has no role; `transport` if the service does not respond.
    async fn fetch(
        &self,
        side: &SideChannel,
        deadline: Instant,
    ) -> Result<Fetched<Keys>, BlobError> {
        let mut request = self.request(Method::PUT, "latest/api/token");
        request.headers_mut().insert(TOKEN_TTL_HEADER, HeaderValue::from_static(TOKEN_TTL_S));
        let token = self.body_of(side.ask_with_hint(request, deadline, HOP_LIMIT).await?)?;
        let token = HeaderValue::from_bytes(&token).map_err(|_| {
            BlobError::Transport(
                "the instance metadata token is not a valid header value".to_owned(),
            )
        })?;

        let roles =
            self.body_of(side.ask(self.get_request(ROLES_PATH, &token), deadline).await?)?;
        let Some(role) = parse_role(&roles) else {
            return Err(BlobError::Forbidden("the instance has no role".to_owned()));
        };
        self.may_have_role.store(true, Ordering::Relaxed);

        let path = format!("{ROLES_PATH}{}", percent::encode(&role));
        let keys = self.body_of(side.ask(self.get_request(&path, &token), deadline).await?)?;
        parse_instance_keys(&keys)
    }

    fn request(&self, method: Method, path: &str) -> Request {
        let mut url = self.endpoint.clone();
        url.set_path(&format!("{}{path}", self.endpoint.path()));
        Request::new(method, url)
    }

    fn get_request(&self, path: &str, token: &HeaderValue) -> Request {
        let mut request = self.request(Method::GET, path);
        request.headers_mut().insert(TOKEN_HEADER, token.clone());
        request
    }

    /// Returns the body of a successful response.
    fn body_of(&self, answer: Answer) -> Result<Bytes, BlobError> {
        match answer.status.as_u16() {
            200 => Ok(answer.body),
            // There is no role, or no such service.
            403..=405 => Err(BlobError::Forbidden(format!(
                "the instance metadata service returned no credentials: {}",
                answer.status
            ))),
            // The service exists but is failing, so it is not known whether the host has a role.
            _other => {
                self.may_have_role.store(true, Ordering::Relaxed);
                Err(BlobError::Transport(format!(
                    "the instance metadata service returned {}",
                    answer.status
                )))
            }
        }
    }
}

/// Returns the first role in the instance's list.
pub fn parse_role(roles: &[u8]) -> Option<String> {
    let roles = String::from_utf8_lossy(roles);
    roles.lines().map(str::trim).find(|role| !role.is_empty()).map(str::to_owned)
}

/// Parses the keys of a role.
///
/// # Errors
/// `transport` if they are incomplete, `forbidden` if the instance reports that it has none.
pub fn parse_instance_keys(json: &[u8]) -> Result<Fetched<Keys>, BlobError> {
    parse_keys_of("the instance metadata service", json)
}

/// Parses the JSON that instances and container endpoints share. `source` names the sender in errors.
pub(super) fn parse_keys_of(source: &str, json: &[u8]) -> Result<Fetched<Keys>, BlobError> {
    let invalid =
        |why: &str| BlobError::Transport(format!("{source} returned invalid credentials: {why}"));

    // Quote nothing from the response: it may contain part of the keys.
    let fields: RoleKeys =
        serde_json::from_slice(json).map_err(|_| invalid("not the expected JSON"))?;
    if let Some(code) = fields.code.as_deref()
        && code != "Success"
    {
        let why = format!("{source} cannot assume its role: {}", one_line(code));
        return Err(BlobError::Forbidden(why));
    }

    let fields = CredentialFields {
        access_key_id: fields.access_key_id,
        secret_access_key: fields.secret_access_key,
        session_token: fields.token,
        expiration: fields.expiration,
    };
    fields.keys().ok_or_else(|| invalid("a field is missing"))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn the_keys_of_a_role_are_read_if_they_are_whole() {
        let json = r#"{"Code":"Success","LastUpdated":"x","Type":"AWS-HMAC","AccessKeyId":"a","SecretAccessKey":"s",
            "Token":"t","Expiration":"1970-01-01T00:00:02Z"}"#;
        let value = Keys {
            access_key_id: "a".into(),
            secret_access_key: "s".into(),
            session_token: Some("t".into()),
        };
        assert_eq!(
            parse_instance_keys(json.as_bytes()),
            Ok(Fetched { value, expires_at_ms: Some(2_000) })
        );
        let failed = json.replace("Success", "AssumeRoleUnauthorizedAccess");
        assert_eq!(
            parse_instance_keys(failed.as_bytes()).unwrap_err().to_string(),
            "forbidden: the instance metadata service cannot assume its role: AssumeRoleUnauthorizedAccess"
        );
        let half = parse_instance_keys(br#"{"Code":"Success","SecretAccessKey":["secret"]}"#);
        assert!(!half.unwrap_err().to_string().contains("secret"));
        let half = parse_instance_keys(br#""secret""#);
        assert!(!half.unwrap_err().to_string().contains("secret"));
        let failed = json.replace("Success", &"x".repeat(9_999));
        assert!(parse_instance_keys(failed.as_bytes()).unwrap_err().to_string().len() < 400);
        for wrong in ["", "[]", "{}", &json.replace("Token", "Tokens")] {
            assert_eq!(
                parse_instance_keys(wrong.as_bytes()).unwrap_err().as_str(),
                "transport",
                "{wrong}"
            );
        }
    }
}
