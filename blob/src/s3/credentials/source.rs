//! Selects the credential source of an S3 store. The selection sends no request and holds while the node runs.

use super::super::signing::Keys;
use super::super::spec::{S3Auth, S3Spec};
use super::Environment;
use super::container::Container;
use super::instance::Instance;
use super::location::endpoint_variable;
use super::profile::Profile;
use super::web_identity::WebIdentity;
use crate::environment::CredentialReport;
use crate::spec_error::BlobSpecError;

pub(super) enum Source {
    /// Keys that never change, and their origin.
    Fixed(Keys, &'static str),
    Remote(Remote),
    /// No credentials, with the reason. Requests fail, but the node starts and accepts hooks.
    Unusable(String),
    /// A profile that is unusable for this reason until its files are rewritten.
    UnusableProfile(Profile, String),
}

/// A source whose keys can be fetched again.
pub(super) enum Remote {
    WebIdentity(WebIdentity),
    Profile(Profile),
    Container(Container),
    /// The instance role, with the default profile for a host that has no role.
    Instance(Instance, Option<Profile>),
}

/// Returns the first source that is configured.
///
/// # Errors
/// A source is incomplete, or the `profile` key names an unusable profile.
pub(super) fn select(spec: &S3Spec, environment: &Environment) -> Result<Source, BlobSpecError> {
    if let (Some(id), Some(secret)) = (&spec.access_key_id, &spec.secret_access_key) {
        let keys = keys(id.clone(), secret.clone(), spec.session_token.clone());
        return Ok(Source::Fixed(keys, "access_key_id in the configuration"));
    }
    if spec.auth == S3Auth::Instance {
        let disabled = "is instance, but AWS_EC2_METADATA_DISABLED is true";
        let instance = Instance::of(environment)?.ok_or(BlobSpecError::new("auth", disabled))?;
        return Ok(Source::Remote(Remote::Instance(instance, None)));
    }
    let profile = Profile::of(spec, environment);
    if spec.profile.is_some() {
        let keys = profile.keys().and_then(|keys| keys.ok_or_else(|| no_keys(&profile)));
        keys.map_err(|why| BlobSpecError::new("profile", why))?;
        return Ok(Source::Remote(Remote::Profile(profile)));
    }
    if let Some(keys) = keys_in(environment)? {
        return Ok(Source::Fixed(keys, "AWS_ACCESS_KEY_ID"));
    }
    if let Some(identity) = WebIdentity::of(environment, spec)? {
        return Ok(Source::Remote(Remote::WebIdentity(identity)));
    }
    if let Some(source) = profile.is_selected.then(|| of_profile(&profile)).flatten() {
        return Ok(source);
    }
    match Container::of(environment) {
        Ok(Some(container)) => return Ok(Source::Remote(Remote::Container(container))),
        Ok(None) => {}
        Err(why) => return Ok(Source::Unusable(why)),
    }
    Ok(match Instance::of(environment)? {
        Some(instance) => Source::Remote(Remote::Instance(instance, Some(profile))),
        None => of_profile(&profile).unwrap_or_else(|| {
            let why = "no credentials in the configuration, the environment or an AWS profile, and \
                       AWS_EC2_METADATA_DISABLED is true";
            Source::Unusable(why.to_owned())
        }),
    })
}

fn of_profile(profile: &Profile) -> Option<Source> {
    match profile.keys() {
        Ok(keys) => keys.map(|_| Source::Remote(Remote::Profile(profile.clone()))),
        Err(why) => Some(Source::UnusableProfile(profile.clone(), why)),
    }
}

pub(super) fn no_keys(profile: &Profile) -> String {
    format!("AWS profile {:?} has no credentials", profile.name)
}

fn keys_in(environment: &Environment) -> Result<Option<Keys>, BlobSpecError> {
    let wrong = |text: &str| Err(BlobSpecError::new("access_key_id", text));
    match (environment.get("AWS_ACCESS_KEY_ID"), environment.get("AWS_SECRET_ACCESS_KEY")) {
        (Some(id), Some(secret)) => {
            Ok(Some(keys(id, secret, environment.get("AWS_SESSION_TOKEN"))))
        }
        (Some(_), None) => wrong("AWS_ACCESS_KEY_ID is set, and AWS_SECRET_ACCESS_KEY is not"),
        (None, Some(_)) => wrong("AWS_SECRET_ACCESS_KEY is set, and AWS_ACCESS_KEY_ID is not"),
        (None, None) => Ok(None),
    }
}

const fn keys(access_key_id: String, secret_access_key: String, token: Option<String>) -> Keys {
    Keys { access_key_id, secret_access_key, session_token: token }
}

/// Describes the source that a store of `spec` uses in `environment`.
pub fn report(spec: &S3Spec, environment: &Environment) -> CredentialReport {
    let mut warnings = Vec::new();
    let source = select(spec, environment).unwrap_or_else(|why| Source::Unusable(why.to_string()));
    if let Source::Remote(Remote::Container(_) | Remote::Instance(_, Some(_))) = &source {
        let profile = Profile::of(spec, environment);
        if profile.is_selected {
            warnings.push(format!("{}; using the container or instance role", no_keys(&profile)));
        } else if matches!(profile.keys(), Ok(Some(_))) {
            let text = "a container or instance role takes precedence over the default AWS profile; \
                        set profile: default to use the profile directly";
            warnings.push(text.to_owned());
        }
    }
    if let Some((variable, _)) = endpoint_variable(environment).filter(|_| spec.endpoint.is_none())
    {
        warnings.push(format!(
            "{variable} is ignored because access_key_id is configured, so requests go to AWS; set \
             endpoint: \"${{{variable}}}\" to use it"
        ));
    }
    let source = match source {
        Source::Fixed(_, origin) => origin.to_owned(),
        Source::Remote(Remote::WebIdentity(identity)) => {
            format!("web identity for {}", identity.role_arn)
        }
        Source::Remote(Remote::Profile(profile)) => format!("AWS profile {}", profile.name),
        Source::Remote(Remote::Container(container)) => {
            format!("container role ({})", container.variable)
        }
        Source::Remote(Remote::Instance(..)) => "EC2 instance role".to_owned(),
        Source::Unusable(why) | Source::UnusableProfile(_, why) => {
            warnings.push(format!("every request will fail: {why}"));
            "none".to_owned()
        }
    };
    CredentialReport { source, warnings }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn sources_are_selected_in_order() {
        let home = tempfile::tempdir().unwrap();
        let keys = "aws_access_key_id = a\naws_secret_access_key = s";
        let profiles = format!("[default]\n{keys}\n[p]\n{keys}\n[sso]\nsso_session = s\n[bare]");
        std::fs::create_dir(home.path().join(".aws")).unwrap();
        std::fs::write(home.path().join(".aws/credentials"), profiles).unwrap();
        let all = [
            ("AWS_ACCESS_KEY_ID", "a"),
            ("AWS_SECRET_ACCESS_KEY", "s"),
            ("AWS_WEB_IDENTITY_TOKEN_FILE", "/token"),
            ("AWS_ROLE_ARN", "arn"),
            ("AWS_PROFILE", "p"),
            ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://127.0.0.1:1"),
            ("HOME", home.path().to_str().unwrap()),
        ];
        let with = |name, value| [&all[5..], &[(name, value)]].concat();
        let auto = S3Spec::default();
        let some = |text: &str| Some(text.to_owned());
        let own = S3Spec { access_key_id: some("a"), secret_access_key: some("s"), ..auto.clone() };
        let named = S3Spec { profile: some("default"), ..auto.clone() };
        let instance = S3Spec { auth: S3Auth::Instance, ..auto.clone() };
        let container = "container role (AWS_CONTAINER_CREDENTIALS_FULL_URI)";
        let disabled = ("AWS_EC2_METADATA_DISABLED", "true");
        for (spec, variables, source, warning) in [
            (&own, &all[..], "access_key_id in the configuration", None),
            (&named, &all, "AWS profile default", None),
            (&instance, &all, "EC2 instance role", None),
            (&auto, &all, "AWS_ACCESS_KEY_ID", None),
            (&auto, &all[2..], "web identity for arn", None),
            (&auto, &all[3..], "AWS profile p", None),
            (
                &auto,
                &with("AWS_SHARED_CREDENTIALS_FILE", "~/.aws/credentials"),
                "AWS profile default",
                None,
            ),
            (&auto, &with("AWS_PROFILE", "sso"), "none", Some("uses sso_session")),
            (&auto, &with("AWS_PROFILE", "typo"), "none", Some("\"typo\" not found")),
            (&auto, &with("AWS_PROFILE", "bare"), container, Some("\"bare\" has no credentials")),
            (&auto, &all[5..6], container, None),
            (&auto, &[(all[5].0, "http://keys.example")], "none", Some("must be an https URL")),
            (&auto, &all[6..], "EC2 instance role", Some("set profile: default")),
            (&auto, &[("AWS_ACCESS_KEY_ID", "")], "EC2 instance role", None),
            (&auto, &[all[6], disabled], "AWS profile default", None),
            (&auto, &[disabled], "none", Some("no credentials in")),
        ] {
            let report = report(spec, &Environment::of(variables));
            assert_eq!(report.source, source, "{variables:?}");
            assert_eq!(report.warnings.len(), usize::from(warning.is_some()), "{report:?}");
            assert!(warning.is_none_or(|text| report.warnings[0].contains(text)), "{report:?}");
        }
        for (spec, variables, why) in [
            (&auto, &all[..1], "access_key_id: AWS_ACCESS_KEY_ID is set, and"),
            (&auto, &all[1..], "access_key_id: AWS_SECRET_ACCESS_KEY is set, and"),
            (&auto, &all[2..3], "access_key_id: AWS_WEB_IDENTITY_TOKEN_FILE is set, and"),
            (&named, &[], "profile: AWS profile \"default\" not found: HOME is not set"),
            (&instance, &[disabled], "auth: is instance, but"),
        ] {
            let error = select(spec, &Environment::of(variables)).err().unwrap().to_string();
            assert!(error.starts_with(why), "{error}");
        }
    }
}
