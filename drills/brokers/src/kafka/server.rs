//! Configures and starts the JVMs of a cluster.

use std::fs;
use std::path::Path;
use std::process::Command;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

use super::{KafkaOptions, KafkaSecurity, address};
use crate::{Process, Result, cache_dir, free_port};

pub(super) const CA_FILE: &str = "ca.pem";
pub(super) const CERT_FILE: &str = "client.pem";
pub(super) const KEY_FILE: &str = "client.key";
const KEY_STORE: &str = "broker.pem";

/// Any 16 bytes in base64.
const CLUSTER_ID: &str = "YW5rdXNhLXRlc3Qta2Fmaw";

/// The node id of a separate controller.
const CONTROLLER_ID: usize = 100;

/// A small heap, and neither the optimizing compiler nor the bytecode verifier: a broker starts in 2 s of CPU time.
const JVM_FLAGS: [&str; 7] = [
    "-Xmx512m",
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-XX:-UsePerfData",
    "-XX:+UnlockDiagnosticVMOptions",
    "-XX:-BytecodeVerificationRemote",
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
];

/// Few threads and small buffers. The short session lets a killed broker lose its leadership and register again soon.
const COMMON_SETTINGS: &str = "\
controller.listener.names=CONTROLLER
auto.create.topics.enable=false
broker.heartbeat.interval.ms=300
broker.session.timeout.ms=4000
initial.broker.registration.timeout.ms=180000
num.network.threads=1
num.io.threads=2
background.threads=2
group.coordinator.threads=1
log.cleaner.dedupe.buffer.size=2097152
log.index.size.max.bytes=1048576
offsets.topic.num.partitions=1
offsets.topic.replication.factor=1
";

/// The protocol of each listener.
const PROTOCOLS: &str =
    "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,REDIRECT:PLAINTEXT,SASL:SASL_SSL,MUTUAL:SSL";

pub(super) struct Server {
    pub(super) process: Process,
    pub(super) ports: Ports,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Ports {
    pub(super) plain: u16,
    pub(super) sasl: u16,
    pub(super) mutual_tls: u16,
    pub(super) redirecting: u16,
}

/// Returns the separate controller, if there is one, and the brokers. Does not wait for them. `relayed` has the port and the
/// advertised port of each additional listener of a single broker.
pub(super) async fn start_cluster(
    directory: &Path,
    options: &KafkaOptions,
    relayed: &[(u16, u16)],
) -> Result<(Option<Server>, Vec<Server>)> {
    let (quorum, is_combined) = (address(free_port()), options.brokers == 1);
    let voter = if is_combined { 0 } else { CONTROLLER_ID };
    let mut common = format!("{COMMON_SETTINGS}controller.quorum.voters={voter}@{quorum}\n");
    let relays: String =
        relayed.iter().map(|(port, _)| format!(",RELAY{port}:PLAINTEXT")).collect();
    common += &format!("listener.security.protocol.map={PROTOCOLS}{relays}\n");
    if options.secure {
        common += &security_settings(directory)?;
    }
    let mut controller = None;
    if !is_combined {
        let settings =
            format!("{common}process.roles=controller\nlisteners=CONTROLLER://{quorum}\n");
        let process = start(directory, CONTROLLER_ID, &settings, options.secure).await?;
        controller = Some(Server { process, ports: Ports::default() });
    }
    let mut brokers = Vec::new();
    for id in 0..options.brokers {
        let mut ports = Ports { plain: free_port(), ..Ports::default() };
        let mut advertised = format!("PLAINTEXT://{}", address(ports.plain));
        if options.secure {
            (ports.sasl, ports.mutual_tls) = (free_port(), free_port());
            let (sasl, mutual_tls) = (address(ports.sasl), address(ports.mutual_tls));
            advertised += &format!(",SASL://{sasl},MUTUAL://{mutual_tls}");
        }
        let mut listeners = advertised.clone();
        if let Some(target) = options.redirect_to {
            ports.redirecting = free_port();
            listeners += &format!(",REDIRECT://{}", address(ports.redirecting));
            advertised += &format!(",REDIRECT://{target}");
        }
        for &(port, relay) in relayed {
            listeners += &format!(",RELAY{port}://{}", address(port));
            advertised += &format!(",RELAY{port}://{}", address(relay));
        }
        if is_combined {
            listeners += &format!(",CONTROLLER://{quorum}");
        }
        let roles = if is_combined { "broker,controller" } else { "broker" };
        let settings = format!(
            "{common}process.roles={roles}\nlisteners={listeners}\nadvertised.listeners={advertised}\n"
        );
        let process = start(directory, id, &settings, options.secure && is_combined).await?;
        brokers.push(Server { process, ports });
    }
    Ok((controller, brokers))
}

async fn start(directory: &Path, id: usize, settings: &str, has_users: bool) -> Result<Process> {
    let (data, file) =
        (directory.join(format!("data-{id}")), directory.join(format!("{id}.properties")));
    fs::create_dir(&data)?;
    fs::write(&file, format!("{settings}node.id={id}\nlog.dirs={}\n", data.display()))?;
    if has_users {
        let mut format = java("kafka.tools.StorageTool");
        format.args(["format", "--cluster-id", CLUSTER_ID, "--config"]).arg(&file);
        for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-512"] {
            let (name, password) = (KafkaSecurity::WRITER, KafkaSecurity::PASSWORD);
            format.arg("--add-scram").arg(format!("{mechanism}=[name={name},password={password}]"));
        }
        let output = tokio::process::Command::from(format).output().await?;
        if !output.status.success() {
            let reason = String::from_utf8_lossy(&output.stderr);
            return Err(format!("cannot format Kafka's directory: {reason}").into());
        }
    } else {
        // Without SCRAM users this file is all that the storage tool is needed for, which saves starting a JVM.
        let meta = format!("version=1\nnode.id={id}\ncluster.id={CLUSTER_ID}\n");
        fs::write(data.join("meta.properties"), meta)?;
    }
    let mut server = java("kafka.Kafka");
    server.arg(&file);
    Process::start(server, directory.join(format!("{id}.log")))
}

fn java(class: &str) -> Command {
    let mut java = Command::new("java");
    java.args(JVM_FLAGS).arg("-cp").arg(cache_dir().join("kafka/libs/*")).arg(class);
    java
}

/// Writes the certificates, and returns the settings that use them.
fn security_settings(directory: &Path) -> Result<String> {
    let named = |name: &str| {
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()])?;
        params.distinguished_name.push(DnType::CommonName, name);
        Ok::<_, rcgen::Error>((params, KeyPair::generate()?))
    };
    let (mut authority, key) = named("test authority")?;
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    fs::write(directory.join(CA_FILE), authority.self_signed(&key)?.pem())?;
    let issuer = Issuer::new(authority, key);
    let (broker, key) = named("broker")?;
    let key_store = key.serialize_pem() + &broker.signed_by(&key, &issuer)?.pem();
    fs::write(directory.join(KEY_STORE), key_store)?;
    let (writer, stranger, password) =
        (KafkaSecurity::WRITER, KafkaSecurity::STRANGER, KafkaSecurity::PASSWORD);
    let (client, key) = named(writer)?;
    fs::write(directory.join(CERT_FILE), client.signed_by(&key, &issuer)?.pem())?;
    fs::write(directory.join(KEY_FILE), key.serialize_pem())?;

    let (directory, security) = (directory.display(), "org.apache.kafka.common.security");
    Ok(format!(
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS;User:{writer};User:CN={writer}
ssl.keystore.type=PEM
ssl.keystore.location={directory}/{KEY_STORE}
ssl.truststore.type=PEM
ssl.truststore.location={directory}/{CA_FILE}
listener.name.mutual.ssl.client.auth=required
sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512
listener.name.sasl.plain.sasl.jaas.config={security}.plain.PlainLoginModule required \
user_{writer}=\"{password}\" user_{stranger}=\"{password}\";
listener.name.sasl.scram-sha-256.sasl.jaas.config={security}.scram.ScramLoginModule required;
listener.name.sasl.scram-sha-512.sasl.jaas.config={security}.scram.ScramLoginModule required;
"
    ))
}
