//! Reads the blocks of code of a page.
//!
//! ````text
//! ```console             a shell session: `$ ` begins a command, which continues after a `\`, and
//! $ quorate --version    the lines below are part of its output
//! etcd Version: 3.7.4
//! $ systemctl start quorate   # on b and c
//! ```
//!
//! ```yaml                a file, if the first line is a comment with its path
//! # /etc/quorate/quorate.yaml on a, and likewise on b and c
//! name: a
//! ```
//! ````
//!
//! `on` names the machines. With `likewise`, each has its own name and address in the text.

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
    /// The remark that names its machines, such as `b and c`.
    pub(super) on: Option<String>,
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

/// The block of a page that begins with this line, for a page that takes it for granted.
pub(super) fn block(page: &str, first: &str) -> String {
    let found = blocks(&read(page)).into_iter().find(|block| block.lines[0].starts_with(first));
    let Block { kind, lines } = found.unwrap_or_else(|| panic!("{page}: {first}"));
    format!("```{kind}\n{}\n```\n", lines.join("\n"))
}

impl Entered {
    /// Whether the next line of the page belongs to the command.
    fn is_open(&self) -> bool {
        let is_in_loop = self.command.starts_with("for ") && !self.command.ends_with("done");
        self.printed.is_empty() && (self.command.ends_with('\\') || is_in_loop)
    }
}

impl Block {
    /// The command that writes the file whose content the block is.
    fn file(&self) -> Option<Entered> {
        let first = self.lines.first()?.strip_prefix("# ").filter(|it| it.starts_with('/'))?;
        let (path, on) = first.split_once(" on ").map_or((first, None), |it| (it.0, Some(it.1)));
        let text = self.lines.join("\n");
        let command =
            format!("mkdir -p $(dirname {path})\ncat >{path} <<'END OF FILE'\n{text}\nEND OF FILE");
        Some(Entered { command, on: on.map(str::to_owned), printed: Vec::new() })
    }

    /// The commands of a session, or the one that writes the file.
    pub(super) fn commands(&self) -> Vec<Entered> {
        if let Some(file) = self.file() {
            return vec![file];
        }
        let mut entered: Vec<Entered> = Vec::new();
        let lines = if self.kind == "console" { &*self.lines } else { &[] };
        for line in lines {
            if let Some(command) = line.strip_prefix("$ ") {
                let command = command.to_owned();
                entered.push(Entered { command, on: None, printed: Vec::new() });
                continue;
            }
            let last = entered.last_mut().expect("a session begins with a command");
            if last.is_open() {
                last.command = format!("{}\n{line}", last.command);
            } else {
                last.printed.push(line.clone());
            }
        }
        for Entered { command, on, .. } in &mut entered {
            *on = command.rsplit_once("# on ").map(|(_, machines)| machines.to_owned());
        }
        entered
    }
}
