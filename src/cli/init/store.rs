//! The value of `--store`, and the settings that it needs.

use std::net::IpAddr;
use std::path::PathBuf;

use url::Url;

use crate::sources::provider_block::quoted;
use crate::sources::recommended;

/// The comments about the archive. `--add` finds the first in the files of earlier releases too.
pub(super) const LOCAL_COMMENT: &str = "# The archive is under data_dir, and there are no backups. With `ankusa init --store`, a node survives the loss of its host.";
const STORE_COMMENT: &str = "# Holds the archive, the backups and the intake log. Each node needs its own place and node_id.";
const BACKUPS_ONLY_COMMENT: &str = "# The archive is under data_dir. Each node needs its own key_prefix and node_id in the bucket of its backups.";

const STORE_FORMS: &str = "write s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, https://ACCOUNT.blob.core.windows.net/CONTAINER/PREFIX, \
    oci://BUCKET@NAMESPACE/PREFIX?region=REGION or a directory. For another server than Amazon S3, add ?endpoint=https://HOST";

/// The keys that the query of a bucket's URL may set. None is a secret.
const STORE_KEYS: [&str; 4] = ["auth", "endpoint", "path_style", "region"];

/// The domains of object stores. A name in one of them is a server, although a bucket's name can have dots too.
const SERVER_DOMAINS: [&str; 6] = [
    ".amazonaws.com",
    ".backblazeb2.com",
    ".cloudflarestorage.com",
    ".digitaloceanspaces.com",
    ".googleapis.com",
    ".wasabisys.com",
];

/// The longest `intake.node_id`.
const MAX_NODE_ID_CHARS: usize = 64;

/// Whether a lowercase host name is in the domain of a known object store.
fn is_known_server(host: &str) -> bool {
    SERVER_DOMAINS.iter().any(|end| host.ends_with(end))
}

/// The value of `--store`.
#[derive(Clone, Debug)]
pub(super) struct StoreArg {
    /// The value of `storage.type`.
    kind: &'static str,
    /// The keys and values of `storage.KIND`.
    keys: Vec<(String, String)>,
    /// The parts of `storage.key_prefix`.
    prefix: Vec<String>,
    pub(super) directory: Option<PathBuf>,
}

impl StoreArg {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let text = text.trim();
        match Url::parse(text) {
            Ok(url) if url.scheme() != "file" => Self::remote(&url),
            Ok(url) => Self::local(url.to_file_path().map_err(|()| STORE_FORMS)?),
            Err(_) if text.contains("://") || text.starts_with('~') => Err(STORE_FORMS.into()),
            Err(_) => Self::local(text.into()),
        }
    }

    fn remote(url: &Url) -> Result<Self, String> {
        let host = url.host_str().ok_or(STORE_FORMS)?;
        let mut store = Self::without_query(url, host).ok_or(STORE_FORMS)?;

        for (key, value) in url.query_pairs().into_owned() {
            if !STORE_KEYS.contains(&key.as_str()) || value.contains("${") {
                return Err(format!(
                    "the query can set only {}, without variables",
                    STORE_KEYS.join(", ")
                ));
            }
            store.keys.retain(|(known, _)| *known != key);
            store.keys.push((key, value));
        }

        // The hint is an error if the name is certainly that of a server. Otherwise `init` prints it as a warning.
        let name = host.to_lowercase();
        let is_server = name.parse::<IpAddr>().is_ok() || is_known_server(&name);
        match store.endpoint_hint() {
            Some(hint) if is_server => Err(hint),
            Some(_) | None => Ok(store),
        }
    }

    /// Returns `None` if the URL has none of the forms in [`STORE_FORMS`].
    fn without_query(url: &Url, host: &str) -> Option<Self> {
        // Only the URL of OCI has a user, which is its bucket.
        let user = url.username();
        let has_other_user = !user.is_empty() && url.scheme() != "oci";
        if url.port().is_some() || url.password().is_some() || has_other_user {
            return None;
        }

        let mut path = url.path().split('/').filter(|part| !part.is_empty());
        let (kind, keys) = match url.scheme() {
            "s3" => ("s3", vec![("bucket", host)]),
            "gs" | "gcs" => ("gcs", vec![("bucket", host)]),
            "oci" => {
                ("oci", vec![("bucket", user), ("namespace", host), ("auth", "instance_principal")])
            }
            "https" => {
                let account = host.strip_suffix(".blob.core.windows.net")?;
                let container = path.next()?;
                let keys = vec![
                    ("account_name", account),
                    ("container", container),
                    ("auth", "managed_identity"),
                ];
                ("azure", keys)
            }
            _other => return None,
        };

        Some(Self {
            kind,
            keys: keys.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
            prefix: path.map(str::to_owned).collect(),
            directory: None,
        })
    }

    fn value(&self, name: &str) -> Option<&str> {
        self.keys.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// Returns how to write the URL, if the bucket's name could be that of a host.
    pub(super) fn endpoint_hint(&self) -> Option<String> {
        let name = self.value("bucket")?;
        let could_be_host = name.contains('.') || name == "localhost";
        if !could_be_host || self.value("endpoint").is_some() {
            return None;
        }

        // A virtual host starts with the bucket's name.
        let host = name.to_lowercase();
        let dot = [".s3.", ".s3-", ".storage.googleapis."].iter().find_map(|mark| host.rfind(mark));
        let (bucket, server) = match dot {
            Some(at) if is_known_server(&host) => (&host[..at], &host[at + 1..]),
            Some(_) | None => ("BUCKET", name),
        };

        let url = match self.kind {
            "s3" => {
                let region = amazon_region(server).map(|region| format!("&region={region}"));
                let region = region.unwrap_or_default();
                format!("s3://{bucket}/PREFIX?endpoint=https://{server}{region}")
            }
            "gcs" if host.ends_with(".googleapis.com") => format!("gs://{bucket}/PREFIX"),
            _ => return None,
        };
        Some(format!("{name} is read as the bucket's name. For a server, write '{url}'"))
    }

    fn local(directory: PathBuf) -> Result<Self, String> {
        let directory = std::path::absolute(directory).map_err(|_| STORE_FORMS)?;
        let keys = vec![("root".to_owned(), directory.display().to_string())];
        Ok(Self { kind: "local", keys, prefix: Vec::new(), directory: Some(directory) })
    }

    /// Returns the last part of the prefix, as far as it is a valid `intake.node_id`.
    fn node_id(&self) -> Option<String> {
        self.prefix
            .last()
            .map(|name| name.to_ascii_lowercase().chars().take(MAX_NODE_ID_CHARS).collect())
    }

    /// Appends a part to the prefix.
    pub(super) fn below(mut self, part: &str) -> Self {
        self.prefix.push(part.to_owned());
        self
    }

    /// Returns the section `storage` of a single node, and the recommended settings that depend on it.
    pub(super) fn settings(&self) -> String {
        let settings = recommended::with_store().replace("node-a", &self.written_node_id());
        format!("{STORE_COMMENT}\n{}", self.added_to(&settings))
    }

    /// Like [`Self::settings`], for a store without conditional writes, which can hold only backups.
    pub(super) fn backup_settings(&self) -> String {
        let (kind, prefix, node_id) = (self.kind, self.prefix_entry(), self.written_node_id());
        let secrets = recommended::section("secrets");
        let backup = recommended::section("backup").trim_end_matches('}');
        format!(
            "{BACKUPS_ONLY_COMMENT}\n\
             storage: {{type: local{prefix}}}\n\
             intake: {{node_id: {node_id}}}\n\
             {secrets}\n\
             # The bucket has no conditional writes, so it can hold no archive or intake log, and would fail the probe.\n\
             {backup}, store: {{type: {kind}, probe: false, {}}}}}\n",
            self.block()
        )
    }

    fn written_node_id(&self) -> String {
        self.node_id().map_or("node-a".to_owned(), |id| quoted(&id))
    }

    /// Adds this store to the section `storage` of `settings`.
    pub(super) fn added_to(&self, settings: &str) -> String {
        // Remove the closing brace, so that the keys of `settings` follow.
        let mut open = self.section();
        open.pop();
        settings.replacen("storage: {", &format!("{open}, "), 1)
    }

    fn section(&self) -> String {
        format!("storage: {{type: {}{}, {}}}", self.kind, self.prefix_entry(), self.block())
    }

    /// Returns `key_prefix` with a comma before it, or nothing.
    fn prefix_entry(&self) -> String {
        if self.prefix.is_empty() {
            return String::new();
        }
        format!(", key_prefix: {}", quoted(&(self.prefix.join("/") + "/")))
    }

    fn block(&self) -> String {
        let keys: Vec<_> =
            self.keys.iter().map(|(key, value)| format!("{key}: {}", quoted(value))).collect();
        format!("{}: {{{}}}", self.kind, keys.join(", "))
    }
}

/// Returns the region in a name such as `s3.eu-west-1.amazonaws.com`.
fn amazon_region(server: &str) -> Option<&str> {
    let service = server.strip_suffix(".amazonaws.com")?;
    service.get("s3.".len()..)?.rsplit('.').next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_in_place_of_a_bucket_gets_the_form_with_an_endpoint() {
        let hint =
            |rest: &str| StoreArg::parse(&format!("s3://{rest}")).map(|it| it.endpoint_hint());
        for host in ["s3.eu-west-1.amazonaws.com", "A.R2.CloudflareStorage.com", "192.0.2.1"] {
            assert!(hint(host).unwrap_err().contains(&format!("?endpoint=https://{host}")));
        }
        for (url, meant) in [
            (
                "s3://a.b.s3.eu-west-1.amazonaws.com/p",
                "'s3://a.b/PREFIX?endpoint=https://s3.eu-west-1.amazonaws.com&region=eu-west-1'",
            ),
            ("gs://storage.googleapis.com/hooks", "'gs://BUCKET/PREFIX'"),
            ("gs://hooks.storage.googleapis.com", "'gs://hooks/PREFIX'"),
        ] {
            assert!(StoreArg::parse(url).unwrap_err().ends_with(meant), "{url}");
        }
        assert!(hint("minio.example.com/hooks").unwrap().is_some());
        assert_eq!([hint("hooks/a.b"), hint("a.b?endpoint=https://c")], [Ok(None), Ok(None)]);
    }

    #[test]
    fn a_store_is_a_bucket_or_a_directory() {
        for (url, section) in [
            ("S3://hooks//eu/Node-A/", r#"s3, key_prefix: "eu/Node-A/", s3: {bucket: "hooks"}"#),
            ("s3://hooks?region=auto", r#"s3, s3: {bucket: "hooks", region: "auto"}"#),
            ("gs://hooks/a", r#"gcs, key_prefix: "a/", gcs: {bucket: "hooks"}"#),
            (
                "https://acme.blob.core.windows.net/hooks?auth=sas",
                r#"azure, azure: {account_name: "acme", container: "hooks", auth: "sas"}"#,
            ),
            ("file:///mnt/a%20b", r#"local, local: {root: "/mnt/a b"}"#),
        ] {
            assert_eq!(
                StoreArg::parse(url).unwrap().section(),
                format!("storage: {{type: {section}}}")
            );
        }
        assert_eq!(StoreArg::parse("s3://hooks/eu/Node-A").unwrap().node_id().unwrap(), "node-a");
        let wrong = "s3:/hooks s3://k:s@hooks s3://minio:9000/hooks s3://hooks?secret_access_key=a az://hooks https://s3.example/hooks ~/a";
        for url in wrong.split(' ') {
            assert!(StoreArg::parse(url).is_err(), "{url}");
        }
    }
}
