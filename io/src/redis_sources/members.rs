//! The nodes that are running, whether or not their subscriptions currently reach the primary.
//!
//! Each node lists its token in the hash `<namespace>:nodes`, and renews the expiring key `<namespace>:node:<token>`, its
//! *lease*. A node counts as running until it deletes the lease or the lease expires.

use std::sync::LazyLock;
use std::time::Duration;

use ankusa_actors::ports::SharedError;
use redis::Script;

use super::{RedisRequest, RedisSources};

pub(super) const RENEW_INTERVAL: Duration = Duration::from_secs(5);

const LEASE_MS: u64 = 30_000;

// Renews this node's lease, removes the nodes whose leases have expired from the hash, and counts the rest. Its keys are
// the hash and the lease. It begins with a write, so it fails on a replica, and the client reconnects.
static RENEW: LazyLock<Script> = LazyLock::new(|| {
    Script::new(
        "local prefix, token, lease_ms = unpack(ARGV)
         redis.call('SET', KEYS[2], '', 'PX', lease_ms)
         redis.call('HSET', KEYS[1], token, '')
         local cursor = '0'
         repeat
           local page = redis.call('HSCAN', KEYS[1], cursor)
           cursor = page[1]
           for at = 1, #page[2], 2 do
             if not redis.call('GET', prefix .. page[2][at]) then redis.call('HDEL', KEYS[1], page[2][at]) end
           end
         until cursor == '0'
         return redis.call('HLEN', KEYS[1])",
    )
});

impl RedisSources {
    /// Renews this node's lease, and returns the number of running nodes, including this one.
    pub(super) async fn renew_lease(&self) -> Result<usize, SharedError> {
        let prefix = self.key("node:");
        let token = self.0.token;
        let mut script = RENEW.prepare_invoke();
        script.key(self.key("nodes")).key(format!("{prefix}{token}"));
        script.arg(prefix).arg(token).arg(LEASE_MS);
        self.send_with_retry(RedisRequest::Script(&script)).await
    }

    pub(super) async fn end_lease(&self) -> Result<(), SharedError> {
        let mut command = redis::cmd("HDEL");
        command.arg(self.key("nodes")).arg(self.0.token);
        self.send_with_retry(RedisRequest::Command(&command)).await
    }
}
