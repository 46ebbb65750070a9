//! The stored pauses of sinks: rows with the prefix `p:` in the `default` column family. Not in the Elixir implementation.

use std::ops::Range;

/// The key of a pause: `p:`, the source id, NUL, the sink id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PauseKey<'a> {
    pub source_id: &'a str,
    /// Empty for every sink of the source.
    pub sink_id: &'a str,
}

impl<'a> PauseKey<'a> {
    pub const PREFIX: &'static [u8] = b"p:";

    /// Takes the place of the source id in the pause of a destination, whose name is the sink id. No source can have it.
    pub const DESTINATIONS: &'static str = "*";

    pub fn encode(&self) -> Vec<u8> {
        [Self::PREFIX, self.source_id.as_bytes(), &[0], self.sink_id.as_bytes()].concat()
    }

    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        let text = std::str::from_utf8(bytes.strip_prefix(Self::PREFIX)?).ok()?;
        let (source_id, sink_id) = text.split_once('\0')?;
        Some(Self { source_id, sink_id })
    }

    pub fn all() -> Range<Vec<u8>> {
        // The semicolon is the byte after the colon.
        Self::PREFIX.to_vec()..b"p;".to_vec()
    }
}

/// The value of a pause: a state byte, and a u64 time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pause {
    /// The pause has ended, but some of the rows that it parked may not be due yet.
    pub is_resuming: bool,
    /// The start of the pause, in Unix milliseconds.
    pub at_ms: u64,
}

impl Pause {
    const PAUSED: u8 = 1;
    const RESUMING: u8 = 2;

    pub fn encode(self) -> Vec<u8> {
        let state = if self.is_resuming { Self::RESUMING } else { Self::PAUSED };
        [state].into_iter().chain(self.at_ms.to_be_bytes()).collect()
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (&state, at_ms) = bytes.split_first()?;
        let at_ms = u64::from_be_bytes(at_ms.try_into().ok()?);
        match state {
            Self::PAUSED => Some(Self { is_resuming: false, at_ms }),
            Self::RESUMING => Some(Self { is_resuming: true, at_ms }),
            _unknown => None,
        }
    }
}
