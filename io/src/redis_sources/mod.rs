//! The shared source store on Redis.
//!
//! | Name | Content |
//! | --- | --- |
//! | `<namespace>:sources` | A hash of the entries, by source id |
//! | `<namespace>:revisions` | A hash of the counters, by source id |
//! | `<namespace>:version` | The version, in decimal |
//! | `<namespace>:nodes`, `<namespace>:node:<token>` | The running nodes, see [`members`] |
//! | Channel `<namespace>` | The version after each write |

mod members;
mod peers;

use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard};
use std::time::Duration;

use ankusa_actors::model::shared_source::MAX_REVISION;
use ankusa_actors::model::sink_spec::SinkTls;
use ankusa_actors::ports::{
    PeerResponder, PeerResponses, SharedEntry, SharedError, SharedHead, SharedSources,
    SharedSubscription, SharedWrite,
};
use ankusa_actors::ports::{lock, panics};
use async_trait::async_trait;
use redis::aio::MultiplexedConnection;
use redis::{
    AsyncConnectionConfig, Client, ClientTlsConfig, Cmd, FromRedisValue, RedisError, RedisResult,
    Script, ScriptInvocation, TlsCertificates,
};
use tokio::time::{Instant, timeout};

use crate::credentials::{CredentialFiles, Rebuild, Rotating, read_pem};

/// Entries per `HSCAN`.
const SCAN_ENTRIES: usize = 1_000;

/// The longest delay of a stop, after which the lease is left to expire.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);

// Every script here gets the keys `sources`, `revisions` and `version`, in this order. A failed notification is ignored,
// because the write before it is not undone and each node also polls the version.
static HEAD: LazyLock<Script> = LazyLock::new(|| {
    Script::new("return {redis.call('GET', KEYS[3]) or '0', redis.call('HLEN', KEYS[1])}")
});
static GET: LazyLock<Script> = LazyLock::new(|| {
    Script::new(
        "return {redis.call('HGET', KEYS[1], ARGV[1]), redis.call('HGET', KEYS[2], ARGV[1]) or '0'}",
    )
});
static REPLACE: LazyLock<Script> = LazyLock::new(|| {
    Script::new(
        "local channel, id, existed, before, old_counter, exists, after, counter, max = unpack(ARGV)
         local value = redis.call('HGET', KEYS[1], id)
         if value ~= (existed == '1' and before) then return {'conflict', 0, 0} end
         if (redis.call('HGET', KEYS[2], id) or '0') ~= old_counter then return {'conflict', 0, 0} end
         if exists == '1' and not value and redis.call('HLEN', KEYS[1]) >= tonumber(max) then
           return {'full', 0, 0}
         end
         local version = redis.call('INCR', KEYS[3])
         if exists == '1' then redis.call('HSET', KEYS[1], id, after) else redis.call('HDEL', KEYS[1], id) end
         redis.call('HSET', KEYS[2], id, counter)
         redis.pcall('PUBLISH', channel, version)
         return {'written', version, redis.call('HLEN', KEYS[1])}",
    )
});
static REFILL: LazyLock<Script> = LazyLock::new(|| {
    Script::new(
        "if redis.call('HLEN', KEYS[1]) > 0 then return 0 end
         if tonumber(redis.call('GET', KEYS[3]) or '0') >= tonumber(ARGV[2]) then return 0 end
         redis.call('SET', KEYS[3], ARGV[2])
         for at = 3, #ARGV, 2 do redis.call('HSET', KEYS[1], ARGV[at], ARGV[at + 1]) end
         redis.pcall('PUBLISH', ARGV[1], ARGV[2])
         return 1",
    )
});

pub struct RedisSettings<'a> {
    pub url: &'a str,
    pub tls: &'a SinkTls,
    /// Relative to the section.
    pub files: CredentialFiles,
    pub namespace: String,
    /// The limit of one request, including its connection.
    pub timeout: Duration,
    /// The limit of reading every entry.
    pub load_timeout: Duration,
}

/// Cheap to clone. It connects at its first request.
#[derive(Clone)]
pub struct RedisSources(Arc<RedisState>);

struct RedisState {
    /// The password and the TLS files are read again for each connection.
    client: Rotating<Client>,
    link: Mutex<CommandLink>,
    namespace: String,
    timeout: Duration,
    load_timeout: Duration,
    /// Identifies this node's own queries.
    token: u64,
}

/// The connection for commands.
#[derive(Default)]
struct CommandLink {
    connection: Option<MultiplexedConnection>,
    has_failed: bool,
    /// The time at which a connection last replaced one that had failed. The server may be another one since.
    replaced_at: Option<Instant>,
}

enum RedisRequest<'a> {
    Command(&'a Cmd),
    Script(&'a ScriptInvocation<'a>),
}

/// A configuration error. It does not quote the URL, which may contain a password.
struct InvalidSetting {
    /// Relative to the section.
    key: &'static str,
    why: String,
}

impl InvalidSetting {
    fn new(key: &'static str, why: impl Into<String>) -> Self {
        Self { key, why: why.into() }
    }
}

impl RedisSources {
    /// # Errors
    /// The invalid key of the section, and the reason. Neither quotes the URL.
    pub fn new(settings: RedisSettings<'_>) -> Result<Self, (&'static str, String)> {
        let RedisSettings { url, tls, files, namespace, timeout, load_timeout } = settings;
        let first = build_client(url, tls).map_err(|invalid| (invalid.key, invalid.why))?;

        let url = url.to_owned();
        let tls = tls.clone();
        let client = Rotating::new(first, files, Rebuild::Always, move |values| {
            let client = build_client(values.get("url").unwrap_or(&url), &tls);
            client.map_err(|InvalidSetting { key, why }| format!("{key}: {why}"))
        });

        let state = RedisState {
            client,
            link: Mutex::default(),
            namespace,
            timeout,
            load_timeout,
            token: rand::random(),
        };
        Ok(Self(Arc::new(state)))
    }

    fn key(&self, name: &str) -> String {
        format!("{}:{name}", self.0.namespace)
    }

    /// Prepares a call of one of the scripts above, with their common keys.
    fn script<'a>(&self, script: &'a Script) -> ScriptInvocation<'a> {
        let mut invocation = script.prepare_invoke();
        for name in ["sources", "revisions", "version"] {
            invocation.key(self.key(name));
        }
        invocation
    }

    fn error(&self, why: &dyn std::fmt::Display) -> SharedError {
        let client = self.0.client.current();
        let address = client.get_connection_info().addr();
        SharedError { message: format!("Redis at {address}: {why}"), is_timeout: false }
    }

    fn timeout_error(&self, why: &str) -> SharedError {
        SharedError { is_timeout: true, ..self.error(&why) }
    }

    /// Runs `work` within the time limit of one request.
    async fn with_timeout<T>(
        &self,
        work: impl Future<Output = RedisResult<T>>,
    ) -> Result<T, SharedError> {
        match timeout(self.0.timeout, work).await {
            Ok(result) => result.map_err(|error| self.error(&error)),
            Err(_) => Err(self.timeout_error("no response within source_store.timeout_ms")),
        }
    }

    fn link(&self) -> MutexGuard<'_, CommandLink> {
        lock(&self.0.link)
    }

    /// Sends a request once. After any failure the next request reconnects, which also finds a new primary.
    async fn send<T: FromRedisValue>(&self, request: &RedisRequest<'_>) -> Result<T, SharedError> {
        let cached = self.link().connection.clone();
        let exchange = async {
            let mut connection = match cached {
                Some(connection) => connection,
                None => self.connect().await?,
            };
            match request {
                RedisRequest::Command(command) => command.query_async(&mut connection).await,
                RedisRequest::Script(script) => script.invoke_async(&mut connection).await,
            }
        };

        self.with_timeout(exchange).await.inspect_err(|_| {
            let mut link = self.link();
            link.connection = None;
            link.has_failed = true;
        })
    }

    async fn connect(&self) -> Result<MultiplexedConnection, RedisError> {
        let config =
            AsyncConnectionConfig::new().set_connection_timeout(None).set_response_timeout(None);
        let client = self.0.client.reread().await;
        let connection = client.get_multiplexed_async_connection_with_config(&config).await?;

        let mut link = self.link();
        link.connection = Some(connection.clone());
        if std::mem::take(&mut link.has_failed) {
            link.replaced_at = Some(Instant::now());
        }
        Ok(connection)
    }

    /// Sends a request that is safe to repeat. The first attempt may find that the server has closed an idle connection.
    async fn send_with_retry<T: FromRedisValue>(
        &self,
        request: RedisRequest<'_>,
    ) -> Result<T, SharedError> {
        match self.send(&request).await {
            Ok(value) => return Ok(value),
            Err(error) if error.is_timeout => return Err(error),
            Err(_) => {}
        }
        self.send(&request).await
    }

    /// Reads the hash `name` within the time limit of a load.
    async fn load_hash(&self, name: &str) -> Result<BTreeMap<String, Vec<u8>>, SharedError> {
        let timed_out = "the sources were not loaded within source_store.load_timeout_ms";
        let loaded = timeout(self.0.load_timeout, self.scan(name)).await;
        loaded.unwrap_or_else(|_| Err(self.timeout_error(timed_out)))
    }

    async fn scan(&self, name: &str) -> Result<BTreeMap<String, Vec<u8>>, SharedError> {
        let mut entries = BTreeMap::new();
        let mut cursor = 0_u64;
        loop {
            let mut command = redis::cmd("HSCAN");
            command.arg(self.key(name)).arg(cursor).arg("COUNT").arg(SCAN_ENTRIES);
            let (next, page): (u64, HashMap<Vec<u8>, Vec<u8>>) =
                self.send(&RedisRequest::Command(&command)).await?;
            for (id, value) in page {
                entries.insert(id.escape_ascii().to_string(), value);
            }

            if next == 0 {
                return Ok(entries);
            }
            cursor = next;
        }
    }
}

fn build_client(url: &str, tls: &SinkTls) -> Result<Arc<Client>, InvalidSetting> {
    let has_scheme = ["redis://", "rediss://"].iter().any(|scheme| url.starts_with(scheme));
    let client = match Client::open(url) {
        Ok(client) if has_scheme && !url.contains('#') => client,
        Ok(_) | Err(_) => {
            let expected = "must be redis://[[USER]:PASSWORD@]HOST[:PORT][/DB], or rediss:// for TLS; \
                            percent-encode special characters in the password";
            return Err(InvalidSetting::new("url", expected));
        }
    };
    if tls.is_empty() {
        return Ok(Arc::new(client));
    }

    if !url.starts_with("rediss://") {
        return Err(InvalidSetting::new("tls", "requires a rediss:// URL"));
    }
    let client = Client::build_with_tls(url, certificates(tls)?);
    client.map(Arc::new).map_err(|error| InvalidSetting::new("tls", error.to_string()))
}

fn certificates(tls: &SinkTls) -> Result<TlsCertificates, InvalidSetting> {
    let client_tls = match (&tls.cert_file, &tls.key_file) {
        (None, None) => None,
        (Some(certificate), Some(key)) => Some(ClientTlsConfig {
            client_cert: read_tls_file("tls.cert_file", certificate)?,
            client_key: read_tls_file("tls.key_file", key)?,
        }),
        (Some(_), None) => return Err(InvalidSetting::new("tls.cert_file", "requires key_file")),
        (None, Some(_)) => return Err(InvalidSetting::new("tls.key_file", "requires cert_file")),
    };
    let root_cert = match tls.ca_file.as_deref() {
        Some(path) => Some(read_tls_file("tls.ca_file", path)?),
        None => None,
    };
    Ok(TlsCertificates { client_tls, root_cert })
}

/// Reads the PEM file that the setting `key` names.
fn read_tls_file(key: &'static str, path: &Path) -> Result<Vec<u8>, InvalidSetting> {
    let invalid = |why: String| InvalidSetting::new(key, why);
    let bytes = read_pem(path)
        .map_err(|error| invalid(format!("cannot read {}: {error}", path.display())))?;
    if !String::from_utf8_lossy(&bytes).contains("-----BEGIN ") {
        return Err(invalid(format!("{} is not PEM", path.display())));
    }
    Ok(bytes)
}

#[async_trait]
impl SharedSources for RedisSources {
    async fn head(&self) -> Result<SharedHead, SharedError> {
        let (version, entries): (u64, usize) =
            self.send_with_retry(RedisRequest::Script(&self.script(&HEAD))).await?;
        Ok(SharedHead { version: version.min(u64::MAX - 1), entries })
    }

    async fn load(&self) -> Result<BTreeMap<String, Vec<u8>>, SharedError> {
        self.load_hash("sources").await
    }

    /// Omits a corrupt counter, which [`Self::get`] reports.
    async fn counters(&self) -> Result<BTreeMap<String, u64>, SharedError> {
        let mut counters = BTreeMap::new();
        for (id, bytes) in self.load_hash("revisions").await? {
            if let Ok(text) = str::from_utf8(&bytes)
                && let Ok(counter) = text.parse::<u64>()
                && counter <= MAX_REVISION
            {
                counters.insert(id, counter);
            }
        }
        Ok(counters)
    }

    async fn get(&self, id: &str) -> Result<SharedEntry, SharedError> {
        let mut script = self.script(&GET);
        script.arg(id);
        let (value, counter): (Option<Vec<u8>>, u64) =
            self.send_with_retry(RedisRequest::Script(&script)).await?;
        if counter > MAX_REVISION {
            return Err(self.error(&format!("the revision of {id} is corrupt")));
        }
        Ok(SharedEntry { value, counter })
    }

    async fn replace(
        &self,
        id: &str,
        before: &SharedEntry,
        after: &SharedEntry,
        max_entries: usize,
    ) -> Result<SharedWrite, SharedError> {
        // The arguments are in the order in which the first line of the script names them.
        let mut script = self.script(&REPLACE);
        script.arg(&self.0.namespace).arg(id);
        for SharedEntry { value, counter } in [before, after] {
            let exists = if value.is_some() { "1" } else { "0" };
            script.arg(exists).arg(value.as_deref().unwrap_or_default()).arg(*counter);
        }
        script.arg(max_entries);

        // No retry: after a lost response, a second attempt would conflict with the first.
        let (result, version, entries): (String, u64, usize) =
            self.send(&RedisRequest::Script(&script)).await?;
        Ok(match result.as_str() {
            "written" => SharedWrite::Written(SharedHead { version, entries }),
            "full" => SharedWrite::Full,
            _conflict => SharedWrite::Conflict,
        })
    }

    async fn refill(&self, entries: &[(String, &[u8])], version: u64) -> Result<(), SharedError> {
        let mut script = self.script(&REFILL);
        script.arg(&self.0.namespace).arg(version);
        for (id, value) in entries {
            script.arg(id).arg(*value);
        }
        self.send(&RedisRequest::Script(&script)).await
    }

    fn subscribe(
        &self,
        changed: Arc<dyn Fn() + Send + Sync>,
        responder: Arc<dyn PeerResponder>,
    ) -> SharedSubscription {
        // Dropping the set aborts its task.
        let mut task = tokio::task::JoinSet::new();
        let store = self.clone();
        task.spawn(async move {
            // Restart the listener after a panic.
            loop {
                let listener = store.clone().listen(Arc::clone(&changed), Arc::clone(&responder));
                if !panics(listener).await {
                    return;
                }
            }
        });
        Box::new(task)
    }

    async fn leave(&self) {
        let _ = timeout(LEAVE_TIMEOUT, self.end_lease()).await;
    }

    async fn query_peers(&self, query: &str) -> Result<PeerResponses, SharedError> {
        self.query(query).await
    }
}
