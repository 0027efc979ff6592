//! Gives operators the meaning that they have in Jinja. minijinja has no hook for them, so they
//! become calls in the template's text, on the same lines:
//!
//! ```text
//!   a < b         _order(a, '<', b)        minijinja finds any text greater than any number
//!   '%d' % a      _format('%d', '%', a)    it has % only for numbers
//!   [a]           _mutable([a])            its lists cannot change; only if the text tries that
//!   a + b         _mutable(a + b)          its sums, products and slices of lists are views,
//!   a[1:]         a[1:]._mutable()         which would change with their sources
//! ```

use std::ops::Range;

use minijinja::machinery::{Span, Token, parse, tokenize};
use minijinja::value::{Rest, Serde, ValueKind};
use minijinja::{Environment, Error, ErrorKind, State, Value, filters};

use super::methods::{CHANGING, Mutable};
use super::{invalid, is_list, pairs, syntax};

const ORDERS: [&str; 4] = ["<", "<=", ">", ">="];

pub(super) fn add(environment: &mut Environment<'_>) {
    environment.add_function("_mutable", Mutable::copy);
    // These filters give views, too. `list` is the way to change any other list.
    for (name, filter) in [
        ("chain", Value::from_function(filters::chain)),
        ("list", Value::from_function(filters::list)),
        ("reverse", Value::from_function(filters::reverse)),
        ("zip", Value::from_function(filters::zip)),
    ] {
        environment.add_filter(name, move |state: &mut State<'_, '_>, args: Rest<Value>| {
            Mutable::copy(&filter.call(state, &args)?)
        });
    }
    environment.add_function("_order", |chain: Rest<Value>| {
        for step in chain.windows(3).step_by(2) {
            if !is_ordered(&step[0], &step[1].to_string(), &step[2])? {
                return Ok(false);
            }
        }
        Ok::<_, Error>(true)
    });
    let format = |state: &mut State<'_, '_>, text: Value, _: Value, values: Value| {
        let values = if values.is_tuple() { values.try_iter()?.collect() } else { vec![values] };
        state.apply_filter("format", &[vec![text], values].concat())
    };
    environment.add_function("_format", format);
    for names in
        [&["<", "lt", "lessthan"][..], &[">", "gt", "greaterthan"], &["<=", "le"], &[">=", "ge"]]
    {
        for name in names {
            environment.add_test(*name, move |a: &Value, b: &Value| is_ordered(a, names[0], b));
        }
    }
}

pub(super) fn is_ordered(a: &Value, operator: &str, b: &Value) -> Result<bool, Error> {
    let class = |it: &Value| match it.kind() {
        ValueKind::Bool => ValueKind::Number,
        ValueKind::Iterable => ValueKind::Seq,
        kind => kind,
    };
    if a.is_undefined() || b.is_undefined() {
        return Err(ErrorKind::UndefinedError.into());
    } else if class(a) != class(b) {
        let a = a.kind();
        let b = b.kind();
        return Err(invalid(format!("{operator} cannot compare {a} and {b}; convert with | int")));
    }
    Ok(match operator {
        "<" => a < b,
        "<=" => a <= b,
        ">" => a > b,
        _ => a >= b,
    })
}

/// Returns the text to compile, or its error of syntax.
pub(in super::super) fn rewrite(name: &str, source: &str) -> Result<String, Error> {
    let tree = Value::from(Serde(parse(source, name, syntax())?));
    let tokens = tokenize(source, false, syntax()).collect::<Result<Vec<_>, _>>()?;
    let has_changes = tokens.windows(2).any(|it| {
        matches!((&it[0].0, &it[1].0), (Token::Dot, Token::Ident(name)) if CHANGING.contains(name))
    });
    let mut rewriter = Rewriter { source, tokens, has_changes, copy_start: 0, edits: Vec::new() };
    rewriter.walk(&tree)?;
    // The sort is stable, so an outer call begins before an inner one.
    rewriter.edits.sort_by_key(|(range, _)| (range.start, range.end));
    let mut text = String::new();
    let mut copied = 0;
    for (range, new) in &rewriter.edits {
        text.extend([&source[copied..range.start], new]);
        copied = range.end;
    }
    Ok(text + &source[copied..])
}

struct Rewriter<'a> {
    source: &'a str,
    tokens: Vec<(Token<'a>, Span)>,
    /// Whether the template calls a method that changes a list or a map.
    has_changes: bool,
    /// The first token of the last sum or product that is copied.
    copy_start: usize,
    edits: Vec<(Range<usize>, String)>,
}

impl Rewriter<'_> {
    /// Walks the serialized tree, whose expressions are `{expr: KIND, inner: [FIELDS, SPAN]}`.
    fn walk(&mut self, node: &Value) -> Result<(), Error> {
        if is_list(node) {
            return node.try_iter()?.try_for_each(|child| self.walk(&child));
        }
        let Ok(children) = pairs(node) else { return Ok(()) };
        if let Some(kind) = node.get_attr("expr")?.as_str() {
            let inner = node.get_attr("inner")?;
            self.edit(kind, &inner.get_item_by_index(0)?, &inner.get_item_by_index(1)?)?;
        }
        children.iter().try_for_each(|(_, child)| self.walk(child))
    }

    fn edit(&mut self, kind: &str, fields: &Value, span: &Value) -> Result<(), Error> {
        let offset = |name| u32::try_from(span.get_attr(name)?);
        let start = offset("start_offset")?;
        let end = offset("end_offset")?;
        let first = self.tokens.partition_point(|(_, span)| span.start_offset < start);
        let end = self.tokens.partition_point(|(_, span)| span.start_offset < end);
        let operator = |fields: &Value| fields.get_attr("op").unwrap_or_default().to_string();
        let is_order = |fields: Value| ["Lt", "Lte", "Gt", "Gte"].contains(&&*operator(&fields));
        let begins = self.tokens.get(first).map(|(token, _)| token);
        let is_literal = matches!(begins, Some(Token::BracketOpen | Token::BraceOpen));
        let is_on_text = || {
            let left = fields.get_attr("left")?.get_attr("inner")?.get_item_by_index(0)?;
            Ok::<_, Error>(left.get_attr("value")?.kind() == ValueKind::String)
        };
        match kind {
            // The span of a comparison begins one token early.
            "BinOp" if is_order(fields.clone()) => self.call("_order", first + 1..end, &ORDERS),
            "Compare" if fields.get_attr("ops")?.try_iter()?.all(is_order) => {
                self.call("_order", first + 1..end, &ORDERS);
            }
            "BinOp" if operator(fields) == "Rem" && is_on_text()? => {
                self.call("_format", first..end, &["%"]);
            }
            // One copy serves all of `a + b + c`, and the parser limits the nesting of calls.
            "BinOp" if ["Add", "Mul"].contains(&&*operator(fields)) && first != self.copy_start => {
                self.copy_start = first;
                self.call("_mutable", first..end, &[]);
            }
            // Only the end of its span is right.
            "Slice" => {
                let end = offset("end_offset")? as usize;
                self.edits.push((end - 1..end, "]._mutable()".into()));
            }
            "List" | "Map" if self.has_changes && is_literal => {
                self.call("_mutable", first..end, &[])
            }
            _ => {}
        }
        Ok(())
    }

    /// Makes the tokens a call. These operators outside brackets become arguments, as texts.
    fn call(&mut self, function: &str, tokens: Range<usize>, operators: &[&str]) {
        let range = |span: &Span| span.start_offset as usize..span.end_offset as usize;
        let tokens = &self.tokens[tokens];
        let (Some((_, first)), Some((_, last))) = (tokens.first(), tokens.last()) else { return };
        let start = range(first).start;
        let end = range(last).end;
        self.edits.extend([(start..start, format!(" {function}(")), (end..end, ")".into())]);
        let mut depth = 0;
        for (_, span) in tokens {
            match &self.source[range(span)] {
                "(" | "[" | "{" => depth += 1,
                ")" | "]" | "}" => depth -= 1,
                text if depth == 0 && operators.contains(&text) => {
                    self.edits.push((range(span), format!(", '{text}',")));
                }
                _ => {}
            }
        }
    }
}
