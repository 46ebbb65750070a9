//! Finds many values in one pass over a body. Steps can enter arrays, and the last of several members with one name is used.

use serde::de::{DeserializeSeed, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use super::array_index;

/// What a body has at one path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::model) enum Found<'b> {
    Nothing,
    /// The JSON text of the value.
    Raw(&'b str),
    /// An array with items where the path names a member. It has the number of steps that remain, with that name.
    Array(usize),
}

/// A tree of paths. Each has a *slot*: the index of its result.
#[derive(Clone, Debug, Default)]
pub(in crate::model) struct Paths {
    /// The slots of the paths that end here.
    slots: Vec<usize>,
    /// Each with its name, and that name as an array index.
    steps: Vec<(String, Option<usize>, Paths)>,
}

impl Paths {
    pub(in crate::model) fn add(&mut self, path: &[String], slot: usize) {
        let Some((step, rest)) = path.split_first() else { return self.slots.push(slot) };
        if !self.steps.iter().any(|(name, ..)| name == step) {
            self.steps.push((step.clone(), array_index(step), Self::default()));
        }
        for (.., below) in self.steps.iter_mut().filter(|(name, ..)| name == step) {
            below.add(rest, slot);
        }
    }

    /// Fills `found`, which has every slot. Returns `None` if the body is not JSON. Safe on arbitrary bytes.
    pub(in crate::model) fn find<'b>(&self, body: &'b [u8], found: &mut [Found<'b>]) -> Option<()> {
        let mut json = serde_json::Deserializer::from_slice(body);
        Walk { paths: self, found }.deserialize(&mut json).ok()?;
        json.end().ok()
    }

    /// Calls `visit` with the result of slot 0 for each item of the valid JSON text `array`, until it returns true. Returns
    /// whether it did, or `None` at an item that cannot be read.
    pub(in crate::model) fn any_item<'b>(
        &self,
        array: &'b str,
        visit: impl FnMut(Found<'b>) -> bool,
    ) -> Option<bool> {
        let mut items = Items { paths: self, visit, has_ended: false };
        let read = serde_json::Deserializer::from_str(array).deserialize_seq(&mut items);
        // After an early end the parser reports the unread items as an error.
        (items.has_ended || read.is_ok()).then_some(items.has_ended)
    }

    /// Sets the result of every path from here. `result` gets the path's remaining steps plus `steps`.
    fn set<'b>(&self, found: &mut [Found<'b>], steps: usize, result: fn(usize) -> Found<'b>) {
        self.slots.iter().for_each(|slot| found[*slot] = result(steps));
        self.steps.iter().for_each(|(.., below)| below.set(found, steps + 1, result));
    }
}

struct Items<'p, F> {
    paths: &'p Paths,
    visit: F,
    has_ended: bool,
}

impl<'de, F: FnMut(Found<'de>) -> bool> Visitor<'de> for &mut Items<'_, F> {
    type Value = ();

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<(), A::Error> {
        while !self.has_ended {
            let mut found = [Found::Nothing];
            if seq.next_element_seed(Walk { paths: self.paths, found: &mut found })?.is_none() {
                break;
            }
            self.has_ended = (self.visit)(found[0]);
        }
        Ok(())
    }
}

struct Walk<'p, 'de> {
    paths: &'p Paths,
    found: &'p mut [Found<'de>],
}

impl<'de> DeserializeSeed<'de> for Walk<'_, 'de> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<(), D::Error> {
        if self.paths.slots.is_empty() {
            return json.deserialize_any(self);
        }
        let raw = <&RawValue>::deserialize(json)?.get();
        self.paths.slots.iter().for_each(|slot| self.found[*slot] = Found::Raw(raw));
        if self.paths.steps.is_empty() {
            return Ok(());
        }
        // One path continues where another ends.
        serde_json::Deserializer::from_str(raw).deserialize_any(self).map_err(D::Error::custom)
    }
}

impl<'de> Visitor<'de> for Walk<'_, 'de> {
    type Value = ();

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("JSON")
    }

    fn visit_bool<E>(self, _: bool) -> Result<(), E> {
        Ok(())
    }

    fn visit_i64<E>(self, _: i64) -> Result<(), E> {
        Ok(())
    }

    fn visit_u64<E>(self, _: u64) -> Result<(), E> {
        Ok(())
    }

    fn visit_f64<E>(self, _: f64) -> Result<(), E> {
        Ok(())
    }

    fn visit_str<E>(self, _: &str) -> Result<(), E> {
        Ok(())
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        while let Some(step) = map.next_key_seed(StepNamed(self.paths))? {
            if let Some(paths) = step {
                paths.set(self.found, 0, |_| Found::Nothing);
                map.next_value_seed(Walk { paths, found: self.found })?;
            } else {
                map.next_value::<IgnoredAny>()?;
            }
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<(), A::Error> {
        for at in 0.. {
            let element = match self.paths.steps.iter().find(|(_, index, _)| *index == Some(at)) {
                Some((.., paths)) => seq.next_element_seed(Walk { paths, found: self.found })?,
                None => seq.next_element::<IgnoredAny>()?.map(drop),
            };
            if element.is_none() {
                break;
            }
            // An empty array is no mismatch: it has no value under any spelling, and PHP writes an empty object so.
            for (.., below) in self.paths.steps.iter().filter(|it| at == 0 && it.1.is_none()) {
                below.set(self.found, 1, Found::Array);
            }
        }
        Ok(())
    }
}

/// Finds the step for a member's name, without copying the name.
struct StepNamed<'p>(&'p Paths);

impl<'de, 'p> DeserializeSeed<'de> for StepNamed<'p> {
    type Value = Option<&'p Paths>;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<Self::Value, D::Error> {
        json.deserialize_bytes(self)
    }
}

impl<'p> Visitor<'_> for StepNamed<'p> {
    type Value = Option<&'p Paths>;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a name")
    }

    fn visit_bytes<E: Error>(self, name: &[u8]) -> Result<Self::Value, E> {
        Ok(self.0.steps.iter().find(|(step, ..)| step.as_bytes() == name).map(|(.., below)| below))
    }
}
