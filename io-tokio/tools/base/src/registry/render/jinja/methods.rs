//! Python's methods that minijinja-contrib lacks, and lists and maps that a template can change.

use std::sync::{Arc, Mutex, MutexGuard};

use minijinja::value::{Enumerator, Object, ObjectRepr, Tuple, ValueKind, from_args};
use minijinja::{Error, ErrorKind, State, Value};
use minijinja_contrib::pycompat::unknown_method_callback;

use super::{bind, check_defined, given, invalid, is_list, pairs};

/// Widest padding. The width may come from a key.
const WIDTH_MAX: usize = 1 << 20;
/// The methods that change a list or a map.
pub(super) const CHANGING: [&str; 5] = ["append", "extend", "pop", "setdefault", "update"];

pub(super) fn call(
    state: &mut State<'_, '_>,
    value: &Value,
    method: &str,
    args: &[Value],
) -> Result<Value, Error> {
    if method == "_mutable" {
        return Mutable::copy(value);
    }
    // An imported template is a map, and its macro may be named as a method of maps.
    let item = value.get_attr(method)?;
    if item.get_attr("caller").is_ok_and(|it| it.kind() == ValueKind::Bool) {
        return item.call(state, args);
    } else if let Some(text) = value.as_str() {
        args.iter().try_for_each(|it| check_defined(state, it))?;
        if let Some(result) = call_on_text(text, method, args)? {
            return Ok(result);
        }
    } else if is_list(value) && method == "index" {
        let (item,): (Value,) = from_args(args)?;
        let at = value.try_iter()?.position(|it| it == item);
        return at.map(Value::from).ok_or_else(|| invalid("the item is not in the list"));
    }
    unknown_method_callback(state, value, method, args)
}

fn call_on_text(text: &str, method: &str, args: &[Value]) -> Result<Option<Value>, Error> {
    let part = || from_args::<(&str,)>(args).map(|(part,)| part);
    let triple = |parts: [&str; 3]| Value::from(Tuple::from(parts.map(Value::from)));
    Ok(Some(match method {
        "split" | "rsplit" => split(text, method == "rsplit", args)?,
        "removeprefix" => text.strip_prefix(part()?).unwrap_or(text).into(),
        "removesuffix" => text.strip_suffix(part()?).unwrap_or(text).into(),
        "partition" => {
            let part = part()?;
            triple(text.split_once(part).map_or([text, "", ""], |(a, b)| [a, part, b]))
        }
        "rpartition" => {
            let part = part()?;
            triple(text.rsplit_once(part).map_or(["", "", text], |(a, b)| [a, part, b]))
        }
        "index" => {
            let at = text.find(part()?).ok_or_else(|| invalid("the part is not in the text"))?;
            text[..at].chars().count().into()
        }
        "ljust" | "rjust" | "center" | "zfill" => {
            let (width, fill): (usize, Option<&str>) = from_args(args)?;
            let room = width.saturating_sub(text.chars().count());
            let fill = fill.unwrap_or(" ");
            let (sign, digits) = text.split_at(usize::from(text.starts_with(['+', '-'])));
            let left = match method {
                "zfill" => return Ok(Some([sign, &padding("0", room)?, digits].concat().into())),
                "ljust" => 0,
                "rjust" => room,
                // Python puts the odd one on the left if the width is odd.
                _ => room / 2 + (room & width & 1),
            };
            [&padding(fill, left)?, text, &padding(fill, room - left)?].concat().into()
        }
        _ => return Ok(None),
    }))
}

fn split(text: &str, is_from_end: bool, args: &[Value]) -> Result<Value, Error> {
    let [separator, most] = bind(args, ["sep", "maxsplit"])?;
    let most = given(&most).cloned().map(i64::try_from).transpose()?;
    let separator = given(&separator).map(Value::to_string);
    if separator.as_deref() == Some("") {
        return Err(invalid("the separator is empty"));
    }
    let turn =
        |text: &str| if is_from_end { text.chars().rev().collect() } else { text.to_owned() };
    let parts =
        minijinja::filters::split(&turn(text).into(), separator.map(|it| turn(&it).into()), most)?;
    let mut parts: Vec<_> = parts.try_iter()?.map(|part| turn(&part.to_string())).collect();
    if is_from_end {
        parts.reverse();
    }
    Ok(parts.into())
}

pub(super) fn padding(fill: &str, width: usize) -> Result<String, Error> {
    if width > WIDTH_MAX {
        return Err(invalid(format!("the width is more than {WIDTH_MAX}")));
    }
    Ok(fill.repeat(width))
}

/// A list or map with the methods of [`CHANGING`]. Only a map has keys.
#[derive(Debug)]
pub(super) struct Mutable {
    is_map: bool,
    items: Mutex<Vec<(Value, Value)>>,
}

impl Mutable {
    /// Copies a list or a map. Other values cannot change, and are returned as they are.
    pub(super) fn copy(value: &Value) -> Result<Value, Error> {
        let is_map = value.kind() == ValueKind::Map;
        if !is_map && (!is_list(value) || value.is_tuple()) {
            return Ok(value.clone());
        }
        let items = if is_map { pairs(value)? } else { without_keys(value)? };
        Ok(Value::from_object(Self { is_map, items: Mutex::new(items) }))
    }

    fn items(&self) -> MutexGuard<'_, Vec<(Value, Value)>> {
        self.items.lock().expect("one thread uses it")
    }

    fn position(&self, key: &Value) -> Option<usize> {
        if self.is_map {
            self.items().iter().position(|(other, _)| other == key)
        } else {
            key.as_usize()
        }
    }

    fn insert(&self, key: Value, value: Value) {
        match self.position(&key) {
            Some(at) => self.items()[at].1 = value,
            None => self.items().push((key, value)),
        }
    }
}

fn without_keys(list: &Value) -> Result<Vec<(Value, Value)>, Error> {
    Ok(list.try_iter()?.map(|item| (Value::UNDEFINED, item)).collect())
}

impl Object for Mutable {
    fn repr(self: &Arc<Self>) -> ObjectRepr {
        if self.is_map { ObjectRepr::Map } else { ObjectRepr::Seq }
    }

    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        let at = self.position(key)?;
        self.items().get(at).map(|(_, value)| value.clone())
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        let item =
            |(key, value): &(Value, Value)| if self.is_map { key.clone() } else { value.clone() };
        Enumerator::Values(self.items().iter().map(item).collect())
    }

    fn call_method(
        self: &Arc<Self>,
        _: &mut State<'_, '_>,
        method: &str,
        args: &[Value],
    ) -> Result<Value, Error> {
        match (self.is_map, method, args) {
            (false, "append", [item]) => self.items().push((Value::UNDEFINED, item.clone())),
            (_, "extend" | "update", [all]) if all.is_undefined() => {
                return Err(ErrorKind::UndefinedError.into());
            }
            (false, "extend", [list]) => {
                let more = without_keys(list)?;
                self.items().extend(more);
            }
            (true, "update", [map]) => {
                pairs(map)?.into_iter().for_each(|(key, value)| self.insert(key, value))
            }
            (true, "setdefault", [key, default]) => {
                let value = self.get_value(key).unwrap_or_else(|| default.clone());
                self.insert(key.clone(), value.clone());
                return Ok(value);
            }
            (false, "pop", [] | [_]) | (true, "pop", [_] | [_, _]) => {
                let count = self.items().len();
                let at = args.first().map_or(count.checked_sub(1), |key| self.position(key));
                let item = at.filter(|at| *at < count).map(|at| self.items().remove(at).1);
                return item.or(args.get(1).cloned()).ok_or_else(|| invalid("pop finds no item"));
            }
            _ => return Err(ErrorKind::UnknownMethod.into()),
        }
        Ok(().into())
    }
}
