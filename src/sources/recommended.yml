# Keeps every hook for 30 days, so that you can read, search and replay it.
archive: {retention_days: 30}
---
# roll_ms and intake.bucket.interval_ms put more hooks into each object, which lowers the bill.
storage: {roll_ms: 10m}
# Acknowledges a hook once the object store has it too, so that it survives a lost host.
wal: {type: dual}
# While the object store is down, hooks are acknowledged on the local disk, and copied later. `reject` responds with 503.
intake: {type: bucket, node_id: node-a, when_down: accept, bucket: {interval_ms: 250}}
# Encrypts the secrets of the sources that are created through the API, so that a backup does not reveal them.
secrets: {kek: "${KEK}"}
# A node that starts this file on an empty volume restores the latest backup.
backup: {enabled: true, signing_key: "${BACKUP_KEY}", keep_days: 7, verify_interval_ms: 1d, max_age_ms: 5m}
