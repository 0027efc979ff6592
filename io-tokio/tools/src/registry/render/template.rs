//! Renders a template from a registry, and finds out which keys it needs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::sync::{Arc, Mutex, MutexGuard};

use minijinja::syntax::SyntaxConfig;
use minijinja::value::{Serde, ValueKind};
use minijinja::{AutoEscape, Environment, Error, ErrorKind, UndefinedBehavior, Value};
use tracing::warn;

use crate::registry::reader::{KeyRange, Shared};
use crate::registry::state::{Listed, Name, by_service, shortened};

/// Most keys and prefixes that a template names. Each one is a watch.
const RANGES_MAX: usize = 1000;

/// The result of one attempt.
pub(super) enum Rendered {
    /// These keys must be read first.
    Needs(KeyRange),
    /// The text or an error, and the keys that it depends on.
    Done(Result<String, String>, BTreeSet<KeyRange>),
}

/// What the functions of a template see and note.
struct Context {
    shared: Arc<Shared>,
    read: BTreeSet<KeyRange>,
    notes: Mutex<Notes>,
}

#[derive(Default)]
struct Notes {
    used: BTreeSet<KeyRange>,
    needed: Option<KeyRange>,
    /// The last key that did not exist, which probably caused an undefined value.
    absent: Option<String>,
}

/// Renders a template with the keys that are `read`. Errors name it and the line.
pub(super) fn render(
    name: &str,
    source: &str,
    shared: &Arc<Shared>,
    read: &BTreeSet<KeyRange>,
) -> Rendered {
    let context = Context { shared: shared.clone(), read: read.clone(), notes: Mutex::default() };
    let context = Arc::new(context);
    let text = environment(&context).render_named_str(name, source, ());
    let Notes { used, needed, absent } = std::mem::take(&mut *context.notes());
    let describe = |error: Error| match absent.filter(|_| error.kind() == ErrorKind::UndefinedError)
    {
        Some(key) => format!("{error}; the key {key:?} does not exist"),
        None => error.to_string(),
    };
    needed.map_or_else(|| Rendered::Done(text.map_err(describe), used), Rendered::Needs)
}

/// Finds errors of syntax.
pub(super) fn check(name: &str, source: &str) -> Result<(), String> {
    Environment::new().template_from_named_str(name, source).map(drop).map_err(|it| it.to_string())
}

fn environment(context: &Arc<Context>) -> Environment<'static> {
    let mut environment = Environment::new();
    let mut syntax = SyntaxConfig::builder();
    let syntax = syntax.trim_blocks(true).lstrip_blocks(true).keep_trailing_newline(true).build();
    environment.set_syntax(syntax.expect("the delimiters are the usual ones"));
    environment.set_undefined_behavior(UndefinedBehavior::Strict);
    environment.set_auto_escape_callback(|_| AutoEscape::None);
    let [a, b, c, d] = [(); 4].map(|()| context.clone());
    environment.add_function("key", move |key: &str| a.key(key));
    environment.add_function("keys", move |prefix: &str| b.keys(prefix));
    environment.add_function("service", move |name: &str| {
        let name = name.parse().map_err(invalid)?;
        c.instances(&name).map(|instances| Value::from(Serde(instances)))
    });
    environment.add_function("services", move || {
        d.instances(&Name::default()).map(|instances| Value::from(Serde(by_service(instances))))
    });
    for name in ["json", "tojson", "yaml"] {
        environment.add_filter(name, json);
    }
    environment.add_filter("shell", shell);
    environment.add_filter("fromjson", |text: &str| {
        let parsed = serde_json::from_str::<serde_json::Value>(text);
        parsed.map(|it| Value::from(Serde(it))).map_err(|it| invalid(format!("not JSON: {it}")))
    });
    environment
}

impl Context {
    fn notes(&self) -> MutexGuard<'_, Notes> {
        self.notes.lock().expect("one thread uses it")
    }

    /// Notes that the template uses a range, and stops it if that was not read.
    fn require(&self, range: KeyRange) -> Result<(), Error> {
        let mut notes = self.notes();
        if notes.used.len() >= RANGES_MAX {
            return Err(invalid(format!(
                "more than {RANGES_MAX} keys are named; use keys(PREFIX)"
            )));
        }
        if !self.read.iter().any(|read| read.covers(&range)) {
            notes.needed = Some(range);
            return Err(invalid("the keys are not read yet"));
        }
        notes.used.insert(range);
        Ok(())
    }

    fn key(&self, key: &str) -> Result<Value, Error> {
        if key.is_empty() {
            return Err(invalid("the key is empty"));
        }
        self.require(KeyRange { start: key.to_owned().into(), is_prefix: false })?;
        let registry = self.shared.read();
        let Some(value) = registry.value(key.as_bytes()) else {
            self.notes().absent = Some(key.to_owned());
            return Ok(Value::UNDEFINED);
        };
        let text = str::from_utf8(value).map_err(|_| invalid(format!("{key:?} is not UTF-8")))?;
        Ok(text.into())
    }

    fn keys(&self, prefix: &str) -> Result<Value, Error> {
        self.require(KeyRange { start: prefix.to_owned().into(), is_prefix: true })?;
        let (registry, mut values) = (self.shared.read(), BTreeMap::new());
        for (key, value) in registry.values(prefix.as_bytes()) {
            if let (Ok(name), Ok(text)) =
                (str::from_utf8(&key[prefix.len()..]), str::from_utf8(value))
            {
                values.insert(name, text);
            } else {
                let key = String::from_utf8_lossy(key);
                warn!(key = shortened(&key), error = "it is not UTF-8", "skipped a bad value");
            }
        }
        Ok(Serde(values).into())
    }

    fn instances(&self, name: &Name) -> Result<Vec<Listed>, Error> {
        let registry = self.shared.read();
        KeyRange::of_sources(&registry).into_iter().try_for_each(|range| self.require(range))?;
        Ok(crate::registry::state::list_served(&[registry], name))
    }
}

fn invalid(why: impl Into<String>) -> Error {
    Error::new(ErrorKind::InvalidOperation, why.into())
}

/// Refuses an undefined value, also within a list or a map.
fn defined(value: &Value) -> Result<&Value, Error> {
    if value.is_undefined() {
        return Err(ErrorKind::UndefinedError.into());
    }
    if [ValueKind::Seq, ValueKind::Map].contains(&value.kind()) {
        for item in value.try_iter()? {
            defined(&if value.kind() == ValueKind::Map { value.get_item(&item)? } else { item })?;
        }
    }
    Ok(value)
}

/// Writes JSON on one line, which is also YAML: what only YAML cannot have in a text is escaped.
fn json(value: &Value) -> Result<String, Error> {
    let plain = serde_json::to_string(defined(value)?).map_err(|it| invalid(it.to_string()))?;
    let mut text = String::with_capacity(plain.len());
    for character in plain.chars() {
        match character {
            '\u{7f}'..='\u{9f}'
            | '\u{2028}'
            | '\u{2029}'
            | '\u{feff}'
            | '\u{fffe}'
            | '\u{ffff}' => {
                write!(text, "\\u{:04x}", u32::from(character))?;
            }
            _ => text.push(character),
        }
    }
    Ok(text)
}

/// Writes one word for a POSIX shell.
fn shell(value: &Value) -> Result<String, Error> {
    let text = defined(value)?.to_string();
    if text.contains('\0') {
        return Err(invalid("a shell cannot take a zero byte"));
    }
    Ok(format!("'{}'", text.replace('\'', r"'\''")))
}
