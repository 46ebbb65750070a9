//! Profiles in the shared AWS `credentials` and `config` files.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use ankusa_core::ports::BlobError;

use super::super::signing::Keys;
use super::super::spec::{S3Spec, is_one_word};
use super::Environment;
use crate::cached::Fetched;
use crate::credential_file;

const CREDENTIALS_FILE: &str = "AWS_SHARED_CREDENTIALS_FILE";
const CONFIG_FILE: &str = "AWS_CONFIG_FILE";

/// Settings that select another principal than the profile's access keys, if it has any.
const UNSUPPORTED_SETTINGS: [&str; 5] =
    ["web_identity_token_file", "role_arn", "sso_session", "sso_start_url", "login_session"];

pub(super) type ProfileSettings = BTreeMap<String, String>;

/// The two files, which name their sections differently.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ProfileFile {
    Config,
    Credentials,
}

/// The name of a profile and the files that can define it.
#[derive(Clone)]
pub(super) struct Profile {
    pub(super) name: String,
    /// Whether a key or `AWS_PROFILE` names it. It must exist then.
    is_named: bool,
    /// Whether a key or any variable selects it. Otherwise it is the default profile in the home directory.
    pub(super) is_selected: bool,
    config_file: Option<PathBuf>,
    credentials_file: Option<PathBuf>,
}

impl Profile {
    pub(super) fn of(spec: &S3Spec, environment: &Environment) -> Self {
        let home = environment.get("HOME").map(PathBuf::from);
        let file = |variable: &str, default: &str| {
            let path = environment.get(variable).unwrap_or_else(|| default.to_owned());
            match path.strip_prefix("~/") {
                Some(below) => home.as_ref().map(|home| home.join(below)),
                None => Some(PathBuf::from(path)),
            }
        };

        let name = spec.profile.clone().or_else(|| environment.get("AWS_PROFILE"));
        let is_named = name.is_some();
        Self {
            name: name.unwrap_or_else(|| "default".to_owned()),
            is_named,
            is_selected: is_named || environment.first(&[CREDENTIALS_FILE, CONFIG_FILE]).is_some(),
            config_file: file(CONFIG_FILE, "~/.aws/config"),
            credentials_file: file(CREDENTIALS_FILE, "~/.aws/credentials"),
        }
    }

    /// Reads the profile's settings. The credentials file overrides the config file.
    ///
    /// # Errors
    /// A file is unreadable or malformed, or a named profile is in neither.
    pub(super) fn settings(&self) -> Result<ProfileSettings, String> {
        let mut found: Option<ProfileSettings> = None;
        let mut searched = Vec::new();
        for (path, file) in [
            (&self.config_file, ProfileFile::Config),
            (&self.credentials_file, ProfileFile::Credentials),
        ] {
            let Some(path) = path else { continue };
            searched.push(path.display().to_string());
            let section = self
                .read_section(path, file)
                .map_err(|why| format!("{}: {why}", path.display()))?;
            if let Some(settings) = section {
                found.get_or_insert_default().extend(settings);
            }
        }

        if found.is_none() && self.is_named {
            let name = &self.name;
            if searched.is_empty() {
                return Err(format!("AWS profile {name:?} not found: HOME is not set"));
            }
            return Err(format!("AWS profile {name:?} not found in {}", searched.join(" or ")));
        }
        Ok(found.unwrap_or_default())
    }

    /// Reads the profile's section of one file; `None` if the file or the section does not exist.
    fn read_section(
        &self,
        path: &Path,
        file: ProfileFile,
    ) -> Result<Option<ProfileSettings>, String> {
        match credential_file::read(path) {
            Ok(text) => parse_section(&text, &self.name, file),
            Err(error)
                if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) =>
            {
                Ok(None)
            }
            Err(error) => Err(error.to_string()),
        }
    }

    /// Reads the profile's access keys; `None` if it defines no credentials.
    ///
    /// # Errors
    /// It cannot be read, is incomplete, or defines an unsupported kind of credentials.
    pub(super) fn keys(&self) -> Result<Option<Keys>, String> {
        let settings = self.settings()?;
        let name = &self.name;

        // Reject these settings even if the profile has keys, which would sign as the wrong principal.
        let unsupported = |kind: &str| {
            format!(
                "AWS profile {name:?} uses {kind}, which is not supported; use a profile with \
                 aws_access_key_id and aws_secret_access_key, or another credential source"
            )
        };
        if let Some(kind) = UNSUPPORTED_SETTINGS.iter().find(|kind| settings.contains_key(**kind)) {
            return Err(unsupported(kind));
        }

        let setting = |key: &str| match settings.get(key) {
            Some(value) if !is_one_word(value) => {
                Err(format!("AWS profile {name:?}: {key} contains spaces or non-ASCII characters"))
            }
            value => Ok(value.cloned()),
        };
        let session_token = setting("aws_session_token")?.or(setting("aws_security_token")?);
        let access_key_id = setting("aws_access_key_id")?;
        let secret_access_key = setting("aws_secret_access_key")?;

        match (access_key_id, secret_access_key) {
            (Some(access_key_id), Some(secret_access_key)) => {
                Ok(Some(Keys { access_key_id, secret_access_key, session_token }))
            }
            (None, None) if settings.contains_key("credential_process") => {
                Err(unsupported("credential_process"))
            }
            (None, None) => Ok(None),
            (Some(_), None) => Err(format!("AWS profile {name:?} has no aws_secret_access_key")),
            (None, Some(_)) => Err(format!("AWS profile {name:?} has no aws_access_key_id")),
        }
    }

    /// Reads the keys. The files carry no expiry, so they are read again when the store rejects the keys.
    pub(super) async fn fetch(&self) -> Result<Option<Fetched<Keys>>, BlobError> {
        let profile = self.clone();
        let keys = credential_file::blocking(move || profile.keys().map_err(BlobError::Forbidden));
        Ok(keys.await?.map(|value| Fetched { value, expires_at_ms: None }))
    }
}

/// Returns the non-empty settings of one profile in an INI file; `None` if the file has no such section.
/// Errors give a line number and never the line, which can hold a secret.
fn parse_section(
    text: &str,
    profile: &str,
    file: ProfileFile,
) -> Result<Option<ProfileSettings>, String> {
    let mut found: Option<ProfileSettings> = None;
    let mut is_in_profile = false;
    // The indentation of a setting without a value, such as `s3 =`. Deeper lines belong to it.
    let mut parent_indent = None;

    let text = text.replace("\r\n", "\n");
    for (number, raw_line) in (1..).zip(text.split(['\n', '\r'])) {
        let line = without_comment(raw_line).trim();

        // A header starts a section. The profile exists even if its section is empty.
        if let Some(header) = line.strip_prefix('[') {
            let (header, _) =
                header.split_once(']').ok_or_else(|| format!("line {number}: expected ]"))?;
            is_in_profile = profile_name(header.trim(), file) == Some(profile);
            parent_indent = None;
            if is_in_profile {
                found.get_or_insert_default();
            }
            continue;
        }

        // Lines of other profiles and nested settings are not parsed, so they may be malformed.
        let indent = raw_line.len() - raw_line.trim_start().len();
        let is_nested = parent_indent.is_some_and(|parent| indent > parent);
        if !is_in_profile || line.is_empty() || is_nested {
            continue;
        }

        let (key, value) = line
            .split_once(['=', ':'])
            .ok_or_else(|| format!("line {number}: expected name = value"))?;
        let value = unquoted(value.trim());
        if value.is_empty() {
            parent_indent = Some(indent);
        } else {
            parent_indent = None;
            found.get_or_insert_default().insert(key.trim().to_lowercase(), value.to_owned());
        }
    }
    Ok(found)
}

/// The config file writes `[profile name]` and `[default]`; the credentials file writes `[name]`.
fn profile_name(header: &str, file: ProfileFile) -> Option<&str> {
    if file == ProfileFile::Credentials || header == "default" {
        return Some(header);
    }
    let (kind, name) = header.split_once(char::is_whitespace)?;
    if kind == "profile" { Some(unquoted(name.trim())) } else { None }
}

/// A comment starts with `#` or `;` at the start of a line or after white space.
fn without_comment(line: &str) -> &str {
    for (index, _) in line.match_indices(['#', ';']) {
        let (before, _) = line.split_at(index);
        if before.is_empty() || before.ends_with(char::is_whitespace) {
            return before;
        }
    }
    line
}

fn unquoted(text: &str) -> &str {
    let inside = |quote: char| text.strip_circumfix(quote, quote);
    inside('"').or_else(|| inside('\'')).unwrap_or(text)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn keys(config: &str, credentials: &str) -> Result<Option<String>, String> {
        let home = tempfile::tempdir().unwrap();
        std::fs::create_dir(home.path().join(".aws")).unwrap();
        std::fs::write(home.path().join(".aws/config"), config).unwrap();
        std::fs::write(home.path().join(".aws/credentials"), credentials).unwrap();
        let home = home.path().to_str().unwrap();
        let environment = Environment::of(&[("HOME", home), ("AWS_PROFILE", "p")]);
        let keys = Profile::of(&S3Spec::default(), &environment).keys();
        let shown = |keys: Keys| format!("{} {}", keys.access_key_id, keys.secret_access_key);
        keys.map(|keys| keys.map(shown)).map_err(|why| why.replace(home, "~"))
    }

    const KEYS: &str = "aws_access_key_id = id\naws_secret_access_key = s/+=#\n";

    #[test]
    fn keys_are_read_from_either_file_however_they_are_written() {
        for (config, credentials) in [
            ("", &*format!("[default]\naws_access_key_id=other\n[p]\n{KEYS}[q]\nmalformed")),
            ("", &format!("\u{feff}[p]\n{KEYS}").replace('\n', "\r\n")),
            ("", "# c\n[ p ] ; c\n  AWS_ACCESS_KEY_ID=id # c\n\taws_secret_access_key: \"s/+=#\""),
            (&format!("[profile  \"p\"]\ns3 =\n  role_arn = nested\n{KEYS}"), ""),
            (
                "[profile p]\naws_access_key_id = old\ncredential_process = x",
                &format!("[p]\n{KEYS}"),
            ),
        ] {
            assert_eq!(keys(config, credentials), Ok(Some("id s/+=#".into())), "{credentials}");
        }
        assert_eq!(keys("[profile p]\nregion = eu-west-1", ""), Ok(None));
    }

    #[test]
    fn an_unusable_profile_is_an_error_that_names_the_cause() {
        let with_keys = format!("[p]\n{KEYS}");
        for (config, credentials, why) in [
            ("[profile p]\nrole_arn = a\nsource_profile = p", &*with_keys, "uses role_arn, which"),
            ("[profile p]\nsso_session = a", "", "uses sso_session, which"),
            ("[profile p]\ncredential_process = a", "", "uses credential_process, which"),
            (&with_keys, "", "\"p\" not found in ~/.aws/config or ~/.aws/credentials"),
            ("", "[p]\naws_access_key_id = id", "has no aws_secret_access_key"),
            ("", "[p]\naws_access_key_id = hush hush", "aws_access_key_id contains spaces"),
            ("", "[p]\r\n\r\nhush", "~/.aws/credentials: line 3: expected name = value"),
            ("", "[p]\n[q\n", "line 2: expected ]"),
        ] {
            let error = keys(config, credentials).unwrap_err();
            assert!(error.contains(why) && !error.contains("hush"), "{error}");
        }
    }
}
