//! The entry point of the container's image. etcd's image has none, so its users name a program as
//! the first argument. Users of this image also pass only arguments.

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, ExitCode};

use crate::command_line::Failure;

/// The name of the link by which the image calls this program.
const NAME: &str = "quorate-entry-point";
const PROGRAMS: [&str; 4] = ["etcd", "etcdctl", "etcdutl", "quorate"];

/// Becomes the program that the first word names. Returns `None` if it names none.
pub(crate) fn main(program: &str, words: &[OsString]) -> Option<ExitCode> {
    let (first, rest) = words.split_first().filter(|_| Path::new(program).ends_with(NAME))?;
    let is_flag = first.as_encoded_bytes().starts_with(b"-");
    if is_flag || !PROGRAMS.iter().any(|name| Path::new(first).ends_with(name)) {
        return None;
    }
    let error = Command::new(first).args(rest).exec();
    let advice = "the image has etcd, etcdctl and etcdutl in /usr/local/bin";
    Some(Failure::new(format!("cannot run {}: {error}; {advice}", first.display())).end())
}
