//! Jinja's filters and tests that minijinja lacks, or has with other arguments or results.

use minijinja::value::{Kwargs, Rest, ValueKind, ValueOrKwargs};
use minijinja::{Environment, Error, State, Value, filters};
use minijinja_contrib::filters as contrib;

use super::operators::is_ordered;
use super::{add_filter, bind, check_defined, count_or, given, invalid, is_list, methods, text_or};

pub(super) fn add(environment: &mut Environment<'_>) {
    for name in ["default", "d"] {
        environment.add_filter(name, |value: Value, args: Rest<ValueOrKwargs>| {
            let args = args.into_values();
            let [other, is_for_false] = bind(&args, ["default_value", "boolean"])?;
            let is_missing = value.is_undefined() || (is_for_false.is_true() && !value.is_true());
            let other = if args.is_empty() { "".into() } else { other };
            Ok(if is_missing { other } else { value })
        });
    }
    add_filter(environment, "int", ["default", "base"], int);
    add_filter(environment, "float", ["default"], float);
    add_filter(environment, "indent", ["width", "first", "blank"], indent);
    add_filter(environment, "center", ["width"], |state, value, [width]| {
        methods::call(state, &value.to_string().into(), "center", &[count_or(&width, 80)?.into()])
    });
    add_filter(environment, "wordcount", [], |_, value, []| {
        let is_separator = |it: char| !it.is_alphanumeric() && it != '_';
        Ok(value.to_string().split(is_separator).filter(|word| !word.is_empty()).count())
    });
    add_filter(environment, "filesizeformat", ["binary"], |state, value, [is_binary]| {
        let bytes = float(state, value, [Value::UNDEFINED])?.try_into()?;
        Ok(contrib::filesizeformat(bytes, Some(is_binary.is_true())))
    });
    add_filter(environment, "urlencode", [], |_, value, []| {
        let text = filters::urlencode(value)?;
        let is_query = value.kind() == ValueKind::Map;
        let text = if is_query { text.replace("%20", "+").replace('/', "%2F") } else { text };
        Ok(text.replace("%7E", "~"))
    });
    for name in ["e", "escape"] {
        add_filter(environment, name, [], |state, value, []| filters::escape(state, value));
    }
    add_filter(environment, "join", ["d", "attribute"], join);
    for (name, filter) in
        [("min", Value::from_function(filters::min)), ("max", Value::from_function(filters::max))]
    {
        let names = ["case_sensitive", "attribute"];
        add_filter(environment, name, names, move |state, value, args| {
            let keys: Vec<_> = attributes(state, value, &args[1])?.try_iter()?.collect();
            keys.windows(2).try_for_each(|it| is_ordered(&it[0], name, &it[1]).map(drop))?;
            filter.call(state, &[value.clone(), by_name(names, args)])
        });
    }
    add_with_other_arguments(environment);
    environment.add_test("sequence", |value: &Value| {
        is_list(value) || [ValueKind::String, ValueKind::Map].contains(&value.kind())
    });
}

/// Adds filters whose arguments minijinja takes only by name, or only by position.
fn add_with_other_arguments(environment: &mut Environment<'_>) {
    add_by_name(
        environment,
        "sort",
        ["reverse", "case_sensitive", "attribute"],
        Value::from_function(filters::sort),
    );
    add_by_name(
        environment,
        "dictsort",
        ["case_sensitive", "by", "reverse"],
        Value::from_function(filters::dictsort),
    );
    add_by_name(
        environment,
        "truncate",
        ["length", "killwords", "end", "leeway"],
        Value::from_function(contrib::truncate),
    );
    let names = ["width", "break_long_words", "wrapstring", "break_on_hyphens"];
    add_by_name(environment, "wordwrap", names, Value::from_function(contrib::wordwrap));
    add_filter(environment, "batch", ["linecount", "fill_with"], |state, value, [count, fill]| {
        filters::batch(state, value.clone(), count.try_into()?, given(&fill).cloned())
    });
}

fn add_by_name<const N: usize>(
    environment: &mut Environment<'_>,
    name: &'static str,
    names: [&'static str; N],
    filter: Value,
) {
    add_filter(environment, name, names, move |state, value, args| {
        filter.call(state, &[value.clone(), by_name(names, args)])
    });
}

fn by_name<const N: usize>(names: [&'static str; N], args: [Value; N]) -> Value {
    names
        .into_iter()
        .zip(args)
        .filter(|(_, value)| !value.is_undefined())
        .collect::<Kwargs>()
        .into()
}

/// This attribute of each item, or the items if none is given.
fn attributes(state: &mut State<'_, '_>, items: &Value, name: &Value) -> Result<Value, Error> {
    let Some(name) = given(name) else { return Ok(items.clone()) };
    state.apply_filter("map", &[items.clone(), by_name(["attribute"], [name.clone()])])
}

/// Removes what Python allows in a number: space around it, and `_` between digits.
fn without_spacing(value: &Value) -> Value {
    let Some(text) = value.as_str().map(str::trim) else { return value.clone() };
    let is_grouped = text.split('_').all(|group| !group.is_empty());
    if is_grouped { text.replace('_', "").into() } else { text.into() }
}

/// Jinja gives 0 for a text that is no number, which no configuration should get in silence.
fn int(
    state: &mut State<'_, '_>,
    value: &Value,
    [default, base]: [Value; 2],
) -> Result<Value, Error> {
    let value = without_spacing(value);
    let base = given(&base).cloned().map(u32::try_from);
    let is_too_large = |it: f64| it.is_nan() || it.abs() >= i128::MAX as f64;
    let is_endless = value.to_string().parse().is_ok_and(is_too_large);
    let none = Kwargs::from_iter::<[(&str, Value); 0]>([]);
    let number = filters::int(state, &value, given(&default).cloned(), base.transpose()?, none);
    or_default(number.ok().filter(|_| !is_endless), default, "int")
}

fn float(state: &mut State<'_, '_>, value: &Value, [default]: [Value; 1]) -> Result<Value, Error> {
    let none = Kwargs::from_iter::<[(&str, Value); 0]>([]);
    let number = filters::float(state, &without_spacing(value), given(&default).cloned(), none);
    or_default(number.ok(), default, "float")
}

fn or_default(number: Option<Value>, default: Value, filter: &str) -> Result<Value, Error> {
    let number = number.or(Some(default).filter(|it| !it.is_undefined()));
    number.ok_or_else(|| invalid(format!("the value is no number; correct it, or use {filter}(0)")))
}

fn indent(
    _: &mut State<'_, '_>,
    value: &Value,
    [width, is_first, is_blank]: [Value; 3],
) -> Result<String, Error> {
    let prefix = match width.as_str() {
        Some(prefix) => prefix.to_owned(),
        None => methods::padding(" ", count_or(&width, 4)?)?,
    };
    let line = |(at, line): (usize, &str)| {
        let has_text = !line.trim_end_matches('\r').is_empty();
        let is_indented = if at == 0 { is_first.is_true() } else { has_text || is_blank.is_true() };
        [if is_indented { &prefix[..] } else { "" }, line].concat()
    };
    Ok(value.to_string().split('\n').enumerate().map(line).collect::<Vec<_>>().join("\n"))
}

fn join(
    state: &mut State<'_, '_>,
    value: &Value,
    [separator, attribute]: [Value; 2],
) -> Result<String, Error> {
    let items = attributes(state, value, &attribute)?;
    check_defined(state, &items)?;
    let texts: Vec<_> = items.try_iter()?.map(|item| item.to_string()).collect();
    Ok(texts.join(&text_or(&separator, "")))
}
