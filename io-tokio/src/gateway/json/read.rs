//! Converts JSON to an encoded message in one pass. A *shape* describes the message's fields.

use std::borrow::Cow;
use std::fmt;

use base64::Engine as _;
use base64::alphabet;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use prost::encoding::{WireType, encode_key, encode_varint};
use serde::de::{
    DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Unexpected, Visitor,
};

use crate::gateway::shapes::{Field, FieldKind, Shape};

const BASE64: GeneralPurposeConfig = GeneralPurposeConfig::new()
    .with_decode_allow_trailing_bits(true)
    .with_decode_padding_mode(DecodePaddingMode::Indifferent);
const STANDARD: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, BASE64);
const URL_SAFE: GeneralPurpose = GeneralPurpose::new(&alphabet::URL_SAFE, BASE64);

/// Up to this limit, every whole number has an exact `f64`.
const EXACT_MAX: f64 = 9_007_199_254_740_992.0;

/// Reads a JSON object as a message of this shape.
pub(super) struct Object<'a> {
    pub(super) shape: &'static Shape,
    pub(super) bytes: &'a mut Vec<u8>,
}

impl<'de> DeserializeSeed<'de> for Object<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<(), D::Error> {
        json.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for Object<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let mut set: Vec<&Field> = Vec::new();
        while let Some(name) = map.next_key::<Cow<'de, str>>()? {
            let Some(field) = self.shape.named(&name) else {
                map.next_value::<IgnoredAny>()?;
                continue;
            };
            if !map.next_value_seed(Value { field, bytes: self.bytes })? {
                continue;
            }
            let excludes = |other: &&Field| {
                other.number == field.number
                    || (field.oneof.is_some() && other.oneof == field.oneof)
            };
            if set.iter().any(excludes) {
                return Err(A::Error::custom(format!(
                    "{name:?} is set twice, or cannot be combined with another field"
                )));
            }
            set.push(field);
        }
        Ok(())
    }
}

/// Reads the value of a field; returns whether it sets the field.
struct Value<'a> {
    field: &'static Field,
    bytes: &'a mut Vec<u8>,
}

impl<'de> DeserializeSeed<'de> for Value<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<bool, D::Error> {
        json.deserialize_option(self)
    }
}

impl<'de> Visitor<'de> for Value<'_> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.field.is_list { "a list" } else { "a value" })
    }

    fn visit_none<E: Error>(self) -> Result<bool, E> {
        Ok(false)
    }

    fn visit_unit<E: Error>(self) -> Result<bool, E> {
        Ok(false)
    }

    fn visit_some<D: Deserializer<'de>>(self, json: D) -> Result<bool, D::Error> {
        match self.field.is_list {
            true => json.deserialize_seq(self),
            false => Item { field: self.field, bytes: self.bytes }.deserialize(json),
        }
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<bool, A::Error> {
        let Self { field, bytes } = self;
        while list.next_element_seed(Item { field, bytes })?.is_some() {}
        Ok(true)
    }
}

/// Reads one item of a field; returns whether it is set.
struct Item<'a> {
    field: &'static Field,
    bytes: &'a mut Vec<u8>,
}

impl Item<'_> {
    fn put_varint(self, number: u64) {
        encode_key(self.field.number, WireType::Varint, self.bytes);
        encode_varint(number, self.bytes);
    }

    fn put_bytes(self, bytes: &[u8]) {
        encode_key(self.field.number, WireType::LengthDelimited, self.bytes);
        encode_varint(bytes.len() as u64, self.bytes);
        self.bytes.extend_from_slice(bytes);
    }

    fn put_number<E: Error>(self, number: i128) -> Result<bool, E> {
        let extended = |number: i32| i64::from(number).cast_unsigned();
        let found = match &self.field.kind {
            FieldKind::Int32 | FieldKind::Enum(_) => i32::try_from(number).ok().map(extended),
            FieldKind::Int64 => i64::try_from(number).ok().map(i64::cast_unsigned),
            FieldKind::Uint32 => u32::try_from(number).ok().map(u64::from),
            FieldKind::Uint64 => u64::try_from(number).ok(),
            _ => None,
        };
        let found = found.ok_or_else(|| E::invalid_value(Unexpected::Other("a number"), &self))?;
        self.put_varint(found);
        Ok(true)
    }

    fn put_float<E: Error>(self, number: f64) -> Result<bool, E> {
        match exact(number) {
            Some(number) => self.put_number(number),
            None => Err(E::invalid_value(Unexpected::Float(number), &self)),
        }
    }
}

/// Returns a number if it is whole and was not rounded.
fn exact(number: f64) -> Option<i128> {
    // The cast is exact, because of the conditions.
    (number.fract() == 0.0 && number.abs() <= EXACT_MAX).then_some(number as i128)
}

/// Parses a number in quotes.
fn parse_quoted_number(text: &str) -> Option<i128> {
    if text.starts_with('+') {
        return None;
    }
    text.parse().ok().or_else(|| exact(text.parse().ok()?))
}

/// Decodes base64 in either alphabet, ignoring line breaks.
fn decode_base64(text: &str) -> Result<Vec<u8>, base64::DecodeError> {
    let is_url_safe = text.contains(['-', '_']);
    let text = match text.contains(['\r', '\n']) {
        true => Cow::Owned(text.replace(['\r', '\n'], "")),
        false => Cow::Borrowed(text),
    };
    if is_url_safe { URL_SAFE.decode(&*text) } else { STANDARD.decode(&*text) }
}

impl<'de> DeserializeSeed<'de> for Item<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<bool, D::Error> {
        let FieldKind::Message(place) = self.field.kind else { return json.deserialize_any(self) };
        let mut bytes = Vec::new();
        Object { shape: Shape::at(place), bytes: &mut bytes }.deserialize(json)?;
        self.put_bytes(&bytes);
        Ok(true)
    }
}

impl Visitor<'_> for Item<'_> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a value for {}: ", self.field.name)?;
        f.write_str(match self.field.kind {
            FieldKind::Bool => "true or false",
            FieldKind::Int32 => "a 32-bit number",
            FieldKind::Int64 => "a 64-bit number",
            FieldKind::Uint32 => "an unsigned 32-bit number",
            FieldKind::Uint64 => "an unsigned 64-bit number",
            FieldKind::Text => "a string",
            FieldKind::Bytes => "base64",
            FieldKind::Enum(_) => "a name or a number",
            FieldKind::Message(_) | FieldKind::Other => "an object",
        })
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<bool, E> {
        if self.field.kind != FieldKind::Bool {
            return Err(E::invalid_type(Unexpected::Bool(value), &self));
        }
        self.put_varint(value.into());
        Ok(true)
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<bool, E> {
        self.put_number(number.into())
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<bool, E> {
        self.put_number(number.into())
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<bool, E> {
        self.put_float(number)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<bool, E> {
        let no_value = |item: &Self| E::invalid_value(Unexpected::Str(text), item);
        match &self.field.kind {
            FieldKind::Text => self.put_bytes(text.as_bytes()),
            FieldKind::Bytes => {
                let bytes = decode_base64(text).map_err(|_| no_value(&self))?;
                self.put_bytes(&bytes);
            }
            FieldKind::Enum(values) => match values.iter().find(|(_, name)| name == text) {
                Some((number, _)) => return self.put_number((*number).into()),
                // The name may come from a later version.
                None => return Ok(false),
            },
            FieldKind::Int32 | FieldKind::Int64 | FieldKind::Uint32 | FieldKind::Uint64 => {
                match parse_quoted_number(text) {
                    Some(number) => return self.put_number(number),
                    None => return Err(no_value(&self)),
                }
            }
            FieldKind::Bool | FieldKind::Message(_) | FieldKind::Other => {
                return Err(no_value(&self));
            }
        }
        Ok(true)
    }
}
