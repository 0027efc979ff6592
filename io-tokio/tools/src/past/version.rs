//! Prints versions of keys and their differences, one line or one JSON object for each.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_proto::mvccpb::KeyValue;
use serde_json::{Value, json};

use crate::command_line::format::Format;
use crate::command_line::quote::quote;
use crate::command_line::{Failure, print};

/// One change of a key.
pub(crate) struct Version {
    kv: KeyValue,
    is_deletion: bool,
    /// Whether its value is printed.
    pub(crate) has_value: bool,
    /// Its time and its user, which only a backup knows.
    pub(crate) origin: Option<(String, String)>,
}

/// Reads `--write-out`, of which these commands have two values.
pub(crate) fn is_json(word: &str) -> Result<bool, Failure> {
    match Format::parse(word)? {
        Format::Simple => Ok(false),
        Format::Json => Ok(true),
        other => Err(other.unsupported()),
    }
}

impl Version {
    pub(crate) const fn of(kv: KeyValue, is_deletion: bool) -> Self {
        Self { kv, is_deletion, has_value: true, origin: None }
    }

    pub(crate) fn print(&self, is_json: bool) -> Result<(), Failure> {
        let kv = &self.kv;
        let action = if self.is_deletion { "delete" } else { "put" };
        if is_json {
            let mut line = json!({ "action": action, "kv": as_json(kv, self.has_value) });
            if let Some((time, user)) = &self.origin {
                line["time"] = json!(time);
                line["user"] = json!(user);
            }
            return print(format!("{line}\n").as_bytes());
        }
        let origin = match &self.origin {
            Some((time, user)) if user.is_empty() => format!("  {time}"),
            Some((time, user)) => format!("  {time}  by {}", quote(user.as_bytes())),
            None => String::new(),
        };
        let what = if self.is_deletion { quote(&kv.key) } else { as_text(kv, self.has_value) };
        print(format!("revision {}{origin}  {action} {what}\n", kv.mod_revision).as_bytes())
    }
}

/// The lines for a key that differs.
pub(crate) fn difference(old: Option<&KeyValue>, new: Option<&KeyValue>, is_json: bool) -> String {
    let line = |sign, kv: Option<&KeyValue>| kv.map(|kv| format!("{sign} {}\n", as_text(kv, true)));
    let whole = |kv| as_json(kv, true);
    match is_json {
        true => format!("{}\n", json!({ "from": old.map(whole), "to": new.map(whole) })),
        false => [line('-', old), line('+', new)].into_iter().flatten().collect(),
    }
}

fn as_text(kv: &KeyValue, has_value: bool) -> String {
    let lease = if kv.lease == 0 { String::new() } else { format!(" lease {:016x}", kv.lease) };
    match has_value {
        true => format!("{} {}{lease}", quote(&kv.key), quote(&kv.value)),
        false => quote(&kv.key) + &lease,
    }
}

fn as_json(kv: &KeyValue, has_value: bool) -> Value {
    let mut json = json!({ "key": STANDARD.encode(&kv.key) });
    if has_value {
        json["value"] = STANDARD.encode(&kv.value).into();
    }
    json["mod_revision"] = kv.mod_revision.into();
    json["lease"] = kv.lease.into();
    json
}
