//! SeaweedFS: a real S3 server that runs for the duration of a drill or benchmark.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use ankusa_drills_brokers::free_port;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use tokio::net::TcpStream;
use tokio::time::sleep;

use super::cannot_inject::{CannotInject, OrCannot};

pub const ACCESS_KEY_ID: &str = "AKIDEXAMPLE";
pub const SECRET_ACCESS_KEY: &str = "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY";
pub const REGION: &str = "us-east-1";
/// The bucket that every server has.
pub const BUCKET: &str = "drills";

/// Startup timeout.
const PATIENCE: Duration = Duration::from_secs(60);

const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// The flags for its ports other than the S3 port.
const PORTS: [&str; 9] = [
    "s3.port.grpc",
    "s3.port.iceberg",
    "s3.port.lance",
    "master.port",
    "master.port.grpc",
    "volume.port",
    "volume.port.grpc",
    "filer.port",
    "filer.port.grpc",
];

/// The server. It is killed when this is dropped.
pub struct SeaweedFs {
    pub port: u16,
    child: Child,
}

impl SeaweedFs {
    /// Starts the server in `directory` and creates the bucket.
    ///
    /// # Errors
    /// It is not installed, or does not start.
    pub async fn start(directory: &Path) -> Result<Self, CannotInject> {
        let identity = serde_json::json!({
            "name": "drills",
            "credentials": [{"accessKey": ACCESS_KEY_ID, "secretKey": SECRET_ACCESS_KEY}],
            "actions": ["Admin", "Read", "Write", "List", "Tagging"],
        });
        Self::start_with(directory, Some(identity)).await
    }

    /// Like [`Self::start`], but the server checks no signatures, so it accepts a client whose clock is wrong.
    ///
    /// # Errors
    /// As [`Self::start`].
    pub async fn start_without_signatures(directory: &Path) -> Result<Self, CannotInject> {
        Self::start_with(directory, None).await
    }

    async fn start_with(
        directory: &Path,
        identity: Option<serde_json::Value>,
    ) -> Result<Self, CannotInject> {
        fs::create_dir_all(directory).or_cannot("make the server's directory")?;
        // It binds these over several seconds, during which any connection could take an ephemeral port.
        let (port, others) = (free_port(), PORTS.map(|_| free_port()));
        let mut command = Command::new(program()?);
        command
            .arg("server")
            .arg(format!("-dir={}", directory.display()))
            .args(["-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-s3", "-master.telemetry=false"])
            // Grow volume files on demand instead of preallocating eight gigabytes.
            .args(["-master.volumePreallocate=false", "-master.volumeSizeLimitMB=1024"])
            .args(["-volume.max=64", "-volume.minFreeSpacePercent=0"])
            .arg(format!("-s3.port={port}"));
        if let Some(identity) = identity {
            let config = directory.join("identities.json");
            let identities = serde_json::json!({"identities": [identity]}).to_string();
            fs::write(&config, identities).or_cannot("write the server's identities")?;
            command.arg(format!("-s3.config={}", config.display()));
        }
        for (name, port) in PORTS.iter().zip(others) {
            command.arg(format!("-{name}={port}"));
        }
        let log = fs::File::create(directory.join("log")).or_cannot("write the server's log")?;
        let child = command
            .current_dir(directory)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .or_cannot("start SeaweedFS")?;
        let server = Self { port, child };
        let began = Instant::now();
        while TcpStream::connect(("127.0.0.1", port)).await.is_err() {
            if began.elapsed() > PATIENCE {
                return Err(CannotInject(format!("SeaweedFS is silent after {PATIENCE:?}")));
            }
            sleep(LOOK_AGAIN).await;
        }
        server.make_bucket(directory, BUCKET).await?;
        Ok(server)
    }

    #[must_use]
    pub fn address(&self) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, self.port))
    }

    #[must_use]
    pub fn endpoint(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// Configures the bucket as a node's `storage`.
    #[must_use]
    pub fn config(&self) -> serde_json::Value {
        serde_json::json!({"archive": true, "storage": {"type": "s3", "s3": {
            "bucket": BUCKET,
            "region": REGION,
            "endpoint": self.endpoint(),
            "access_key_id": ACCESS_KEY_ID,
            "secret_access_key": SECRET_ACCESS_KEY,
        }}})
    }

    /// Returns a client of the bucket that shares no code with the node.
    ///
    /// # Errors
    /// The client cannot be built.
    pub fn client(&self) -> Result<AmazonS3, CannotInject> {
        self.client_of(BUCKET)
    }

    pub(crate) fn client_of(&self, bucket: &str) -> Result<AmazonS3, CannotInject> {
        AmazonS3Builder::new()
            .with_bucket_name(bucket)
            .with_region(REGION)
            .with_endpoint(self.endpoint())
            .with_access_key_id(ACCESS_KEY_ID)
            .with_secret_access_key(SECRET_ACCESS_KEY)
            .with_allow_http(true)
            .build()
            .or_cannot("build an S3 client")
    }

    /// Creates the bucket through the SeaweedFS shell, since object store clients do not create buckets.
    pub(crate) async fn make_bucket(
        &self,
        directory: &Path,
        name: &str,
    ) -> Result<(), CannotInject> {
        let master = self.master(directory)?;
        let began = Instant::now();
        loop {
            let mut shell = tokio::process::Command::new(program()?);
            shell
                .arg("shell")
                .arg(format!("-master={master}"))
                .stdin(Stdio::piped())
                .stdout(Stdio::null())
                .stderr(Stdio::null());
            let mut child = shell.spawn().or_cannot("start the server's shell")?;
            if let Some(mut input) = child.stdin.take() {
                use tokio::io::AsyncWriteExt as _;
                let line = format!("s3.bucket.create -name {name}\nexit\n");
                let _ = input.write_all(line.as_bytes()).await;
            }
            let ended = tokio::time::timeout(Duration::from_secs(10), child.wait()).await;
            if ended.is_ok_and(|status| status.is_ok_and(|status| status.success())) {
                return Ok(());
            }
            let _ = child.start_kill();
            if began.elapsed() > PATIENCE {
                return Err(CannotInject("SeaweedFS makes no bucket".to_owned()));
            }
            sleep(LOOK_AGAIN).await;
        }
    }

    /// Reads the master's address from the server's command line.
    fn master(&self, directory: &Path) -> Result<String, CannotInject> {
        let arguments = fs::read(format!("/proc/{}/cmdline", self.child.id()));
        let arguments = arguments.or_cannot(format_args!("ask for {}", directory.display()))?;
        let arguments = String::from_utf8_lossy(&arguments).into_owned();
        let of = |name: &str| {
            let wanted = format!("-{name}=");
            arguments.split('\0').find_map(|argument| argument.strip_prefix(&wanted))
        };
        match (of("master.port"), of("master.port.grpc")) {
            (Some(port), Some(grpc)) => Ok(format!("127.0.0.1:{port}.{grpc}")),
            _ => Err(CannotInject("SeaweedFS has no master".to_owned())),
        }
    }
}

impl Drop for SeaweedFs {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns the path at which `scripts/test-tools.sh` installs SeaweedFS.
///
/// # Errors
/// SeaweedFS is not installed.
pub fn program() -> Result<PathBuf, CannotInject> {
    let program = ankusa_drills_brokers::cache_dir().join("python/bin/weed");
    if program.exists() {
        Ok(program)
    } else {
        Err(CannotInject(format!("{} is missing: run scripts/test-tools.sh", program.display())))
    }
}
