//! Starts the peers on loopback, and reads their settings back from the running servers.

use std::fs;
use std::io::{self, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::process::{Signal, geteuid};
use serde_json::json;

use crate::bench::process::Process;
use crate::bench::protocol::{HOOKS, POSTGRES, RESTATE_PATH};
use crate::harness::drill::{CannotInject, OrCannot};
use crate::harness::ports;

const START_TIMEOUT: Duration = Duration::from_secs(60);
const START_POLL: Duration = Duration::from_millis(50);

/// The server's output, in its directory.
const LOG: &str = "server.log";

/// PostgreSQL does not run as root, so root starts it with this user and group id.
const NOBODY: u32 = 65_534;

const REDIS_SETTINGS: [&str; 5] = [
    "appendonly",
    "appendfsync",
    "no-appendfsync-on-rewrite",
    "auto-aof-rewrite-percentage",
    "save",
];

const POSTGRES_SETTINGS: &str = "select string_agg(name || '=' || current_setting(name), ', ') from pg_settings where name in \
    ('server_version', 'fsync', 'synchronous_commit', 'wal_sync_method', 'full_page_writes', 'commit_delay', 'wal_level', \
    'max_wal_size', 'shared_buffers', 'default_toast_compression')";

/// Restate accepts calls only for a registered service.
const RESTATE_SERVICE: &str = r#"
const sdk = require("@restatedev/restate-sdk");
const services = [sdk.service({ name: "hooks", handlers: { take: async () => {} } })];
require("http2").createServer(sdk.createEndpointHandler({ services })).listen(process.env.PORT, "127.0.0.1");
"#;

/// A command that prints the number of stored hooks.
type Count = Box<dyn Fn() -> Result<String, CannotInject>>;

/// A running peer. It is stopped when dropped.
pub(super) struct Server {
    pub(super) process: Process,
    pub(super) port: u16,
    pub(super) settings: String,
    count: Option<Count>,
    _service: Option<Process>,
}

impl Server {
    pub(super) fn redis(program: &Path, directory: &Path) -> Result<Self, CannotInject> {
        let [port] = ports::free()?;
        let mut command = Command::new(program);
        command.args(["--bind", "127.0.0.1", "--port", &port.to_string(), "--dir"]).arg(directory);
        command.args(["--appendonly", "yes", "--appendfsync", "always"]);
        // Snapshots and log rewrites would slow Redis down without making an ack more durable.
        command.args(["--save", "", "--auto-aof-rewrite-percentage", "0"]);
        let mut process = Process::of("Redis", &mut command, &directory.join(LOG))?;
        let cli = move |arguments: &[&str]| {
            let address = ["-h", "127.0.0.1", "-p", &port.to_string()];
            output(Command::new("redis-cli").args(address).args(arguments))
        };
        let info = retry(&mut process, directory, || cli(&["info", "server"]))?;
        let version = info.lines().filter(|line| line.starts_with("redis_version:"));
        let mut settings: Vec<String> = version.map(|line| line.replace(':', "=")).collect();
        for name in REDIS_SETTINGS {
            let reply = cli(&["config", "get", name])?;
            settings.push(format!("{name}={}", reply.lines().nth(1).unwrap_or("\"\"")));
        }
        let count: Count = Box::new(move || cli(&["xlen", HOOKS]));
        Ok(Self {
            process,
            port,
            settings: settings.join(", "),
            count: Some(count),
            _service: None,
        })
    }

    pub(super) fn postgres(program: &Path, directory: &Path) -> Result<Self, CannotInject> {
        let [port] = ports::free()?;
        let is_root = geteuid().is_root();
        if is_root {
            std::os::unix::fs::chown(directory, Some(NOBODY), Some(NOBODY))
                .or_cannot("change the owner of PostgreSQL's directory")?;
        }
        let unprivileged = |program: &Path| {
            let mut command = Command::new(program);
            command.env_clear().current_dir("/").arg("-D").arg(directory.join("data"));
            if is_root {
                command.uid(NOBODY).gid(NOBODY);
            }
            command
        };
        let mut initdb = unprivileged(&program.with_file_name("initdb"));
        output(initdb.args(["--auth=trust", "--no-locale", "--username", POSTGRES]))?;
        let mut command = unprivileged(program);
        command.args(["-h", "127.0.0.1", "-p", &port.to_string(), "-k", ""]);
        command.args(["-c", "fsync=on", "-c", "synchronous_commit=on"]);
        let mut process = Process::of("PostgreSQL", &mut command, &directory.join(LOG))?;
        // An immediate shutdown. SIGKILL would leave the backends and the shared memory behind.
        process.stop_signal = Signal::QUIT;
        let psql = program.with_file_name("psql");
        let query = move |sql: &str| {
            let address = ["-h", "127.0.0.1", "-p", &port.to_string(), "-U", POSTGRES];
            output(Command::new(&psql).env_clear().args(address).args(["-XAtc", sql]))
        };
        let settings = retry(&mut process, directory, || query(POSTGRES_SETTINGS))?;
        query(&format!(
            "create table {HOOKS} (seq bigserial primary key, event uuid unique, body bytea)"
        ))?;
        let count: Count = Box::new(move || query(&format!("select count(*) from {HOOKS}")));
        Ok(Self { process, port, settings, count: Some(count), _service: None })
    }

    pub(super) fn restate(program: &Path, directory: &Path) -> Result<Self, CannotInject> {
        let [port, admin, fabric, service_port] = ports::free()?;
        let log = directory.join(LOG);
        let mut command = Command::new("node");
        // Node.js finds the SDK in the `node_modules` above the server's executable.
        command.current_dir(program.parent().unwrap_or(program)).args(["-e", RESTATE_SERVICE]);
        command.env("PORT", service_port.to_string());
        let service = Process::of("Restate's service", &mut command, &log)?;
        // One partition per core, up to the default of 24.
        let partitions = std::thread::available_parallelism().map_or(1, usize::from).min(24);
        let config = format!(
            "disable-telemetry = true\ndefault-num-partitions = {partitions}\nlisten-mode = 'tcp'\n\
             bind-ip = '127.0.0.1'\nbind-port = {fabric}\nadvertised-host = '127.0.0.1'\n\
             admin.bind-address = '127.0.0.1:{admin}'\ningress.bind-address = '127.0.0.1:{port}'\n"
        );
        fs::write(directory.join("restate.toml"), config).or_cannot("configure Restate")?;
        let mut command = Command::new(program);
        command.env_clear().env("DO_NOT_TRACK", "1").current_dir(directory);
        let mut process = Process::of("Restate", command.args(["-c", "restate.toml"]), &log)?;
        let deployment = json!({"uri": format!("http://127.0.0.1:{service_port}")}).to_string();
        retry(&mut process, directory, || post(admin, "/deployments", &deployment))?;
        // Each call goes to a random partition, and waits until that partition has a leader.
        for _ in 0..partitions * 8 {
            retry(&mut process, directory, || post(port, RESTATE_PATH, "{}"))?;
        }
        // On this signal Restate logs its active configuration.
        process.signal(Signal::USR1);
        let settings = retry(&mut process, directory, || {
            restate_settings(&fs::read_to_string(&log).unwrap_or_default())
                .ok_or_else(|| CannotInject("Restate did not log its configuration".to_owned()))
        })?;
        let settings = format!("{}, {settings}", output(Command::new(program).arg("--version"))?);
        Ok(Self { process, port, settings, count: None, _service: Some(service) })
    }

    /// Checks that the server stores as many hooks as the load generator counted acks, if the server can count them.
    pub(super) fn check_stored(&self, acked: u64) -> Result<(), CannotInject> {
        match self.count.as_ref().map(|count| count()).transpose()? {
            Some(stored) if stored != acked.to_string() => {
                Err(CannotInject(format!("{acked} hooks were acked, but {stored} stored")))
            }
            Some(_) | None => Ok(()),
        }
    }
}

/// Extracts the durability settings from a dump in TOML. Returns `None` until the last of them is there.
fn restate_settings(dump: &str) -> Option<String> {
    const KEYS: [&str; 5] = [
        "default-num-partitions",
        "default-replication",
        "disable-telemetry",
        "bifrost.default-provider",
        "log-server.rocksdb-disable-wal-fsync",
    ];
    let (mut section, mut settings) = (String::new(), Vec::new());
    for line in dump.lines() {
        if let Some(name) = line.strip_circumfix('[', ']') {
            section = format!("{name}.");
        } else if let Some((key, value)) = line.split_once(" = ") {
            let key = format!("{section}{key}");
            if KEYS.contains(&key.as_str()) {
                settings.push(format!("{key}={}", value.trim_matches('"')));
            }
            if KEYS.last() == Some(&key.as_str()) {
                return Some(settings.join(", "));
            }
        }
    }
    None
}

/// Repeats `attempt` while a server starts. An error includes the end of the server's log.
fn retry<T>(
    process: &mut Process,
    directory: &Path,
    attempt: impl Fn() -> Result<T, CannotInject>,
) -> Result<T, CannotInject> {
    let began = Instant::now();
    loop {
        match attempt() {
            Ok(value) => return Ok(value),
            Err(error) if !process.is_alive() || began.elapsed() > START_TIMEOUT => {
                let log = fs::read_to_string(directory.join(LOG)).unwrap_or_default();
                let lines: Vec<&str> = log.lines().collect();
                let tail = lines.rchunks(20).next().unwrap_or_default().join("\n");
                return Err(CannotInject(format!("{error}; the server logged:\n{tail}")));
            }
            Err(_) => std::thread::sleep(START_POLL),
        }
    }
}

/// Runs a command, and returns its standard output.
fn output(command: &mut Command) -> Result<String, CannotInject> {
    let what = format!("run {}", command.get_program().display());
    let output = command.output().or_cannot(&what)?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).trim()).or_cannot(&what);
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Posts JSON, and fails unless the status is 2xx.
fn post(port: u16, path: &str, json: &str) -> Result<(), CannotInject> {
    let request = format!(
        "POST {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Type: application/json\r\n\
         Content-Length: {}\r\n\r\n{json}",
        json.len()
    );
    let response = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).and_then(|mut stream| {
        stream.set_read_timeout(Some(START_TIMEOUT))?;
        stream.write_all(request.as_bytes())?;
        io::read_to_string(stream)
    });
    let what = format!("post to {path}");
    let response = response.or_cannot(&what)?;
    if response.starts_with("HTTP/1.1 2") { Ok(()) } else { Err(response).or_cannot(&what) }
}
