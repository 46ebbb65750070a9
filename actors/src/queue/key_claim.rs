//! A hook's claim to its dedupe key, and the lookup of that key and its [aliases](KeyAliases).
//!
//! A hook takes only its own key. An alias is only read, so it stops matching when the keys of the earlier release or setting
//! have expired.

use bytes::{Bytes, BytesMut};

use crate::model::cf::Cf;
use crate::model::dedupe::{DedupeRule, KeyAliases};
use crate::model::envelope::Envelope;
use crate::model::ids::HookId;
use crate::model::keys::{DedupeKey, ExpiryKey, Held};
use crate::ports::KvError;
use crate::store::StoreHandle;

/// The size of a buffer that dedupe keys share. It is small, because each key that the Writer remembers keeps its buffer.
const KEY_BUFFER_BYTES: usize = 1_000;

/// The result of reading one row of the index.
type IndexRow = Result<Option<Vec<u8>>, KvError>;

/// The dedupe key of a hook on its way to the Writer, and the result of its lookup.
#[derive(Clone, Debug)]
pub(crate) struct KeyClaim {
    /// The encoded store key.
    pub key: Bytes,
    /// See [`KeyAliases::is_exact`].
    pub is_exact: bool,
    pub aliases: Vec<AliasLookup>,
    /// The hook that claims the key.
    pub hook: HookId,
    /// The key's lifetime from the commit of its hook, in milliseconds.
    pub ttl_ms: u64,
    pub held: Held,
    /// The epoch that was published before the lookup.
    pub seen: u64,
}

/// An alias of a hook's key, and the result of its lookup.
#[derive(Clone, Debug)]
pub(crate) struct AliasLookup {
    /// The encoded store key.
    pub key: Vec<u8>,
    /// `Nothing` if the stored key is exact.
    pub held: Held,
}

impl KeyClaim {
    /// Returns the claim of a hook that has a dedupe key, before the lookup. The key is taken from the capacity of `buffer`.
    pub(crate) fn of(
        hook: &Envelope,
        aliases: &KeyAliases,
        ttl_ms: u64,
        buffer: &mut BytesMut,
    ) -> Option<Box<Self>> {
        let key = DedupeKey::new(hook.tenant(), &hook.source_id, hook.dedupe_key.as_deref()?)?;
        if buffer.capacity() < key.encoded_len() {
            *buffer = BytesMut::with_capacity(key.encoded_len().max(KEY_BUFFER_BYTES));
        }
        key.encode_to(buffer);

        let lookup = |alias: &Bytes| {
            let key = DedupeKey::new(hook.tenant(), &hook.source_id, alias)?.encode();
            Some(AliasLookup { key, held: Held::Nothing })
        };
        Some(Box::new(Self {
            key: buffer.split().freeze(),
            is_exact: aliases.is_exact,
            aliases: aliases.keys.iter().filter_map(lookup).collect(),
            hook: hook.id,
            ttl_ms,
            held: Held::Nothing,
            seen: 0,
        }))
    }

    /// Returns the claim that a quarantined hook would have at its release, if it passed verification.
    pub(crate) fn of_quarantined(mut hook: Envelope, rule: &DedupeRule) -> Option<Box<Self>> {
        hook.dedupe_key = rule.key(&hook.headers, &hook.body);
        let aliases = rule.complete_key(&mut hook);
        Self::of(&hook, &aliases, rule.ttl_ms(), &mut BytesMut::new())
    }

    /// Whether the hook would be a duplicate at `at_ms`. Unlike the Writer's check, this can miss a concurrent change.
    pub(crate) fn is_taken(
        &self,
        at_ms: u64,
        read: impl Fn(&[u8]) -> IndexRow,
    ) -> Result<bool, KvError> {
        let mut is_taken = Held::read(read(&self.key)?.as_deref()).live_at(at_ms).is_some();
        for alias in &self.aliases {
            let held = alias.decode(read(&alias.key)?.as_deref(), &read)?;
            is_taken |= held.live_at(at_ms).is_some();
        }
        Ok(is_taken)
    }
}

impl AliasLookup {
    /// Decodes the stored `value` of the alias. Only if it has one, its expiry entry is read, which shows whether it is exact.
    fn decode(
        &self,
        value: Option<&[u8]>,
        read: impl Fn(&[u8]) -> IndexRow,
    ) -> Result<Held, KvError> {
        let Held::By(holder) = Held::read(value) else { return Ok(Held::Nothing) };
        let Some(dedupe) = DedupeKey::decode(&self.key) else { return Ok(Held::Nothing) };
        let mark = read(&ExpiryKey { expires_at_ms: holder.expires_at_ms, dedupe }.encode())?;

        // Without its entry, the key has been removed or replaced since the first read.
        let is_match = mark.is_some_and(|mark| mark != ExpiryKey::EXACT);
        Ok(if is_match { Held::By(holder) } else { Held::Nothing })
    }
}

/// Looks up the keys of `claims` and their aliases in one read.
pub(super) async fn look_up(
    claims: &mut [&mut KeyClaim],
    store: &StoreHandle,
) -> Result<(), KvError> {
    let mut wanted = Vec::with_capacity(claims.len());
    for claim in &*claims {
        wanted.push(claim.key.to_vec());
        wanted.extend(claim.aliases.iter().map(|alias| alias.key.clone()));
    }

    let mut values = store.multi_get(Cf::Index, wanted).await?.into_iter();
    for claim in claims {
        claim.held = Held::read(values.next().flatten().as_deref());
        for alias in &mut claim.aliases {
            let value = values.next().flatten();
            alias.held = alias.decode(value.as_deref(), |row| store.get(Cf::Index, row))?;
        }
    }
    Ok(())
}
