//! Shell completions and manual pages, generated from the declarations of commands.
//!
//! `etcdctl` and `etcdutl` have their own scripts; `quorate` has one for its tools. The generator
//! for fish goes two commands deep: the flags of `quorate utl snapshot restore` are completed only
//! for `etcdutl snapshot restore`.

use std::ffi::OsString;
use std::fs;
use std::path::Path;

use clap::Command;
use clap_complete::{Generator as _, Shell};

use crate::command_line::Failure;
use crate::command_line::file_set::FileSet;
use crate::command_line::quote::quote;
use crate::{backup, ctl, dev, registry, utl};

/// Returns the completion script of a shell, or writes manual pages to a directory.
pub(crate) fn complete(root: &Command, words: &[OsString]) -> Result<String, Failure> {
    let words: Vec<_> = words.iter().map(|word| word.to_string_lossy()).collect();
    let words: Vec<&str> = words.iter().map(|word| &**word).collect();
    let shell = match words.as_slice() {
        ["man", folder] => return write_pages(root, Path::new(folder)).map(|()| String::new()),
        ["bash"] => Shell::Bash,
        ["zsh"] => Shell::Zsh,
        ["fish"] => Shell::Fish,
        ["powershell"] => Shell::PowerShell,
        [word] => {
            let name = format!("{} completion", root.get_name());
            return Err(Failure::new(format!(
                "invalid argument {} for {}",
                quote(word.as_bytes()),
                quote(name.as_bytes())
            )));
        }
        _ => return Err(Failure::new(format!("accepts 1 arg(s), received {}", words.len()))),
    };
    let mut program = program(root);
    program.set_bin_name(program.get_name().to_owned());
    program.build();
    let mut script = Vec::new();
    shell.generate(&program, &mut script);
    String::from_utf8(script).map_err(|error| Failure::new(error.to_string()))
}

fn write_pages(root: &Command, folder: &Path) -> Result<(), Failure> {
    let failure = |text| Failure { code: 6, text };
    let in_folder = |error: std::io::Error| failure(format!("{}: {error}", folder.display()));
    fs::create_dir_all(folder).map_err(in_folder)?;
    let drafts = tempfile::tempdir_in(folder).map_err(in_folder)?;
    clap_mangen::generate_to(program(root), &drafts).map_err(in_folder)?;
    let mut pages = FileSet::default();
    for entry in fs::read_dir(&drafts).map_err(in_folder)? {
        let entry = entry.map_err(in_folder)?;
        let page = fs::read(entry.path()).map_err(in_folder)?;
        pages.add(&folder.join(entry.file_name()), &page, 0o666).map_err(failure)?;
    }
    pages.commit().map_err(failure)
}

/// The program to complete: one of etcd's tools, or `quorate` with all of its tools.
fn program(root: &Command) -> Command {
    if root.get_name().starts_with("quorate") { all_tools() } else { root.clone() }
}

/// The declarations of `quorate` and its tools, except for the gateways.
pub(crate) fn all_tools() -> Command {
    let tool = |command: Command, name, about: &'static str| command.name(name).about(about);
    Command::new("quorate")
        .about("A drop-in replacement for etcd, with its tools")
        .subcommand(dev::declared().name("dev"))
        .subcommand(tool(ctl::declared("ctl"), "ctl", "Command-line client, like etcdctl"))
        .subcommand(tool(utl::declared("utl"), "utl", "Tool for data files, like etcdutl"))
        .subcommand(crate::secret::declared().name("secret"))
        .subcommand(backup::declared().name("backup"))
        .subcommands(registry::declared())
        .subcommand(tool(quorate_tools_base::declared_bench(), "bench", "Load generator"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(words: &[&str]) -> Vec<OsString> {
        words.iter().map(OsString::from).collect()
    }

    #[test]
    fn every_shell_completes_all_tools() {
        for shell in ["bash", "zsh", "fish", "powershell"] {
            let ours = complete(&ctl::declared("quorate ctl"), &words(&[shell])).unwrap();
            for part in
                ["keep-alive", "min-mod-rev", "adopt", "restore", "watch-latency", "quorate"]
            {
                assert!(ours.contains(part), "{part} for {shell}");
            }
            let etcds = complete(&utl::declared("etcdutl"), &words(&[shell])).unwrap();
            assert!(etcds.contains("mark-compacted") && !etcds.contains("keep-alive"), "{shell}");
        }
        let wrong = complete(&ctl::declared("etcdctl"), &words(&["tcsh"])).unwrap_err();
        assert_eq!(wrong.text, "invalid argument \"tcsh\" for \"etcdctl completion\"");
        assert!(complete(&ctl::declared("etcdctl"), &[]).is_err());
    }

    #[test]
    fn every_command_has_a_page() {
        let folder = std::env::temp_dir().join(format!("quorate-pages-{}", std::process::id()));
        let operands = [OsString::from("man"), folder.clone().into_os_string()];
        complete(&utl::declared("quorate utl"), &operands).unwrap();
        let page = |name: &str| std::fs::read_to_string(folder.join(name)).unwrap();
        assert!(page("quorate-ctl-lease-keep-alive.1").contains("Keeps a lease alive"));
        assert!(page("quorate-utl-snapshot-restore.1").contains("bump\\-revision"));
        std::fs::remove_dir_all(&folder).unwrap();
    }
}
