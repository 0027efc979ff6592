//! The secret file, from which members derive their certificate authorities.
//!
//! ```text
//! quorate-secret-1 current <64 hex digits>-<checksum>     signs the members' certificates
//! quorate-secret-1 next    ...                            while the secret is changed: the one
//!                                                         that is only trusted; later `previous`
//! ```
//!
//! Anybody who connects gets a certificate, and can test guesses of the secret against it. So the
//! secret must be random: the checksum rejects a password chosen by hand, as well as a mistyped
//! copy.

use std::fmt::{self, Write as _};
use std::time::Duration;

use sha2::{Digest as _, Sha256};

use super::authority::{Authority, Holder, Scope};

const FORMAT: &str = "quorate-secret-1";

pub(super) type Secret = [u8; 32];

/// The content of a secret file.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretFile {
    current: Secret,
    next: Option<Secret>,
    previous: Option<Secret>,
}

/// A client's files, in PEM.
#[non_exhaustive]
pub struct IssuedFiles {
    /// The authorities of the members' certificates.
    pub ca: String,
    /// The client's certificate.
    pub cert: String,
    /// Its private key.
    pub key: String,
}

impl SecretFile {
    /// Makes a random secret.
    pub fn generate() -> Result<Self, String> {
        Ok(Self { current: random()?, next: None, previous: None })
    }

    /// Parses a file's content. The error shows no part of it.
    pub fn parse(bytes: &[u8]) -> Result<Self, String> {
        let wrong = |why: &str| {
            format!("{why}; copy the file of the other members, or run `quorate secret new`")
        };
        let (text, ..) = encoding_rs::UTF_8.decode(bytes);
        let mut current = None;
        let mut next = None;
        let mut previous = None;
        let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
        for words in lines.flat_map(str::split_whitespace).collect::<Vec<_>>().chunks(3) {
            let (place, word) = match *words {
                [FORMAT, "current", word] => (&mut current, word),
                [FORMAT, "next", word] => (&mut next, word),
                [FORMAT, "previous", word] => (&mut previous, word),
                _ => return Err(wrong("it is no secret file, and a password would be too weak")),
            };
            let secret =
                decode(word).ok_or_else(|| wrong("a secret in it has a wrong checksum"))?;
            if place.replace(secret).is_some() {
                return Err(wrong("it has two secrets of one kind"));
            }
        }
        Ok(Self { current: current.ok_or_else(|| wrong("it has no secret"))?, next, previous })
    }

    /// The file's content.
    pub fn text(&self) -> String {
        self.all().map(|(kind, secret)| format!("{FORMAT} {kind} {}\n", encode(secret))).collect()
    }

    /// The first step of a change: adds a secret that is trusted, unless there is one.
    pub fn add_next(&mut self) -> Result<(), String> {
        if self.previous.is_some() {
            return Err("the last change is not finished; run `quorate secret retire`".to_owned());
        }
        self.next.get_or_insert(random()?);
        Ok(())
    }

    /// The second step: signs with the added secret.
    pub fn switch(&mut self) -> Result<(), String> {
        match self.next.take() {
            Some(next) => self.previous = Some(std::mem::replace(&mut self.current, next)),
            None if self.previous.is_some() => {}
            None => return Err("it has no new secret; run `quorate secret add` first".to_owned()),
        }
        Ok(())
    }

    /// The last step: no longer trusts the previous secret.
    pub fn retire(&mut self) -> Result<(), String> {
        if self.next.is_some() {
            return Err("the old secret still signs; run `quorate secret switch` first".to_owned());
        }
        let none = "it has no old secret. To replace its secret, begin with `quorate secret add`";
        self.previous.take().map(drop).ok_or_else(|| none.to_owned())
    }

    /// Issues a certificate for that user. If a next secret was added, that one signs, so the
    /// certificate stays valid after the change.
    pub fn issue(&self, user: &str, lifetime: Duration) -> Result<IssuedFiles, String> {
        let newest = Authority::derive(&self.next.unwrap_or(self.current), Scope::Clients)?;
        let (cert, key) = newest.issue(&Holder::User(user.to_owned()), lifetime)?;
        let ca = self.authorities(Scope::Clients)?.iter().map(Authority::pem).collect();
        Ok(IssuedFiles { ca, cert: cert.pem(), key: key.serialize_pem() })
    }

    /// The fingerprint of the added secret, and its authority for clients in PEM.
    #[cfg(feature = "internal")]
    pub fn next_authority(&self) -> Result<Option<(String, String)>, String> {
        let Some(next) = &self.next else { return Ok(None) };
        Ok(Some((fingerprint(next), Authority::derive(next, Scope::Clients)?.pem())))
    }

    /// The authorities of all secrets; first the one that signs.
    pub(super) fn authorities(&self, scope: Scope) -> Result<Vec<Authority>, String> {
        self.all().map(|(_, secret)| Authority::derive(secret, scope)).collect()
    }

    fn all(&self) -> impl Iterator<Item = (&'static str, &Secret)> {
        let others = [("next", &self.next), ("previous", &self.previous)].into_iter();
        let others = others.filter_map(|(kind, secret)| Some((kind, secret.as_ref()?)));
        std::iter::once(("current", &self.current)).chain(others)
    }
}

/// Shows only fingerprints, by which files can be compared.
impl fmt::Display for SecretFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = self.all().map(|(kind, secret)| format!("{kind} {}", fingerprint(secret)));
        f.write_str(&all.collect::<Vec<_>>().join(", "))
    }
}

fn random() -> Result<Secret, String> {
    let mut secret = Secret::default();
    aws_lc_rs::rand::fill(&mut secret).map_err(|_| "the system gives no random bytes")?;
    Ok(secret)
}

/// A short hash that identifies a secret without revealing it. It is also the checksum in the file.
pub(super) fn fingerprint(secret: &Secret) -> String {
    hex(&Sha256::new().chain_update(FORMAT).chain_update(secret).finalize()[..4])
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}

fn encode(secret: &Secret) -> String {
    format!("{}-{}", hex(secret), fingerprint(secret))
}

fn decode(word: &str) -> Option<Secret> {
    let mut secret = Secret::default();
    for (at, byte) in secret.iter_mut().enumerate() {
        *byte = u8::from_str_radix(word.get(2 * at..2 * at + 2)?, 16).ok()?;
    }
    (encode(&secret) == word).then_some(secret)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_is_read_as_editors_save_it() {
        let mut file = SecretFile::generate().unwrap();
        file.add_next().unwrap();
        let text = file.text();
        let utf16 = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        let windows = format!("\u{feff}# production\n\n{text}").replace('\n', " \r\n");
        for bytes in [utf16, windows.into_bytes(), text.trim().replace('\n', " ").into_bytes()] {
            assert!(SecretFile::parse(&bytes).unwrap() == file);
        }
    }

    #[test]
    fn passwords_and_damaged_files_are_refused() {
        let text = SecretFile { current: [7; 32], next: None, previous: None }.text();
        for (wrong, why) in [
            (String::new(), "it has no secret"),
            ("correct horse battery staple".to_owned(), "it is no secret file"),
            ("07".repeat(32), "it is no secret file"),
            (text.replacen("07", "08", 1), "a secret in it has a wrong checksum"),
            (text.replacen("07", "0é", 1), "a secret in it has a wrong checksum"),
            (text[..60].to_owned(), "a secret in it has a wrong checksum"),
            (text.repeat(2), "it has two secrets of one kind"),
        ] {
            let error = SecretFile::parse(wrong.as_bytes()).err().unwrap();
            assert!(error.starts_with(why) && !error.contains("0707"), "{error}");
        }
    }

    #[test]
    fn step_that_is_repeated_or_early_changes_nothing() {
        let steps = [SecretFile::add_next, SecretFile::switch, SecretFile::retire];
        let mut file = SecretFile::generate().unwrap();
        for (at, step) in steps.iter().enumerate() {
            let before = file.clone();
            assert!(steps[(at + 1) % 3](&mut file).is_err() && file == before, "step {at}");
            step(&mut file).unwrap();
            let after = file.clone();
            // After a leak, `retire` alone must not look like a success.
            assert_eq!(step(&mut file).is_err(), at == 2);
            assert!(file == after && after != before, "step {at}");
        }
    }
}
