//! Makes minijinja behave as Jinja does in Ansible. `cases.txt` has examples of all of it.
//!
//! Invariant: an undefined value, or a text in place of a number, is an error and never a guess.

mod ansible;
mod filters;
mod formats;
mod methods;
mod operators;
mod patterns;

use std::sync::Arc;

use minijinja::syntax::SyntaxConfig;
use minijinja::value::{Kwargs, Object, ObjectRepr, Rest, ValueKind, ValueOrKwargs, from_args};
use minijinja::{AutoEscape, Environment, Error, ErrorKind, State, UndefinedBehavior, Value};

pub(super) use operators::rewrite;

/// Deepest nesting of lists and maps. A list can be made to contain itself.
const DEPTH_MAX: usize = 200;

/// Everything that templates can use, except for the registry and other files.
pub(super) fn environment() -> Environment<'static> {
    let mut environment = Environment::new();
    environment.set_syntax(syntax());
    environment.set_undefined_behavior(UndefinedBehavior::Strict);
    environment.set_auto_escape_callback(|_| AutoEscape::None);
    environment.set_formatter(|output, state, value| {
        if value.kind() == ValueKind::Plain {
            return Err(invalid("a function cannot be printed; call it"));
        }
        check_defined(state, value)?;
        minijinja::escape_formatter(output, state, value)
    });
    environment.set_unknown_method_callback(methods::call);
    environment.add_global("env", Value::from_object(ProcessEnvironment));
    minijinja_contrib::add_to_environment(&mut environment);
    for add in [filters::add, ansible::add, formats::add, patterns::add, operators::add] {
        add(&mut environment);
    }
    environment
}

fn syntax() -> SyntaxConfig {
    let mut syntax = SyntaxConfig::builder();
    let syntax = syntax.trim_blocks(true).lstrip_blocks(true).keep_trailing_newline(true).build();
    syntax.expect("the delimiters are the usual ones")
}

pub(super) fn invalid(why: impl Into<String>) -> Error {
    Error::new(ErrorKind::InvalidOperation, why.into())
}

/// The variables of the process, as `env("NAME")` and as `env.NAME`.
#[derive(Debug)]
struct ProcessEnvironment;

impl Object for ProcessEnvironment {
    fn repr(self: &Arc<Self>) -> ObjectRepr {
        ObjectRepr::Plain
    }

    fn get_value(self: &Arc<Self>, name: &Value) -> Option<Value> {
        Some(match std::env::var_os(name.as_str()?)?.into_string() {
            Ok(text) => text.into(),
            Err(_) => invalid(format!("the variable {name} is not UTF-8")).into(),
        })
    }

    fn call(self: &Arc<Self>, _: &mut State<'_, '_>, args: &[Value]) -> Result<Value, Error> {
        let (name, default): (&str, Option<Value>) = from_args(args)?;
        Ok(self.get_value(&name.into()).or(default).unwrap_or_default())
    }
}

/// Refuses an undefined value, also within a list or a map. As in Jinja, the result of an `if`
/// without `else` passes.
fn check_defined(state: &State<'_, '_>, value: &Value) -> Result<(), Error> {
    visit(value, 0, &|leaf| match leaf.is_undefined() {
        true => minijinja::filters::string(state, leaf).map(drop),
        false => Ok(()),
    })
}

/// Checks everything within a value that is no list and no map.
fn visit(
    value: &Value,
    depth: usize,
    check: &dyn Fn(&Value) -> Result<(), Error>,
) -> Result<(), Error> {
    if depth > DEPTH_MAX {
        return Err(invalid("the value is nested too deeply"));
    }
    match value.kind() {
        ValueKind::Map => {
            pairs(value)?.iter().try_for_each(|(_, item)| visit(item, depth + 1, check))
        }
        _ if is_list(value) => value.try_iter()?.try_for_each(|it| visit(&it, depth + 1, check)),
        _ => check(value),
    }
}

fn is_list(value: &Value) -> bool {
    matches!(value.kind(), ValueKind::Seq | ValueKind::Iterable)
}

fn pairs(map: &Value) -> Result<Vec<(Value, Value)>, Error> {
    let pairs = map.as_object().and_then(|it| it.try_iter_pairs());
    let pairs = pairs.filter(|_| map.kind() == ValueKind::Map);
    Ok(pairs.ok_or_else(|| invalid(format!("a map is needed, not {}", map.kind())))?.collect())
}

/// Assigns arguments to these parameters as Python does, by position or by name. Those that are
/// not given are undefined.
fn bind<const N: usize>(args: &[Value], names: [&str; N]) -> Result<[Value; N], Error> {
    let (positional, named): (&[Value], Kwargs) = from_args(args)?;
    if positional.len() > N {
        return Err(ErrorKind::TooManyArguments.into());
    }
    let bound = std::array::from_fn(|at| {
        positional.get(at).cloned().or_else(|| named.get(names[at]).ok()).unwrap_or_default()
    });
    named.assert_all_used().map(|()| bound)
}

/// Adds a filter that refuses undefined values, and takes its arguments as [`bind`] does.
fn add_filter<const N: usize, T: Into<Value>, F>(
    environment: &mut Environment<'_>,
    name: &'static str,
    names: [&'static str; N],
    filter: F,
) where
    F: Fn(&mut State<'_, '_>, &Value, [Value; N]) -> Result<T, Error> + Send + Sync + 'static,
{
    let checked = move |state: &mut State<'_, '_>, value: &Value, args: Rest<ValueOrKwargs>| {
        let args = args.into_values();
        args.iter().chain([value]).try_for_each(|it| check_defined(state, it))?;
        filter(state, value, bind(&args, names)?).map(Into::<Value>::into)
    };
    environment.add_filter(name, checked);
}

/// An argument's value, if it is given and not `none`.
fn given(argument: &Value) -> Option<&Value> {
    Some(argument).filter(|it| !it.is_undefined() && !it.is_none())
}

fn text_or(argument: &Value, default: &str) -> String {
    given(argument).map_or_else(|| default.into(), Value::to_string)
}

fn count_or(argument: &Value, default: usize) -> Result<usize, Error> {
    given(argument).map_or(Ok(default), |it| it.clone().try_into())
}

/// The text of an argument that must be given.
fn required(argument: &Value) -> Result<String, Error> {
    Ok(given(argument).ok_or(ErrorKind::MissingArgument)?.to_string())
}

#[cfg(test)]
mod tests {
    #[test]
    fn templates_give_the_texts_of_jinja_or_fail() {
        let cases = include_str!("cases.txt").lines();
        let mut wrong = Vec::new();
        for case in cases.filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let (template, expected) = case.split_once("  =>  ").unwrap();
            let source = super::rewrite("t", template);
            let text = source.and_then(|source| super::environment().render_str(&source, ()));
            let is_right = match (&text, expected.strip_prefix("error: ")) {
                (Err(error), Some(part)) => error.to_string().contains(part),
                (Ok(text), None) => text.replace('\n', "⏎") == expected,
                _ => false,
            };
            if !is_right {
                wrong.push(format!("{case}\n    {:?}", text.map_err(|it| it.to_string())));
            }
        }
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    }
}
