//! A node on the file that `ankusa init` writes.

use std::fs::{self, File};
use std::io::Write;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;

use tokio::net::TcpSocket;

use super::NodeSetup;
use crate::harness::drill::{CannotInject, OrCannot};
use crate::harness::ports;

/// Passes standard input on as an inherited socket.
const INHERIT: &str = r#"exec 3<&0 </dev/null; export LISTEN_PID=$$ LISTEN_FDS=1; exec "$0" "$@""#;

const BACKLOG: u32 = 1_024;

impl NodeSetup {
    /// Runs `init` in `directory`. The file stays unchanged, because the environment sets the ports. Like systemd, the setup
    /// keeps the ingest socket open between two processes.
    pub(crate) async fn init(
        directory: &Path,
        arguments: &[&str],
        environment: &[(&str, &str)],
    ) -> Result<Self, CannotInject> {
        Self::init_with(None, directory, arguments, environment).await
    }

    /// Like [`Self::init`], with another `ankusa` binary.
    pub(crate) async fn init_with(
        binary: Option<&Path>,
        directory: &Path,
        arguments: &[&str],
        environment: &[(&str, &str)],
    ) -> Result<Self, CannotInject> {
        let setup = Self {
            binary: binary.map(Path::to_owned),
            data_dir: directory.join("data"),
            config: directory.join("ankusa.yml"),
            log: directory.join("node.log"),
            http_port: 0,
            environment: environment.iter().map(|(name, it)| (name.into(), it.into())).collect(),
            wrapper: Vec::new(),
            socket: None,
        };
        let command = setup.command(&["init"]).or_cannot("run init")?;
        let output = tokio::process::Command::from(command).args(arguments).output().await;
        let output = output.or_cannot("run init")?;
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr)).or_cannot("run init");
        }
        setup.listening()
    }

    /// Sets up another host in `directory`, with a copy of the file of `init --peers` and the same secrets.
    pub(crate) fn peer(&self, name: &str, directory: &Path) -> Result<Self, CannotInject> {
        let (data_dir, config) = (directory.join("data"), directory.join("ankusa.yml"));
        fs::copy(&self.config, &config).or_cannot("copy the configuration")?;
        let own = [("NODE".into(), name.into()), ("ANKUSA_DATA_DIR".into(), (&data_dir).into())];
        let log = self.log.with_file_name(format!("{name}.log"));
        Self { data_dir, config, log, ..self.clone() }.with_environment(own).listening()
    }

    fn listening(mut self) -> Result<Self, CannotInject> {
        let [http_port, admin_port] = ports::free()?;
        self.http_port = http_port;
        let socket = TcpSocket::new_v4().and_then(|socket| {
            socket.set_reuseaddr(true)?;
            socket.bind((Ipv4Addr::LOCALHOST, http_port).into())?;
            socket.listen(BACKLOG)?.into_std()
        });
        self.socket = Some(Arc::new(socket.or_cannot("bind the ingest port")?.into()));
        let ports = [("ANKUSA_HTTP_PORT", http_port), ("ANKUSA_ADMIN_PORT", admin_port)];
        let ports = ports.map(|(name, port)| (name.into(), port.to_string().into()));
        Ok(self.with_environment(ports).through(["sh", "-c", INHERIT]))
    }

    /// Replaces each occurrence of a text that the file of `init` must contain.
    pub(crate) fn replace(&self, old: &str, new: &str) -> Result<(), CannotInject> {
        let text = fs::read_to_string(&self.config).or_cannot("read the configuration")?;
        if !text.contains(old) {
            return Err(CannotInject(format!("the file of init lacks `{old}`")));
        }
        fs::write(&self.config, text.replace(old, new)).or_cannot("change the configuration")
    }

    /// Adds a line to the file of `init`.
    pub(crate) fn append(&self, line: &str) -> Result<(), CannotInject> {
        let file = File::options().append(true).open(&self.config);
        file.and_then(|mut file| writeln!(file, "{line}")).or_cannot("extend the configuration")
    }
}
