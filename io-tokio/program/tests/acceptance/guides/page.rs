//! Reads the blocks of code of a page.
//!
//! ````text
//! ```console             a shell session: `$ ` begins a command, which continues after a `\`, and
//! $ quorate --version    the lines below are part of its output
//! etcd Version: 3.7.4
//! ```
//!
//! ```yaml                a file, if the first line is a comment with its path
//! # /etc/quorate/quorate.yaml
//! name: a
//! ```
//! ````

use std::fs;

use crate::support::round::workspace;

/// A block of code.
pub(super) struct Block {
    /// The word after the opening fence.
    pub(super) kind: String,
    pub(super) lines: Vec<String>,
}

/// A command and the lines that it must print.
pub(super) struct Entered {
    pub(super) command: String,
    pub(super) printed: Vec<String>,
}

/// The text of a page, by its path in the workspace.
pub(super) fn read(page: &str) -> String {
    fs::read_to_string(workspace().join(page)).unwrap_or_else(|error| panic!("{page}: {error}"))
}

/// The blocks of a page, in order.
pub(super) fn blocks(page: &str) -> Vec<Block> {
    let mut blocks: Vec<Block> = Vec::new();
    let mut is_open = false;
    for line in page.lines() {
        match line.trim_start().strip_prefix("```") {
            Some(_) if is_open => is_open = false,
            Some(kind) => {
                is_open = true;
                blocks.push(Block { kind: kind.to_owned(), lines: Vec::new() });
            }
            None if is_open => blocks.last_mut().unwrap().lines.push(line.to_owned()),
            None => {}
        }
    }
    assert!(!is_open, "a block does not end");
    blocks
}

impl Block {
    /// The path of the file that the block is the content of.
    pub(super) fn path(&self) -> Option<&str> {
        let first = self.lines.first()?.strip_prefix("# ")?;
        Some(first).filter(|path| path.starts_with('/') && !path.contains(' '))
    }

    /// The commands of a session, or the one that writes the file.
    pub(super) fn commands(&self) -> Vec<Entered> {
        if let Some(path) = self.path() {
            let text = self.lines.join("\n");
            let command = format!(
                "mkdir -p $(dirname {path})\ncat >{path} <<'END OF FILE'\n{text}\nEND OF FILE"
            );
            return vec![Entered { command, printed: Vec::new() }];
        }
        let mut entered: Vec<Entered> = Vec::new();
        let lines = if self.kind == "console" { &*self.lines } else { &[] };
        for line in lines {
            if let Some(command) = line.strip_prefix("$ ") {
                entered.push(Entered { command: command.to_owned(), printed: Vec::new() });
                continue;
            }
            let last = entered.last_mut().expect("a session begins with a command");
            if last.printed.is_empty() && last.command.ends_with('\\') {
                last.command = format!("{}\n{line}", last.command);
            } else {
                last.printed.push(line.clone());
            }
        }
        entered
    }
}
