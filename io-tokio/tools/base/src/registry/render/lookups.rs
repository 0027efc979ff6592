//! The functions with which templates read the registry. They note which keys are needed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use minijinja::value::{Kwargs, Serde};
use minijinja::{Environment, Error, ErrorKind, Value};
use tracing::warn;

use super::jinja::invalid;
use super::templates::Templates;
use crate::registry::datacenters::Registries;
use crate::registry::reader::KeyRange;
use crate::registry::state::{ListedInstance, Name, by_service, list_served, shortened};

/// Most keys and prefixes that the templates name. Each one is a watch.
const RANGES_MAX: usize = 1000;

/// The result of one attempt.
pub(super) enum Rendered {
    /// These keys must be read first.
    Needs(KeyRange),
    /// The texts or an error, and the keys that they depend on.
    Done(Result<Vec<String>, String>, BTreeSet<KeyRange>),
}

/// The registries that the functions of a template read, and their notes.
struct Context {
    registries: Registries,
    read: BTreeSet<KeyRange>,
    notes: Mutex<LookupLog>,
}

#[derive(Default)]
struct LookupLog {
    used: BTreeSet<KeyRange>,
    needed: Option<KeyRange>,
    /// The last key that did not exist, which probably caused an undefined value.
    absent: Option<String>,
}

/// Renders all templates with the keys that are `read`. Errors name the template and the line.
pub(super) fn render(
    templates: &Templates,
    registries: &Registries,
    read: &BTreeSet<KeyRange>,
) -> Rendered {
    let context =
        Context { registries: registries.clone(), read: read.clone(), notes: Mutex::default() };
    let context = Arc::new(context);
    let texts = templates.render(|environment| add_functions(environment, &context));
    let LookupLog { used, needed, absent } = std::mem::take(&mut *context.notes());
    let describe = |error: Error| match absent.filter(|_| error.kind() == ErrorKind::UndefinedError)
    {
        Some(key) => format!("{error}; the key {key:?} does not exist"),
        None => error.to_string(),
    };
    needed.map_or_else(|| Rendered::Done(texts.map_err(describe), used), Rendered::Needs)
}

fn add_functions(environment: &mut Environment<'_>, context: &Arc<Context>) {
    let [a, b, c, d] = [(); 4].map(|()| context.clone());
    environment.add_function("key", move |key: &str| a.key(key));
    environment.add_function("keys", move |prefix: &str| b.keys(prefix));
    environment.add_function("service", move |name: &str, options: Kwargs| {
        let name = name.parse().map_err(invalid)?;
        c.instances(&name, &options).map(|instances| Value::from(Serde(instances)))
    });
    environment.add_function("services", move |options: Kwargs| {
        d.instances(&Name::default(), &options)
            .map(|instances| Value::from(Serde(by_service(instances))))
    });
}

impl Context {
    fn notes(&self) -> MutexGuard<'_, LookupLog> {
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
        let registry = self.registries.local();
        let Some(value) = registry.value(key.as_bytes()) else {
            self.notes().absent = Some(key.to_owned());
            return Ok(Value::UNDEFINED);
        };
        let text = str::from_utf8(value).map_err(|_| invalid(format!("{key:?} is not UTF-8")))?;
        Ok(text.into())
    }

    fn keys(&self, prefix: &str) -> Result<Value, Error> {
        self.require(KeyRange { start: prefix.to_owned().into(), is_prefix: true })?;
        let registry = self.registries.local();
        let mut values = BTreeMap::new();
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

    fn instances(&self, name: &Name, options: &Kwargs) -> Result<Vec<ListedInstance>, Error> {
        let datacenter: Option<&str> = options.get("datacenter")?;
        options.assert_all_used()?;
        let ranges = KeyRange::of_sources(&self.registries.local());
        ranges.into_iter().try_for_each(|range| self.require(range))?;
        let (registries, name) = self.registries.select(name, datacenter).map_err(invalid)?;
        let instances = list_served(&registries, &name);
        // A file must not lose instances only because nobody could ask for them.
        let unread = registries.iter().find(|it| it.revision == 0 && instances.is_empty());
        match unread.and_then(|it| it.datacenter.as_ref()) {
            Some(unread) => Err(invalid(format!("the cluster of {unread} has not answered"))),
            None => Ok(instances),
        }
    }
}
