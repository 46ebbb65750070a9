//! The Redis sink: `PUBLISH` to a channel. Redis stores nothing, so success means only that a subscriber was connected.

use ankusa_actors::model::sink_spec::SinkSpecError;
use ankusa_actors::model::sink_spec::broker::{Address, RedisSpec};
use async_trait::async_trait;
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, IntoConnectionInfo, RedisConnectionInfo, RedisError};
use tokio::task::JoinHandle;

use super::broker::{Adapter, Client, Message, Network, PublishError, Published};

struct Redis {
    address: Address,
    /// The user, the password and the database.
    login: RedisConnectionInfo,
    network: Network,
}

pub(super) fn adapter(
    spec: &RedisSpec,
    mut addresses: Vec<Address>,
    network: Network,
) -> Result<impl Adapter + use<>, SinkSpecError> {
    // The library's error may quote the URL.
    let invalid = || {
        SinkSpecError::new(
            "url",
            "must be redis[s]://[user:password@]host[:port][/database number]",
        )
    };
    let info = spec.url.expose().into_connection_info().map_err(|_| invalid())?;
    let address = addresses.pop().ok_or_else(invalid)?;
    Ok(Redis { address, login: info.redis_settings().clone(), network })
}

#[async_trait]
impl Adapter for Redis {
    async fn connect(&self) -> Result<Box<dyn Client>, PublishError> {
        let stream = self.network.connect(&self.address).await?;
        // With a response timeout, a publish could fail while its command is still queued.
        let config = AsyncConnectionConfig::new().set_response_timeout(None);
        let opened = MultiplexedConnection::new_with_config(&self.login, stream, config).await;
        let (connection, driver) = opened.map_err(|error| failure(&self.address, &error))?;
        Ok(Box::new(Connection {
            address: self.address.clone(),
            connection,
            driver: tokio::spawn(driver),
        }))
    }
}

struct Connection {
    address: Address,
    connection: MultiplexedConnection,
    /// Owns the socket, and ends when the server closes it.
    driver: JoinHandle<()>,
}

#[async_trait]
impl Client for Connection {
    async fn publish(&self, message: &Message) -> Published {
        let mut command = redis::cmd("PUBLISH");
        command.arg(&message.destination).arg(&*message.body);
        match command.query_async::<u64>(&mut self.connection.clone()).await {
            Ok(0) => Err(PublishError::transient(format!(
                "no_subscribers: no client is subscribed to the channel {:?}",
                message.destination
            ))),
            Ok(_subscribers) => Ok(()),
            Err(error) => {
                if error.is_unrecoverable_error() {
                    self.driver.abort();
                }
                Err(failure(&self.address, &error))
            }
        }
    }

    fn is_closed(&self) -> bool {
        self.driver.is_finished()
    }

    async fn close(&self) {
        self.driver.abort();
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

/// Every error is retried: an operator can fix a password or an ACL on the server while deliveries wait.
fn failure(address: &Address, error: &RedisError) -> PublishError {
    PublishError::transient(format!("{address}: {error}"))
}
