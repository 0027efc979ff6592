//! Ansible's filters for truth values, paths, lists and maps.

use minijinja::value::{Kwargs, Rest, ValueKind};
use minijinja::{Environment, Error, ErrorKind, State, Value};

use super::{add_filter, count_or, invalid, is_list, pairs, text_or};

pub(super) fn add(environment: &mut Environment<'_>) {
    add_filter(environment, "bool", [], |_, value, []| boolean(value));
    environment.add_filter("mandatory", |value: Value, message: Option<String>| {
        let message = message.unwrap_or_else(|| "it is mandatory".into());
        let is_missing = value.is_undefined();
        if is_missing { Err(Error::new(ErrorKind::UndefinedError, message)) } else { Ok(value) }
    });
    environment.add_filter("ternary", ternary);
    add_filter(environment, "basename", [], |_, path, []| {
        Ok(path.to_string().rsplit('/').next().unwrap_or_default().to_owned())
    });
    add_filter(environment, "dirname", [], |_, path, []| {
        let path = path.to_string();
        let folder = path.trim_end_matches(|it| it != '/');
        let trimmed = folder.trim_end_matches('/');
        Ok(if trimmed.is_empty() { folder } else { trimmed }.to_owned())
    });
    let names = ["key_name", "value_name"];
    add_filter(environment, "dict2items", names, |_, map, [key, value]| {
        let names = [text_or(&key, "key"), text_or(&value, "value")];
        let item =
            |pair| Value::from_pairs(names.clone().into_iter().zip(<[Value; 2]>::from(pair)));
        Ok(pairs(map)?.into_iter().map(item).collect::<Value>())
    });
    add_filter(environment, "items2dict", names, |_, items, [key, value]| {
        let key = text_or(&key, "key");
        let value = text_or(&value, "value");
        let pair = |item: Value| match (item.get_attr(&key)?, item.get_attr(&value)?) {
            pair if !pair.0.is_undefined() && !pair.1.is_undefined() => Ok(pair),
            _ => Err(invalid(format!("each item needs {key:?} and {value:?}"))),
        };
        Ok(Value::from_pairs(items.try_iter()?.map(pair).collect::<Result<Vec<_>, _>>()?))
    });
    environment.add_filter("combine", |first: Value, others: Rest<Value>, named: Kwargs| {
        let is_recursive = named.get::<Option<bool>>("recursive")?.unwrap_or(false);
        named.assert_all_used()?;
        let maps = flatten(&[first].into_iter().chain(others.0).collect(), 1)?;
        let empty = Value::from_pairs::<_, Value, Value>([]);
        maps.iter().try_fold(empty, |all, map| combine(&all, map, is_recursive))
    });
    add_filter(environment, "flatten", ["levels"], |_, list, [levels]| {
        flatten(list, count_or(&levels, usize::MAX)?)
    });
    add_set_filter(environment, "union", |_, _| true);
    add_set_filter(environment, "intersect", |in_first, in_second| in_first && in_second);
    add_set_filter(environment, "difference", |_, in_second| !in_second);
    environment.add_test("contains", |state: &mut State<'_, '_>, all: Value, item: Value| {
        state.perform_test("in", &[item, all])
    });
}

/// Ansible takes any other word for false, which would hide a typing error.
fn boolean(value: &Value) -> Result<bool, Error> {
    match value.to_string().trim().to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "1" | "1.0" => Ok(true),
        "false" | "no" | "off" | "0" | "0.0" | "" | "none" => Ok(false),
        _ => Err(invalid("bool takes true, yes, on or 1, and false, no, off or 0")),
    }
}

fn ternary(value: Value, yes: Value, no: Value, none: Option<Value>) -> Result<Value, Error> {
    match none {
        _ if value.is_undefined() => Err(ErrorKind::UndefinedError.into()),
        Some(none) if value.is_none() => Ok(none),
        _ => Ok(if value.is_true() { yes } else { no }),
    }
}

fn combine(base: &Value, over: &Value, is_recursive: bool) -> Result<Value, Error> {
    let mut all = pairs(base)?;
    for (key, value) in pairs(over)? {
        let old = base.get_item(&key)?;
        let is_merged = is_recursive && [old.kind(), value.kind()] == [ValueKind::Map; 2];
        all.push((key, if is_merged { combine(&old, &value, true)? } else { value }));
    }
    Ok(Value::from_pairs(all))
}

fn flatten(list: &Value, levels: usize) -> Result<Vec<Value>, Error> {
    let mut items = Vec::new();
    for item in list.try_iter()?.filter(|item| !item.is_none()) {
        match levels.checked_sub(1).filter(|_| is_list(&item)) {
            Some(levels) => items.extend(flatten(&item, levels)?),
            None => items.push(item),
        }
    }
    Ok(items)
}

/// Adds a filter that keeps items of two lists, each once and in their order.
fn add_set_filter(
    environment: &mut Environment<'_>,
    name: &'static str,
    keeps: fn(bool, bool) -> bool,
) {
    add_filter(environment, name, ["b"], move |_, first, [second]| {
        if second.is_undefined() {
            return Err(ErrorKind::MissingArgument.into());
        }
        let (first, second): (Vec<_>, Vec<_>) =
            (first.try_iter()?.collect(), second.try_iter()?.collect());
        let mut kept = Vec::new();
        for item in first.iter().chain(&second) {
            if keeps(first.contains(item), second.contains(item)) && !kept.contains(item) {
                kept.push(item.clone());
            }
        }
        Ok(kept)
    });
}
