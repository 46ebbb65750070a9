//! Replaces a secret in every text of a hook's description.

use crate::api::deliveries::ExplainedDelivery;
use crate::api::history::ExportedHook;
use crate::api::hooks::{Hook, HookHeader, HookMetadata, ListedHook};
use crate::dispatch::DeliveryEntry as QueuedDelivery;
use crate::history::{AttemptEntry, DeliveryEntry, HistoryEntry, HookVerification};

pub(super) trait Texts {
    fn replace_all(&mut self, secret: &str, shown: &str);
}

impl Texts for String {
    fn replace_all(&mut self, secret: &str, shown: &str) {
        if self.contains(secret) {
            *self = self.replace(secret, shown);
        }
    }
}

impl<T: Texts> Texts for Option<T> {
    fn replace_all(&mut self, secret: &str, shown: &str) {
        self.iter_mut().for_each(|inner| inner.replace_all(secret, shown));
    }
}

impl<T: Texts> Texts for Vec<T> {
    fn replace_all(&mut self, secret: &str, shown: &str) {
        self.iter_mut().for_each(|inner| inner.replace_all(secret, shown));
    }
}

/// Each field of a type must be in one of its two lists, so a new one cannot leak a secret unnoticed.
macro_rules! texts {
    ($($name:ident { $($text:ident),* } except { $($other:ident),* })*) => {$(
        impl Texts for $name {
            fn replace_all(&mut self, secret: &str, shown: &str) {
                let Self { $($text,)* $($other: _,)* } = self;
                $($text.replace_all(secret, shown);)*
            }
        }
    )*};
}

// A body stays as it was received. `as_provider` is added afterwards.
texts! {
    ListedHook { source_id, tenant_id, method, path, content_type } except { seq, id, received_at, size }
    Hook { metadata, event_type, verification, deliveries, segment, history, masked } except { location, as_provider }
    ExportedHook { entry, method, path, query, content_type, headers, masked } except { body, as_provider }
    HookMetadata { source_id, tenant_id, method, path, content_type, query, dedupe_key, headers }
        except { seq, id, received_at, size }
    HookHeader { name, value } except {}
    HookVerification { reason } except { status }

    ExplainedDelivery { entry, wait } except { wait_until }
    QueuedDelivery { source_id, tenant_id, sink, destination, last_error, response }
        except { id, seq, received_at, state, attempts, next_attempt_at, held_by, replay_id, pending }

    HistoryEntry { source_id, tenant_id, event_type, subpath, dedupe_key, idempotency_key, verification, deliveries }
        except { id, seq, received_at, size, outcome }
    DeliveryEntry { sink, replayed_to, last_error, attempts }
        except { among, seq, index, replay_id, outcome, superseded_by, skipped, ended_at }
    AttemptEntry { error, response } except { number, at, took_ms, is_delivered, status, replay_id, reply, replayed_to }
}
