//! The reasons for rejecting or quarantining a request, in words for people.

/// The reason of the refusals that were only counted.
pub(super) const UNRECORDED: &str = "unrecorded";

/// Whether the reason is a 503 or a closed connection, which a load balancer can retry on another node. A provider's
/// keys are usually unavailable to all nodes.
pub(crate) fn is_node_failure(reason: &str) -> bool {
    let of_store = ["store_unavailable", "intake_unavailable", "intake_pending", "unknown"];
    of_store.contains(&reason) || matches!(reason, "overload" | "node_starting" | "dlq_full")
}

/// Returns a clause without a full stop. An unknown reason is returned as it is.
pub(crate) fn explain(reason: &str) -> &str {
    // The quarantine stores a reason as a term, such as `:no_match`.
    match reason.trim_start_matches(':') {
        "missing_signature" => "the request has no signature or credential",
        "malformed_signature" => "the signature is not in the provider's format",
        "bad_scheme" => "the source's verify block is inconsistent",
        "bad_secret" => "the source has no usable secret",
        "timestamp_out_of_tolerance" => "the signed time is too far from the node's clock",
        "no_match" => "the signature does not match the secret",
        "malformed_body" => "the body cannot be decoded",
        "inflated_body_too_large" => "the decompressed body exceeds max_body_bytes",
        "payload_too_large" => "the body exceeds max_body_bytes",
        "body_read_failed" => "the body did not arrive completely",
        "invalid_header" => "a header has a forbidden character",
        "invalid_request" => "the request is not valid HTTP, or its head is too large",
        "invalid_handshake" => "the provider's handshake is malformed",
        "handshake_forbidden" => "the handshake has a wrong token or origin",
        "confirmation_failed" => "the node could not confirm the SNS subscription",
        "keys_unavailable" => "the node could not fetch the provider's public key",
        "unknown_source" => "no enabled source has this path",
        "invalid_path" => "the path below the source could leave the worker's URL, or is too long",
        "no_route" => "no route has this path",
        "method" => "the path does not accept this method",
        "method_not_allowed" => {
            "the path does not accept this method; the source's methods can add it, and its reply returns the worker's response"
        }
        "ip_denied" => "an IP rule denies the client's address",
        UNRECORDED => "the node refused more requests at once than it could record",
        "overload" => "the node was overloaded",
        "store_unavailable" => "the node could not store the hook",
        "not_published" => "a sink did not confirm the hook, or its filter could not decide it",
        "intake_unavailable" => "the intake log was unavailable",
        "intake_pending" => "an earlier copy was still waiting for the intake log",
        "unknown" => "the node could not confirm that the hook was stored",
        "response_timeout" => "the node did not respond within 10 seconds",
        "node_starting" => "the node took too long to start",
        "rate_limited" => "a rate limit was exceeded",
        "tenant_overload" => "the tenant exceeded its share of the node",
        "tenant_limit" => "the node has reached its limit on tenants",
        "tenant_erasing" => "the tenant was being erased",
        "dedupe_quota" => "the tenant has reached its limit on dedupe keys",
        "dlq_full" => "the dead letters have reached their limit",
        "quarantine_rate_limited" => "verification failed too often to quarantine the hook",
        "quarantine_full" => "verification failed, and the quarantine is full",
        "certificate_rejected" => "the client rejected the node's certificate",
        "tls_on_plain_port" => "the client started TLS, but the port is plain HTTP",
        "tls_handshake_failed" => "the TLS handshake failed",
        _ => reason,
    }
}
