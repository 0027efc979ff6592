use clap::Parser as _;

use super::*;
use crate::command_line::environment;

fn root() -> clap::Command {
    declared(QUORATE_CTL)
}

fn os(words: &[&str]) -> Vec<OsString> {
    words.iter().map(OsString::from).collect()
}

fn usage_error(words: &[&str]) -> Reply {
    let root = root();
    let all = [&["ctl"], words].concat();
    let error = match_words(&root, &os(&all), Called::Quorate).unwrap_err();
    manual::of(&root).complain(&os(words), &error)
}

#[test]
fn ctl_runs_by_program_name_or_as_a_subcommand() {
    assert_eq!(called("quorate", &os(&["--name", "ctl"])), None);
    assert_eq!(called("quorate", &os(&["ctl", "get"])), Some(os(&["quorate ctl", "get"])));
    assert_eq!(called("/usr/bin/etcdctl", &os(&["get"])), Some(os(&["etcdctl", "get"])));
}

#[test]
fn every_command_shows_its_help_without_operands() {
    let root = root();
    let mut commands = vec![(vec!["ctl"], &root)];
    while let Some((path, command)) = commands.pop() {
        for flag in ["--help", "-h"] {
            let words = os(&[&path[..], &[flag]].concat());
            let reply = match root.clone().try_get_matches_from(&words) {
                Ok(matches) => run(&root, &matches, &words, Called::Quorate).unwrap(),
                Err(error) => manual::of(&root).complain(&words[1..], &error),
            };
            assert!(reply.code == 0 && reply.out.contains("Usage:"), "{words:?}: {reply:?}");
        }
        for below in command.get_subcommands() {
            commands.push(([&path[..], &[below.get_name()]].concat(), below));
        }
    }
    let refusal = usage_error(&["cluster", "rollout"]).err;
    assert!(refusal.starts_with("Error: missing argument: <statefulset>\n"), "{refusal}");
}

#[test]
fn flags_stand_anywhere_and_the_last_one_counts() {
    for words in [
        &["ctl", "get", "a", "--prefix", "b", "-wjson", "--limit=5", "--limit", "7"][..],
        &["ctl", "-w=fields", "--write-out", "json", "ge", "--limit=0x7", "--prefix=T", "a", "b"],
    ] {
        let root = root();
        let matches = root.try_get_matches_from(words).unwrap();
        let args = Arguments::from_arg_matches(&matches).unwrap();
        assert_eq!(args.globals.write_out, "json");
        let Some(Command::Get(get)) = args.command else { panic!("it is a get") };
        let failure = get.request().unwrap_err();
        assert!(failure.text.starts_with("too many arguments"), "{}", failure.text);
    }
    let args = command_line::flags::parse::<Arguments>(
        &["ctl", "--endpoints=a,b", "--endpoints", "c", "-h"],
        Called::Quorate,
    );
    let args = args.unwrap();
    assert_eq!(args.globals.reach.endpoints, ["a", "b", "c"]);
    assert!(args.help);
}

#[test]
fn abbreviations_outlast_newer_commands() {
    for (short, name) in [("u", "user"), ("us", "user"), ("lo", "lock"), ("cl", "cluster")] {
        assert_eq!(root().get_matches_from(["ctl", short]).subcommand_name(), Some(name));
    }
}

#[test]
fn declarations_are_sound() {
    root().debug_assert();
    assert!(Arguments::try_parse_from(["ctl", "nope"]).is_err());
}

#[test]
fn usage_errors_have_etcdctls_text() {
    for (words, text) in [
        (&["get", "--nope"][..], "unknown flag: --nope"),
        (&["get", "-nx"], "unknown shorthand flag: 'n' in -nx"),
        (&["get", "a", "--limit"], "flag needs an argument: --limit"),
        (&["get", "a", "-w"], "flag needs an argument: 'w' in -w"),
        (
            &["get", "--limit=x"],
            "invalid argument \"x\" for \"--limit\" flag: strconv.ParseInt: parsing \"x\": \
             invalid syntax",
        ),
        (
            &["get", "--hex=x"],
            "invalid argument \"x\" for \"--hex\" flag: strconv.ParseBool: parsing \"x\": invalid \
             syntax",
        ),
    ] {
        let Reply { out, err, code } = usage_error(words);
        assert_eq!((out.as_str(), code), ("", 1));
        let first = format!("Error: {text}\nUsage:\n  quorate ctl get [options] <key>");
        assert!(err.starts_with(&first), "{err}");
    }
    let unknown = usage_error(&["gett"]);
    assert_eq!(
        unknown.err,
        "Error: unknown command \"gett\" for \"quorate ctl\"\n\nDid you mean this?\n\tget\n\n\
         Run 'quorate ctl --help' for usage.\n"
    );
}

#[test]
fn help_looks_as_gos_tools_have_it() {
    let root = root();
    let manual = manual::of(&root);
    let path = manual.locate(&os(&["--write-out", "json", "end", "--cluster", "hashkv", "-x"]));
    assert_eq!(
        manual.help(&path),
        "Prints the hash of the key history of endpoints\n\n\
         Usage:\n  quorate ctl endpoint hashkv [flags]\n\n\
         Flags:\n  -h, --help      help for hashkv\n      --rev int   last revision to hash; 0 \
         for the newest\n\n\
         Global Flags:\n      --cluster   use the endpoints of all members of the cluster\n\
         Use \"quorate ctl options\" for a list of global command-line options (applies to all \
         commands).\n"
    );
    let options = manual.options();
    assert!(options.contains("  -w, --write-out string"), "{options}");
    assert!(options.contains("(default [127.0.0.1:2379])"), "{options}");
    assert!(!options.contains("--help"), "{options}");
}

#[test]
fn every_command_stands_in_a_group() {
    let grouped: Vec<&str> = cli::GROUPS.iter().flat_map(|(_, names)| *names).copied().collect();
    for command in root().get_subcommands() {
        assert!(grouped.contains(&command.get_name()), "{}", command.get_name());
    }
}

#[test]
fn the_environment_gives_flags_that_the_command_line_does_not() {
    let root = root();
    let read = |words: &[&str], variables: &[(&str, &str)]| {
        let matches = root.clone().try_get_matches_from([&["ctl"], words].concat()).unwrap();
        let variables = variables.iter().map(|(name, value)| (name.into(), value.into()));
        environment::read(&root, &matches, variables)
    };
    let given = read(
        &["get", "a"],
        &[
            ("ETCDCTL_HEX", "true"),
            ("ETCDCTL_WRITE_OUT", ""),
            ("ETCDCTL_API", "3"),
            ("ETCDCTL_COMMAND_TIMEOUT", "soon"),
            ("ETCDCTL_HELP", "true"),
            ("ETCDCTL_WATCH_KEY", "k"),
            ("OTHER", "x"),
        ],
    )
    .unwrap();
    assert_eq!(given.words, ["--hex=true"]);
    let odd: Vec<&str> = given.remarks.iter().map(|(_, variable)| variable.as_str()).collect();
    assert_eq!(
        odd,
        [
            "ETCDCTL_API=3",
            "ETCDCTL_COMMAND_TIMEOUT=soon",
            "ETCDCTL_HELP=true",
            "ETCDCTL_WATCH_KEY=k"
        ]
    );
    let watch = read(&["watch", "a"], &[("ETCDCTL_WATCH_KEY", "k")]).unwrap();
    assert_eq!(watch, environment::EnvironmentFlags::default());
    assert_eq!(
        read(&["get", "a", "--hex"], &[("ETCDCTL_HEX", "1")]),
        Err(Failure::already_reported())
    );
}
