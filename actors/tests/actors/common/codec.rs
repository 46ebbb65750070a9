//! A second segment codec.

use ankusa_actors::model::archive::{Codec, FormatError, Raw};
use bytes::Bytes;

/// A marker byte, and the raw frame of the reversed payload. Neither the length nor the content of a frame is that of `Raw`.
pub struct Reversed {
    /// It returns a payload without reversing it again.
    pub is_faulty: bool,
}

pub const REVERSED: Reversed = Reversed { is_faulty: false };

impl Codec for Reversed {
    fn id(&self) -> u8 {
        7
    }

    fn name(&self) -> &'static str {
        "Test.Reversed"
    }

    fn encode(&self, payload: &[u8], segment: &mut Vec<u8>) {
        segment.push(b'R');
        Raw.encode(&payload.iter().rev().copied().collect::<Vec<_>>(), segment);
    }

    fn frame_length(&self, frames: &[u8]) -> Option<usize> {
        Some(1 + Raw.frame_length(frames.get(1..)?)?)
    }

    fn decode(&self, frame: Bytes) -> Result<Bytes, FormatError> {
        let reversed = Raw.decode(frame.slice(1..))?;
        Ok(if self.is_faulty { reversed } else { reversed.iter().rev().copied().collect() })
    }
}
