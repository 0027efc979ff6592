//! Compresses the body of an object, and seals it with a checksum or a key.
//!
//! ```text
//!   "QRBK"  version  is compressed  body's size  key's ID  nonce  payload  seal
//!     4        1           1            4           4       12              16     bytes
//! ```
//!
//! The seal covers the object's name and all bytes before it, so an object that is renamed or taken
//! from another backup does not open. It is XXH3-128, or the tag of AES-256-GCM if there is a key.

use std::io::Read as _;
use std::path::Path;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::hmac;
use bytes::Bytes;
use quorate_core::backup::BODY_BYTES_MAX;
use xxhash_rust::xxh3::Xxh3;

use crate::disk::compression::compress_large;

const MAGIC: &[u8; 4] = b"QRBK";
const VERSION: u8 = 1;
const HEADER_BYTES: usize = 26;
const SEAL_BYTES: usize = 16;
/// The largest object.
pub(super) const OBJECT_BYTES_MAX: usize = HEADER_BYTES + BODY_BYTES_MAX + SEAL_BYTES;
/// The sizes of a key file.
const SECRET_BYTES: std::ops::RangeInclusive<usize> = 32..=4096;
const HOW_TO_MAKE: &str = "make one with `head -c 32 /dev/urandom | base64`";

/// The key of a backup.
#[derive(Debug)]
pub struct Key {
    cipher: LessSafeKey,
    id: u32,
}

impl Key {
    /// Reads a key file. The error says how to correct it.
    pub fn read(path: &Path) -> Result<Self, String> {
        let wrong = |why| format!("cannot use --backup-key-file {}: {why}", path.display());
        let mut content = Vec::new();
        let limit = *SECRET_BYTES.end() as u64 + 1;
        let read =
            std::fs::File::open(path).and_then(|it| it.take(limit).read_to_end(&mut content));
        read.map_err(|error| wrong(error.to_string()))?;
        Self::derive(&content).map_err(wrong)
    }

    /// Derives a key from the content of its file. If that is text, a byte order mark and
    /// surrounding white space are ignored, because editors may add them.
    pub fn derive(content: &[u8]) -> Result<Self, String> {
        let text = str::from_utf8(content).map(|it| it.trim_start_matches('\u{feff}').trim());
        let secret = text.map_or(content, str::as_bytes);
        if !SECRET_BYTES.contains(&secret.len()) {
            return Err(format!("a key has 32 to 4096 random bytes; {HOW_TO_MAKE}"));
        }
        let secret = hmac::Key::new(hmac::HMAC_SHA256, secret);
        let key = hmac::sign(&secret, b"quorate backup key");
        let key = UnboundKey::new(&AES_256_GCM, key.as_ref()).expect("SHA-256 has 32 bytes");
        let id = hmac::sign(&secret, b"quorate backup key ID");
        let id = u32::from_be_bytes(*id.as_ref().first_chunk().expect("SHA-256 has 32 bytes"));
        Ok(Self { cipher: LessSafeKey::new(key), id: id.max(1) })
    }

    /// Returns an ID that distinguishes the key from others; 0 for no key.
    pub fn id(key: Option<&Self>) -> u32 {
        key.map_or(0, |key| key.id)
    }
}

fn checksum(covered: &[u8], payload: &[u8]) -> [u8; SEAL_BYTES] {
    let mut hash = Xxh3::new();
    hash.update(covered);
    hash.update(payload);
    hash.digest128().to_be_bytes()
}

/// Makes the object that has this name and body.
pub fn seal(name: &str, body: &[u8], key: Option<&Key>) -> Vec<u8> {
    let compressed = compress_large(body);
    let payload = compressed.as_deref().unwrap_or(body);
    let nonce: [u8; NONCE_LEN] = key.map(|_| rand::random()).unwrap_or_default();
    let mut object = Vec::with_capacity(HEADER_BYTES + payload.len() + SEAL_BYTES);
    object.extend(MAGIC);
    object.extend([VERSION, u8::from(compressed.is_some())]);
    object.extend(u32::try_from(body.len()).unwrap_or(u32::MAX).to_be_bytes());
    object.extend(Key::id(key).to_be_bytes());
    object.extend(nonce);
    let covered = [name.as_bytes(), &object].concat();
    object.extend_from_slice(payload);
    let payload = &mut object[HEADER_BYTES..];
    match key {
        None => {
            let seal = checksum(&covered, payload);
            object.extend(seal);
        }
        Some(Key { cipher, .. }) => {
            let nonce = Nonce::assume_unique_for_key(nonce);
            let tag = cipher.seal_in_place_separate_tag(nonce, Aad::from(covered), payload);
            object.extend(tag.expect("a body is far below the cipher's limit").as_ref());
        }
    }
    object
}

/// Returns the body of an object, or the reason why it cannot be trusted.
pub fn open(name: &str, object: Bytes, key: Option<&Key>) -> Result<Bytes, String> {
    let header = object.first_chunk::<HEADER_BYTES>().filter(|it| it.starts_with(MAGIC)).copied();
    let Some(header) = header.filter(|_| object.len() >= HEADER_BYTES + SEAL_BYTES) else {
        return Err("it is cut off, or is no part of a backup".into());
    };
    let [_, _, _, _, version, is_compressed, s0, s1, s2, s3, k0, k1, k2, k3, nonce @ ..] = header;
    if version != VERSION {
        return Err(format!("it has format {version}: it is altered, or needs a newer release"));
    }
    if u32::from_be_bytes([k0, k1, k2, k3]) != Key::id(key) {
        return Err("it was not written with the key of its timeline".into());
    }
    let covered = [name.as_bytes(), &header].concat();
    let altered = "it is cut off, altered, or from another backup";
    let end = object.len() - SEAL_BYTES;
    let payload = match key {
        None if checksum(&covered, &object[HEADER_BYTES..end]) == object[end..] => object,
        None => return Err(altered.into()),
        Some(Key { cipher, .. }) => {
            let mut object = Vec::from(object);
            let nonce = Nonce::assume_unique_for_key(nonce);
            let opened =
                cipher.open_in_place(nonce, Aad::from(covered), &mut object[HEADER_BYTES..]);
            opened.map_err(|_| altered)?;
            object.into()
        }
    };
    let payload = payload.slice(HEADER_BYTES..end);
    let size = u32::from_be_bytes([s0, s1, s2, s3]);
    let body = match (is_compressed, size as usize) {
        (0, _) => Some(payload),
        (1, size @ ..=BODY_BYTES_MAX) => {
            zstd::bulk::decompress(&payload, size).ok().map(Bytes::from)
        }
        _ => None,
    };
    body.filter(|body| body.len() == size as usize).ok_or_else(|| "it is malformed".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &str = "c2VjcmV0IHNlY3JldCBzZWNyZXQgc2VjcmV0IHNlY3I=";

    #[test]
    fn no_changed_byte_cut_name_or_key_opens() {
        let key = Key::derive(SECRET.as_bytes()).unwrap();
        let other = Key::derive(&[7; 32]).unwrap();
        let noise: Vec<u8> = (0..200).map(|_| rand::random()).collect();
        for (body, key) in
            [b"pod ".repeat(50), noise].iter().flat_map(|it| [(it, None), (it, Some(&key))])
        {
            let object = seal("a", body, key);
            let opened = |name, object: &[u8], key| open(name, object.to_vec().into(), key);
            assert_eq!(opened("a", &object, key).unwrap(), body);
            assert!(opened("b", &object, key).is_err());
            assert!(opened("a", &object, Some(&other)).is_err());
            for at in 0..object.len() {
                let mut changed = object.clone();
                changed[at] ^= 1;
                assert!(opened("a", &changed, key).is_err(), "byte {at}");
                assert!(opened("a", &object[..at], key).is_err(), "cut at {at}");
            }
            let is_readable = object.windows(4).any(|it| it == &body[..4]);
            assert_eq!(is_readable, key.is_none());
        }
    }

    #[test]
    fn key_survives_an_editor() {
        let id = |text: String| Key::derive(text.as_bytes()).map(|key| key.id);
        for saved in [format!("{SECRET}\n"), format!("\u{feff}{SECRET}\r\n"), format!(" {SECRET} ")]
        {
            assert_eq!(id(saved), id(SECRET.into()));
        }
        assert!(id("hunter2\n".into()).unwrap_err().ends_with(HOW_TO_MAKE));
    }
}
