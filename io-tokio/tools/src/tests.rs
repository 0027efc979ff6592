//! Tries each kind of mistake on every command of every tool.

use std::any::TypeId;

use clap::builder::Resettable;
use clap::{Arg, Command, Id};

use super::*;
use crate::command_line::mistakes::match_words;

/// Commands that take any number of operands, or that count them themselves.
const UNCOUNTED: [&str; 9] = [
    "ctl member add",
    "ctl lock",
    "ctl diff",
    "ctl history",
    "ctl undo",
    "utl completion",
    "backup history",
    "backup undo",
    "render",
];

/// Calls `visit` with the words that name each command, and its declaration.
fn walk(path: &str, command: &Command, visit: &mut impl FnMut(&str, &Command)) {
    for below in command.get_subcommands() {
        let path = format!("{path} {}", below.get_name());
        visit(path.trim_start(), below);
        walk(&path, below, visit);
    }
}

/// The whole tree, with nothing required, so that only the tried mistake can be refused.
fn tree() -> Command {
    fn relax(mut command: Command) -> Command {
        let groups: Vec<Id> = command.get_groups().map(|group| group.get_id().clone()).collect();
        for id in groups {
            command = command.mut_group(id, |group| group.requires(Resettable::Reset));
        }
        command.mut_args(|arg| arg.required(false)).mut_subcommands(relax)
    }
    relax(completion::all_tools())
}

/// Returns the error, if the line is refused.
fn refusal(tree: &Command, line: &str, called: Called) -> Option<String> {
    let words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
    let tool = tree.find_subcommand(&words[0]).unwrap();
    match_words(tool, &words, called).err().map(|error| error.to_string())
}

#[test]
fn every_mistyped_subcommand_is_refused_with_the_nearest() {
    let tree = tree();
    let mut count = 0;
    walk("", &tree, &mut |path, command| {
        let Some((tool, below)) = path.split_once(' ') else { return };
        for line in [format!("{path}x"), format!("{tool} help {below}x")] {
            let error = refusal(&tree, &line, Called::Quorate).expect(&line);
            assert!(error.contains(&format!("\t{}\n", command.get_name())), "{line}: {error}");
        }
        count += 1;
    });
    assert!(count > 100, "{count}");
}

#[test]
fn synonyms_and_abbreviations_are_suggested() {
    let tree = tree();
    for (line, meant) in [
        ("ctl limit delete a", "remove"),
        ("ctl limit del a", "remove"),
        ("ctl limit ls", "list"),
        ("ctl user rm a", "delete"),
        ("ctl lease remove 1", "revoke"),
        ("ctl delete a", "del"),
        ("ctl maintenance enable a", "on"),
        ("secret create a", "new"),
        ("backup rest", "restore"),
        ("ctl alarm silence", "disarm\n\tlist"),
    ] {
        let error = refusal(&tree, line, Called::Quorate).expect(line);
        assert!(error.contains(&format!("this?\n\t{meant}\n\n")), "{line}: {error}");
    }
}

#[test]
fn every_command_refuses_stray_operands() {
    let tree = tree();
    let mut uncounted = Vec::new();
    walk("", &tree, &mut |path, _| {
        if refusal(&tree, &format!("{path} 1 2 3 4 5"), Called::Quorate).is_none() {
            uncounted.push(path.to_owned());
        }
    });
    assert_eq!(uncounted, UNCOUNTED);
    for line in [
        "ctl put a b",
        "ctl get a b",
        "ctl member list ",
        "ctl watch a b -- c d e",
        "ctl role grant-permission a read b c",
        "ctl user grant-role a b",
        "ctl completion man a",
        "ctl help lease grant",
    ] {
        assert_eq!(refusal(&tree, line, Called::Quorate), None, "{line}");
        let longer = line.replace(" -- c d e", "") + " z";
        assert!(refusal(&tree, &longer, Called::Quorate).is_some(), "{longer}");
        assert_eq!(refusal(&tree, &longer, Called::Etcd), None, "{longer}");
    }
}

#[test]
fn every_number_is_read_as_people_mean_it_or_refused() {
    let tree = tree();
    let mut count = 0;
    walk("", &tree, &mut |path, command| {
        let kinds = [TypeId::of::<i64>(), TypeId::of::<u64>()];
        let is_number = |arg: &&Arg| kinds.iter().any(|it| arg.get_value_parser().type_id() == *it);
        for flag in command.get_arguments().filter(is_number).filter_map(Arg::get_long) {
            let refusal = |word, called| refusal(&tree, &format!("{path} --{flag}={word}"), called);
            for word in ["0", "10", "007", "0x10", "0o17", "1_000"] {
                assert_eq!(refusal(word, Called::Quorate), None, "{path} --{flag}={word}");
            }
            for word in ["010", "0_10", "08", "-5", "1.000", "1,000", "1e3", "18446744073709551616"]
            {
                assert!(refusal(word, Called::Quorate).is_some(), "{path} --{flag}={word}");
            }
            assert_eq!(refusal("010", Called::Etcd), None, "{path} --{flag}");
            count += 1;
        }
    });
    assert!(count > 50, "{count}");
    assert_eq!(refusal(&tree, "ctl get a --rev=-1", Called::Quorate), None);
}
