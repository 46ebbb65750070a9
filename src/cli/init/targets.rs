//! The values of `--worker` and `--store`, and the sections that each needs.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, ToSocketAddrs};
use std::path::PathBuf;

use ankusa_actors::model::egress::{Egress, EgressConfig};
use url::{Host, Url};

use super::layout::quoted;
use super::source;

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

/// Names with these ends are private, also if they resolve only where the node runs.
const PRIVATE_DOMAINS: [&str; 5] = [".home.arpa", ".internal", ".lan", ".local", ".svc"];

/// One value of `--worker`.
#[derive(Clone, Debug)]
pub(super) struct Worker {
    /// `None` for the worker of every provider that has none of its own.
    provider: Option<&'static str>,
    url: Url,
}

impl Worker {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        // A URL's query can contain `=` too.
        let Some((name, url)) = text.split_once('=').filter(|(name, _)| !name.contains([':', '/']))
        else {
            return Ok(Self { provider: None, url: worker(text)? });
        };
        let provider =
            source::provider(name).ok_or_else(|| format!("'{name}' is not a provider"))?;
        Ok(Self { provider: Some(provider), url: worker(url)? })
    }

    /// Returns the URL of a provider's worker.
    pub(super) fn of(workers: &[Self], provider: &str) -> Option<Url> {
        let find = |provider| workers.iter().find(|it| it.provider == provider);
        find(Some(provider)).or_else(|| find(None)).map(|it| it.url.clone())
    }

    /// Checks that each provider has exactly one worker, unless there are no workers.
    pub(super) fn check(workers: &[Self], providers: &[String]) -> Result<(), String> {
        let mut seen = BTreeSet::new();
        for worker in workers {
            return Err(match (worker.provider, seen.insert(worker.provider)) {
                (None, false) => {
                    "several workers name no provider; write each as --worker PROVIDER=URL"
                        .to_owned()
                }
                (Some(name), false) => {
                    format!("{name} has several workers; add the others to its sinks afterwards")
                }
                (Some(name), true) if !providers.iter().any(|it| it == name) => {
                    format!("--worker {name}=URL needs --provider {name}")
                }
                (_, true) => continue,
            });
        }
        match providers.iter().find(|it| !workers.is_empty() && Self::of(workers, it).is_none()) {
            Some(name) => Err(format!("{name} has no worker; add --worker {name}=URL")),
            None => Ok(()),
        }
    }
}

fn worker(text: &str) -> Result<Url, &'static str> {
    let url = Url::parse(text.trim()).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    let url =
        url.ok_or("must start with https:// or http://, as in https://worker.example/hooks")?;
    if url.authority().contains('@') || text.contains("${") {
        return Err("must have no user, password or variable; add those to the file afterwards");
    }
    Ok(url)
}

/// Returns the `egress` section that the workers need, if any.
pub(super) fn egress<'a>(workers: impl IntoIterator<Item = &'a Url>) -> Option<String> {
    let guard = Egress::new(&EgressConfig::default()).ok()?;
    let is_denied = |address: IpAddr| guard.check(address).is_err();
    let (mut is_plain, mut is_private, mut addresses) = (false, false, Vec::<IpAddr>::new());
    for worker in workers {
        is_plain |= worker.scheme() == "http";
        match worker.host()? {
            Host::Ipv4(address) => addresses.push(address.into()),
            Host::Ipv6(address) => addresses.push(address.into()),
            Host::Domain(name) => match name.trim_end_matches('.') {
                name if name.rsplit('.').next() == Some("localhost") => {
                    addresses.extend([IpAddr::V4(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()]);
                }
                name if name.ends_with(".example") => {}
                // A private name, such as that of a container, can get another address at any time.
                name => {
                    is_private |= !name.contains('.')
                        || PRIVATE_DOMAINS.iter().any(|end| name.ends_with(end))
                        || (name, 0)
                            .to_socket_addrs()
                            .into_iter()
                            .flatten()
                            .any(|it| is_denied(it.ip()));
                }
            },
        }
    }
    let denied: BTreeSet<_> = addresses.into_iter().filter(|it| is_denied(*it)).collect();
    let denied: Vec<_> = denied.iter().map(|address| format!("\"{address}\"")).collect();
    let allow = format!("allow: [{}]", denied.join(", "));
    let rules = [
        (is_plain, "allow_http: true"),
        (is_private, "allow_private: true"),
        (!denied.is_empty(), &allow),
    ];
    let rules: Vec<_> =
        rules.into_iter().filter_map(|(applies, rule)| applies.then_some(rule)).collect();
    (!rules.is_empty()).then(|| format!("egress: {{{}}}", rules.join(", ")))
}

#[derive(Clone, Debug)]
pub(super) struct Store {
    kind: &'static str,
    keys: Vec<(String, String)>,
    /// The parts of `storage.key_prefix`.
    prefix: Vec<String>,
    pub(super) directory: Option<PathBuf>,
}

impl Store {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let url = match Url::parse(text) {
            Ok(url) if url.scheme() != "file" => url,
            Ok(url) => return Self::local(url.to_file_path().map_err(|()| STORE_FORMS)?),
            Err(_) if text.contains("://") || text.starts_with('~') => {
                return Err(STORE_FORMS.into());
            }
            Err(_) => return Self::local(text.into()),
        };
        let (host, user) = (url.host_str().ok_or(STORE_FORMS)?, url.username());
        let mut prefix: Vec<String> =
            url.path().split('/').filter(|part| !part.is_empty()).map(str::to_owned).collect();
        let container = prefix.first().cloned().unwrap_or_default();
        let (kind, keys) = match (url.scheme(), host.strip_suffix(".blob.core.windows.net")) {
            _ if url.port().is_some() || url.password().is_some() => return Err(STORE_FORMS.into()),
            ("oci", _) => {
                ("oci", vec![("bucket", user), ("namespace", host), ("auth", "instance_principal")])
            }
            _ if !user.is_empty() => return Err(STORE_FORMS.into()),
            ("s3", _) => ("s3", vec![("bucket", host)]),
            ("gs" | "gcs", _) => ("gcs", vec![("bucket", host)]),
            ("https", Some(account)) if !prefix.is_empty() => {
                prefix.remove(0);
                (
                    "azure",
                    vec![
                        ("account_name", account),
                        ("container", &container),
                        ("auth", "managed_identity"),
                    ],
                )
            }
            _other => return Err(STORE_FORMS.into()),
        };
        let mut keys: Vec<_> =
            keys.into_iter().map(|(key, it)| (key.to_owned(), it.to_owned())).collect();
        for (key, value) in url.query_pairs().into_owned() {
            if !STORE_KEYS.contains(&key.as_str()) || value.contains("${") {
                return Err(format!(
                    "the query can set only {}, without variables",
                    STORE_KEYS.join(", ")
                ));
            }
            keys.retain(|(known, _)| *known != key);
            keys.push((key, value));
        }
        let (store, name) = (Self { kind, keys, prefix, directory: None }, host.to_lowercase());
        let is_server =
            name.parse::<IpAddr>().is_ok() || SERVER_DOMAINS.iter().any(|end| name.ends_with(end));
        store.endpoint_hint().filter(|_| is_server).map_or(Ok(store), Err)
    }

    /// Returns how to write the URL, if the bucket's name could be that of a host.
    pub(super) fn endpoint_hint(&self) -> Option<String> {
        let value = |name: &str| self.keys.iter().find(|(key, _)| key == name).map(|it| &it.1);
        let name = value("bucket").filter(|it| it.contains('.') || *it == "localhost")?;
        let host = name.to_lowercase();
        let is_known = SERVER_DOMAINS.iter().any(|end| host.ends_with(end));
        // A virtual host starts with the bucket's name.
        let dot = [".s3.", ".s3-", ".storage.googleapis."].iter().find_map(|it| host.rfind(it));
        let (bucket, server) = dot
            .filter(|_| is_known)
            .map_or(("BUCKET", name.as_str()), |at| (&host[..at], &host[at + 1..]));
        let region = server
            .strip_suffix(".amazonaws.com")
            .and_then(|it| it.get("s3.".len()..)?.rsplit('.').next());
        let region = region.map(|it| format!("&region={it}")).unwrap_or_default();
        let url = match self.kind {
            "s3" => format!("s3://{bucket}/PREFIX?endpoint=https://{server}{region}"),
            "gcs" if host.ends_with(".googleapis.com") => format!("gs://{bucket}/PREFIX"),
            _ => return None,
        };
        value("endpoint")
            .is_none()
            .then(|| format!("{name} is read as the bucket's name. For a server, write '{url}'"))
    }

    fn local(directory: PathBuf) -> Result<Self, String> {
        let directory = std::path::absolute(directory).map_err(|_| STORE_FORMS)?;
        let keys = vec![("root".to_owned(), directory.display().to_string())];
        Ok(Self { kind: "local", keys, prefix: Vec::new(), directory: Some(directory) })
    }

    /// Returns the last part of the prefix, as far as it is a valid `intake.node_id`.
    pub(super) fn node_id(&self) -> Option<String> {
        self.prefix.last().map(|name| name.to_ascii_lowercase().chars().take(64).collect())
    }

    /// Appends a part to the prefix.
    pub(super) fn below(mut self, part: &str) -> Self {
        self.prefix.push(part.to_owned());
        self
    }

    /// Adds this store to the section `storage` of `settings`.
    pub(super) fn added_to(&self, settings: &str) -> String {
        let mut open = self.section();
        open.pop();
        settings.replacen("storage: {", &format!("{open}, "), 1)
    }

    fn section(&self) -> String {
        let keys: Vec<_> =
            self.keys.iter().map(|(key, it)| format!("{key}: {}", quoted(it))).collect();
        let prefix = format!("key_prefix: {}, ", quoted(&(self.prefix.join("/") + "/")));
        let (kind, prefix) = (self.kind, if self.prefix.is_empty() { "" } else { &prefix });
        format!("storage: {{type: {kind}, {prefix}{kind}: {{{}}}}}", keys.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_gets_the_narrowest_rule_that_reaches_it() {
        for (url, rule) in [
            ("https://worker.example/hooks", ""),
            ("http://8.8.8.8/", "egress: {allow_http: true}"),
            ("https://10.1.2.3:8443/", r#"egress: {allow: ["10.1.2.3"]}"#),
            ("http://LOCALHOST:8080", r#"egress: {allow_http: true, allow: ["127.0.0.1", "::1"]}"#),
            ("http://worker:8080", "egress: {allow_http: true, allow_private: true}"),
            ("https://worker.default.svc", "egress: {allow_private: true}"),
        ] {
            assert_eq!(egress([&worker(url).unwrap()]).unwrap_or_default(), rule, "{url}");
        }
        for url in ["worker:8080/hooks", "127.0.0.1", "https://a:b@worker", "https://w/?a=${B}"] {
            assert!(worker(url).is_err(), "{url}");
        }
    }

    #[test]
    fn a_host_in_place_of_a_bucket_gets_the_form_with_an_endpoint() {
        let hint = |rest: &str| Store::parse(&format!("s3://{rest}")).map(|it| it.endpoint_hint());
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
            assert!(Store::parse(url).unwrap_err().ends_with(meant), "{url}");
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
                Store::parse(url).unwrap().section(),
                format!("storage: {{type: {section}}}")
            );
        }
        assert_eq!(Store::parse("s3://hooks/eu/Node-A").unwrap().node_id().unwrap(), "node-a");
        let wrong = "s3:/hooks s3://k:s@hooks s3://minio:9000/hooks s3://hooks?secret_access_key=a az://hooks https://s3.example/hooks ~/a";
        for url in wrong.split(' ') {
            assert!(Store::parse(url).is_err(), "{url}");
        }
    }
}
