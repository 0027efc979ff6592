//! JSON web tokens in compact form: `base64(header).base64(claims).base64(signature)`.
//!
//! See RFC 7515, RFC 7519; golang-jwt v5 `parser.go`, `validator.go`

use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use quorate_core::auth::AuthInfo;
use quorate_core::error::Refusal;
use serde::{Deserialize, Serialize};

use super::keys::Keys;

/// The fields are sorted by name, as Go writes them.
#[derive(Serialize, Deserialize)]
struct Header<'a> {
    alg: &'a str,
    #[serde(default)]
    typ: &'a str,
}

#[derive(Serialize)]
struct Claims<'a> {
    exp: u64,
    revision: u64,
    username: &'a str,
}

/// The claims of a received token; others are ignored.
#[derive(Deserialize)]
struct ReceivedClaims {
    username: String,
    revision: f64,
    /// Seconds since 1970; 0 means that the token does not expire.
    #[serde(default)]
    exp: f64,
    #[serde(default)]
    nbf: f64,
}

/// Issues a token for a user, valid for an auth revision.
pub(super) fn sign(
    keys: &Keys,
    username: &str,
    revision: u64,
    until: SystemTime,
) -> Result<String, Refusal> {
    let exp = until.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let header = encode(&Header { alg: keys.method().name(), typ: "JWT" });
    let mut token = header + "." + &encode(&Claims { exp, revision, username });
    let signature = keys.sign(token.as_bytes()).ok_or(Refusal::VerifyOnlyKey)?;
    token.push('.');
    BASE64.encode_string(signature, &mut token);
    Ok(token)
}

fn encode(part: &impl Serialize) -> String {
    // Serializing numbers and strings cannot fail.
    BASE64.encode(serde_json::to_vec(part).unwrap_or_default())
}

/// Returns the user of a token, if its signature and its validity period are right.
pub(super) fn read(keys: &Keys, token: &str, now: SystemTime) -> Option<AuthInfo> {
    let (signed, signature) = token.rsplit_once('.')?;
    let (header, claims) = signed.split_once('.')?;
    let header = BASE64.decode(header).ok()?;
    let header: Header<'_> = serde_json::from_slice(&header).ok()?;
    // The header must not choose the verification method.
    let is_signed = header.alg == keys.method().name()
        && keys.is_signed(signed.as_bytes(), &BASE64.decode(signature).ok()?);
    if !is_signed {
        return None;
    }
    let found: ReceivedClaims = serde_json::from_slice(&BASE64.decode(claims).ok()?).ok()?;
    let now = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64();
    let is_valid = (found.exp == 0.0 || now < found.exp) && (found.nbf == 0.0 || found.nbf <= now);
    is_valid.then(|| AuthInfo { user: found.username.into(), revision: found.revision as u64 })
}
