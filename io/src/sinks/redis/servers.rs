//! Connections to Redis servers, and the other servers to which one forwards its messages.

use std::collections::HashMap;
use std::time::Duration;

use ankusa_actors::model::sink_spec::broker::Address;
use redis::aio::MultiplexedConnection;
use redis::{
    AsyncConnectionConfig, Cmd, FromRedisValue, RedisConnectionInfo, RedisError, RedisResult, Value,
};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::sinks::broker::{BrokerNetwork, PublishError};

/// The time limit of a request to a server other than the sink's own.
pub(super) const PEER_TIMEOUT: Duration = Duration::from_secs(1);

/// The settings of every connection of a sink.
#[derive(Clone)]
pub(super) struct Dialer {
    /// The user, the password and the database.
    pub(super) login: RedisConnectionInfo,
    pub(super) network: BrokerNetwork,
}

impl Dialer {
    pub(super) async fn connect(&self, address: &Address) -> Result<RedisServer, PublishError> {
        let stream = self.network.connect(address).await?;
        // With a response timeout, a publish could fail while its command is still queued.
        let config = AsyncConnectionConfig::new().set_response_timeout(None);
        let opened = MultiplexedConnection::new_with_config(&self.login, stream, config).await;
        let (connection, driver) = opened.map_err(|error| failure(address, &error))?;
        Ok(RedisServer { address: address.clone(), connection, driver: tokio::spawn(driver) })
    }
}

pub(super) struct RedisServer {
    pub(super) address: Address,
    connection: MultiplexedConnection,
    /// Owns the socket, and ends when the server closes it.
    pub(super) driver: JoinHandle<()>,
}

/// The position of a server among others.
pub(super) struct Topology {
    pub(super) is_cluster: bool,
    pub(super) is_replica: bool,
    /// The other nodes of the cluster, or else the replicas. `None` if the user may not list them.
    pub(super) peers: Option<Vec<Address>>,
}

impl RedisServer {
    pub(super) async fn query<T: FromRedisValue>(&self, command: &Cmd) -> RedisResult<T> {
        let result = command.query_async(&mut self.connection.clone()).await;
        if result.as_ref().is_err_and(|error| error.is_io_error()) {
            self.driver.abort();
        }
        result
    }

    /// Counts the clients of this server that are subscribed to `channel` by its name.
    pub(super) async fn subscribers(&self, channel: &str) -> Option<u64> {
        let mut command = redis::cmd("PUBSUB");
        command.arg("NUMSUB").arg(channel);
        let counted = timeout(PEER_TIMEOUT, self.query::<(String, u64)>(&command)).await;
        let (_channel, count) = counted.ok()?.ok()?;
        Some(count)
    }

    /// Counts the patterns that clients of this server are subscribed to. Redis does not list them.
    pub(super) async fn patterns(&self) -> Option<u64> {
        self.query(redis::cmd("PUBSUB").arg("NUMPAT")).await.ok()
    }

    pub(super) async fn topology(&self) -> Topology {
        // HELLO needs no permission.
        let hello = self.query::<HashMap<String, Value>>(&redis::cmd("HELLO")).await;
        let hello = hello.unwrap_or_default();
        let has = |name: &str, text: &str| {
            hello.get(name).is_some_and(|value| *value == Value::BulkString(text.into()))
        };
        let is_cluster = has("mode", "cluster");

        let command = if is_cluster { ["CLUSTER", "NODES"] } else { ["INFO", "replication"] };
        let parse = if is_cluster { cluster_node } else { replica };
        let listed = self.query::<String>(Cmd::new().arg(&command)).await.ok();
        let address = |(host, port): (&str, u16)| Address {
            host: host.to_owned(),
            port,
            ..self.address.clone()
        };
        let peers = listed.map(|text| text.lines().filter_map(parse).map(address).collect());
        Topology { is_cluster, is_replica: has("role", "replica"), peers }
    }
}

impl Drop for RedisServer {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

/// Parses a line of `CLUSTER NODES`, `<id> <ip>:<port>@<bus port>[,<name>] <flags> ...`, if it is another, connected node.
fn cluster_node(line: &str) -> Option<(&str, u16)> {
    let fields: Vec<&str> = line.split(' ').collect();
    let [_, address, flags, _, _, _, _, "connected", ..] = fields[..] else { return None };
    if flags.split(',').any(|flag| matches!(flag, "myself" | "fail" | "handshake" | "noaddr")) {
        return None;
    }
    let (address, rest) = address.split_once('@')?;
    let (ip, port) = address.rsplit_once(':')?;
    let name = rest.split(',').nth(1).filter(|name| !name.is_empty());
    Some((name.unwrap_or(ip), port.parse().ok()?))
}

/// Parses a line of `INFO replication`, `slave<n>:ip=<ip>,port=<port>,state=<state>,...`, if it is a replica that is online.
fn replica(line: &str) -> Option<(&str, u16)> {
    let (_, fields) = line.strip_prefix("slave")?.split_once(':')?;
    let field = |name: &str| fields.split(',').find_map(|field| field.strip_prefix(name));
    if field("state=")? != "online" {
        return None;
    }
    Some((field("ip=")?, field("port=")?.parse().ok()?))
}

/// Every error is retried: an operator can fix a password or an ACL on the server while deliveries wait.
pub(super) fn failure(address: &Address, error: &RedisError) -> PublishError {
    PublishError::transient(format!("{address}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_other_servers_that_receive_messages_are_peers() {
        for (line, expected) in [
            ("a ::1:7001@17001 master - 0 1 2 connected 0-5", Some(("::1", 7_001))),
            ("a 10.0.0.1:7001@17001,b.test slave c 0 1 2 connected", Some(("b.test", 7_001))),
            (
                "a 10.0.0.1:7001@17001,,shard-id=c slave c 0 1 2 connected",
                Some(("10.0.0.1", 7_001)),
            ),
            ("a 10.0.0.1:7001@17001 myself,master - 0 1 2 connected", None),
            ("a 10.0.0.1:7001@17001 master,fail - 0 1 2 connected", None),
            ("a 10.0.0.1:7001@17001 master - 0 1 2 disconnected", None),
        ] {
            assert_eq!(cluster_node(line), expected, "{line}");
        }
        for (line, expected) in [
            ("slave0:ip=::1,port=6380,state=online,offset=1,lag=0", Some(("::1", 6_380))),
            ("slave1:ip=10.0.0.1,port=6380,state=wait_bgsave,offset=0,lag=0", None),
            ("slave_read_only:1", None),
        ] {
            assert_eq!(replica(line), expected, "{line}");
        }
    }
}
