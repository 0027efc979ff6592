//! Lists the mutants of one source file, and writes them into its text.
//!
//! A mutant only adds text around an expression, and replaces its operator. So mutants can contain
//! each other, and each line keeps its number.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::{Range, RangeInclusive};

use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{Attribute, BinOp, Expr, Lit, Signature, Stmt};

/// Methods whose closure returns a condition.
const FILTERS: [&str; 11] = [
    "all",
    "any",
    "filter",
    "find",
    "is_none_or",
    "is_ok_and",
    "is_some_and",
    "position",
    "retain",
    "skip_while",
    "take_while",
];

/// A kind of change. Of two changes to the same text, the earlier kind encloses the later one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    DropStatement,
    DropTerm,
    Force(bool),
    /// The pattern of an `if let` or `while let` never matches.
    DropPattern,
    /// With the name of the method of `Ordering` that stands for the operator.
    MoveBoundary(&'static str),
    /// With `min` or `max`.
    DropBound(&'static str),
}

/// A small change to a file.
#[derive(Clone, Debug)]
pub(super) struct Site {
    change: Change,
    bytes: Range<usize>,
    /// The bytes between two operands, if they become arguments.
    operator: Range<usize>,
    pub(super) line: usize,
    /// The lines of its function.
    pub(super) function: RangeInclusive<usize>,
}

impl Site {
    /// Says what the mutant does to the text of its file.
    pub(super) fn describe(&self, text: &str) -> String {
        let what = match self.change {
            Change::DropStatement => "dropped",
            Change::DropTerm => "zero",
            Change::Force(true) => "always true",
            Change::Force(false) | Change::DropPattern => "always false",
            Change::MoveBoundary(_) => "other result if equal",
            Change::DropBound(_) => "without the bound",
        };
        let words: Vec<_> = text[self.bytes.clone()].split_whitespace().collect();
        format!("{what}: {}", words.join(" "))
    }

    /// The texts before the site, in place of its operator, and after it.
    fn texts(&self, number: usize) -> [String; 3] {
        let call = |name: &str| format!("crate::mutants::{name}({number}");
        let (before, between, after) = match self.change {
            Change::DropStatement => (format!("if {}) {{ ", call("keep")), "", " }".into()),
            Change::DropTerm => (format!("{}, ", call("term")), "", ")".into()),
            Change::Force(value) => (format!("{}, {value}, ", call("force")), "", ")".into()),
            Change::DropPattern => (String::new(), "", format!(" && {})", call("keep"))),
            Change::MoveBoundary(holds) => {
                let before = format!("{}, core::cmp::Ordering::{holds}, &(", call("compare"));
                (before, "), &(", "))".into())
            }
            Change::DropBound(name) => {
                (format!("{}, Ord::{name}, ", call("bound")), ", ", String::new())
            }
        };
        [before, between.to_owned(), after]
    }
}

/// Lists all mutants of a file, without those of tests, constants and checks of invariants.
pub(super) fn find(text: &str) -> syn::Result<Vec<Site>> {
    let mut finder = Finder::default();
    finder.visit_file(&syn::parse_file(text)?);
    Ok(finder.sites)
}

/// Returns the text with these mutants, each behind the switch of its number.
pub(super) fn apply(text: &str, sites: &[(usize, &Site)]) -> String {
    let mut outer_first = sites.to_vec();
    outer_first.sort_by_key(|(_, site)| (Reverse(site.bytes.len()), site.change));
    // At one place, inner sites end first, then an operator follows, and outer sites begin first.
    let mut edits = Vec::new();
    for (depth, (number, site)) in (1_i64..).zip(outer_first) {
        let [before, between, after] = site.texts(number);
        let Site { bytes: Range { start, end }, operator, .. } = site.clone();
        let line_ends = "\n".repeat(text[operator.clone()].matches('\n').count());
        edits.push((start..start, depth, before));
        edits.push((operator, 0, between + &line_ends));
        edits.push((end..end, -depth, after));
    }
    edits.sort_by_key(|(bytes, order, _)| (bytes.start, *order));
    let mut changed = String::new();
    let mut copied = 0;
    for (bytes, _, new) in edits {
        changed += &text[copied..bytes.start];
        changed += &new;
        copied = bytes.end;
    }
    changed + &text[copied..]
}

#[derive(Default)]
struct Finder {
    sites: Vec<Site>,
    /// The lines of the present function; `None` outside of functions.
    function: Option<RangeInclusive<usize>>,
    /// The bytes of the conditions that have their mutants.
    conditions: BTreeSet<(usize, usize)>,
}

impl Finder {
    fn add(&mut self, change: Change, node: &impl Spanned, operator: Range<usize>) {
        let Some(function) = self.function.clone() else { return };
        let bytes = node.span().byte_range();
        let line = node.span().start().line;
        self.sites.push(Site { change, bytes, operator, line, function });
    }

    /// Adds a mutant for each value of a condition, or for each part of a compound one.
    fn force(&mut self, condition: &Expr, values: &[bool]) {
        let Range { start, end } = condition.span().byte_range();
        if !self.conditions.insert((start, end)) {
            return;
        }
        match condition {
            Expr::Let(_) => self.add(Change::DropPattern, condition, 0..0),
            Expr::Binary(both) if matches!(both.op, BinOp::And(_) | BinOp::Or(_)) => {
                let neutral = matches!(both.op, BinOp::And(_));
                self.force(&both.left, &[neutral]);
                self.force(&both.right, &[neutral]);
                // The parts have the mutants for the neutral value.
                if values.contains(&!neutral) && !has_pattern(condition) {
                    self.add(Change::Force(!neutral), condition, 0..0);
                }
            }
            _ => values.iter().for_each(|it| self.add(Change::Force(*it), condition, 0..0)),
        }
    }

    fn enter(&mut self, signature: &Signature, body: &syn::Block, attributes: &[Attribute]) {
        let is_check = signature.ident == "check_invariants";
        if signature.constness.is_none() && !is_check && !is_test(attributes) {
            let lines = signature.span().start().line..=body.span().end().line;
            let outer = self.function.replace(lines);
            self.visit_block(body);
            self.function = outer;
        }
    }
}

fn has_pattern(condition: &Expr) -> bool {
    match condition {
        Expr::Binary(both) => has_pattern(&both.left) || has_pattern(&both.right),
        other => matches!(other, Expr::Let(_)),
    }
}

fn is_test(attributes: &[Attribute]) -> bool {
    let condition = |it: &Attribute| it.parse_args::<syn::Ident>().ok();
    attributes.iter().filter_map(condition).any(|word| word == "test")
}

impl<'a> Visit<'a> for Finder {
    fn visit_item_mod(&mut self, module: &'a syn::ItemMod) {
        if !is_test(&module.attrs) {
            visit::visit_item_mod(self, module);
        }
    }

    fn visit_item_const(&mut self, _: &'a syn::ItemConst) {}

    fn visit_pat(&mut self, _: &'a syn::Pat) {}

    fn visit_item_fn(&mut self, function: &'a syn::ItemFn) {
        self.enter(&function.sig, &function.block, &function.attrs);
    }

    fn visit_impl_item_fn(&mut self, function: &'a syn::ImplItemFn) {
        self.enter(&function.sig, &function.block, &function.attrs);
    }

    fn visit_stmt(&mut self, statement: &'a Stmt) {
        if matches!(statement, Stmt::Expr(_, Some(_))) {
            self.add(Change::DropStatement, statement, 0..0);
        }
        visit::visit_stmt(self, statement);
    }

    fn visit_pat_guard(&mut self, pattern: &'a syn::PatGuard) {
        self.force(&pattern.guard, &[true, false]);
        visit::visit_pat_guard(self, pattern);
    }

    fn visit_expr(&mut self, node: &'a Expr) {
        match node {
            Expr::If(branch) => self.force(&branch.cond, &[true, false]),
            Expr::While(repeated) => self.force(&repeated.cond, &[false]),
            Expr::Lit(syn::ExprLit { lit: Lit::Bool(it), .. }) => self.force(node, &[!it.value]),
            Expr::Binary(both) => self.visit_operator(node, both),
            Expr::MethodCall(call) if call.args.len() == 1 => self.visit_call(node, call),
            _ => {}
        }
        visit::visit_expr(self, node);
    }
}

impl Finder {
    fn visit_operator(&mut self, node: &Expr, both: &syn::ExprBinary) {
        let holds = match both.op {
            BinOp::Add(_) | BinOp::Sub(_) => return self.add(Change::DropTerm, &both.right, 0..0),
            BinOp::And(_) | BinOp::Or(_) | BinOp::Eq(_) | BinOp::Ne(_) => {
                return self.force(node, &[true, false]);
            }
            BinOp::Lt(_) => "is_lt",
            BinOp::Le(_) => "is_le",
            BinOp::Gt(_) => "is_gt",
            BinOp::Ge(_) => "is_ge",
            _ => return,
        };
        self.force(node, &[true, false]);
        self.add(Change::MoveBoundary(holds), node, both.op.span().byte_range());
    }

    fn visit_call(&mut self, node: &Expr, call: &syn::ExprMethodCall) {
        if let Some(name) = ["min", "max"].into_iter().find(|name| call.method == name) {
            let dot = call.dot_token.span().byte_range().start;
            let operator = dot..call.paren_token.span.open().byte_range().end;
            self.add(Change::DropBound(name), node, operator);
        } else if let Expr::Closure(closure) = &call.args[0]
            && FILTERS.iter().any(|name| call.method == name)
        {
            self.force(&closure.body, &[true, false]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn described(body: &str) -> Vec<String> {
        let text = format!("fn f() {{ {body} }}");
        find(&text).unwrap().iter().map(|site| site.describe(&text)).collect()
    }

    #[test]
    fn statements_and_conditions_are_dropped() {
        assert_eq!(
            described("if a && b { c(); }"),
            ["always true: a", "always true: b", "always false: a && b", "dropped: c();"]
        );
        assert_eq!(
            described("if let Some(a) = b && c {}"),
            ["always false: let Some(a) = b", "always true: c"]
        );
        assert_eq!(described("a.retain(|b| b.c)"), ["always true: b.c", "always false: b.c"]);
        assert_eq!(described("(a + 1).min(b)"), ["without the bound: (a + 1).min(b)", "zero: 1"]);
    }

    #[test]
    fn tests_constants_and_invariants_have_no_mutants() {
        let text = "#[cfg(test)] mod a { fn b() { c(); } } const fn d() { e(); } \
                    const F: bool = true; fn check_invariants() { g(); }";
        assert!(find(text).unwrap().is_empty());
    }

    #[test]
    fn mutants_contain_each_other_and_keep_the_lines() {
        let text = "fn f() {\n    é = a\n.min(b) < c+1;\n}";
        let sites = find(text).unwrap();
        let changed = apply(text, &sites.iter().enumerate().collect::<Vec<_>>());
        assert_eq!(
            changed.replace("crate::mutants::", "").replace("core::cmp::Ordering::", ""),
            "fn f() {\n    if keep(0) { é = force(2, false, force(1, true, compare(3, is_lt, \
             &(bound(4, Ord::min, a\n, b) ), &( c+term(5, 1))))); }\n}"
        );
    }
}
