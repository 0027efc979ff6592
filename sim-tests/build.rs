//! Makes the constants of `src/planted/list.rs` from the files in `planted/`.

#[path = "src/planted/file.rs"]
mod file;

use std::io;
use std::path::{Path, PathBuf};

use file::BugFile;

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=planted");
    let mut bugs = String::new();
    let mut former_names = Vec::new();
    let mut out_of_reach = Vec::new();
    for bug in BugFile::read_all(Path::new("planted"))? {
        let place = format!("{} {}", bug.paths().join(", "), bug.mistake);
        let BugFile { name, origin, consequence, oracle, former_name, not_found, .. } = bug;
        bugs += &format!(
            "Bug {{ name: {name:?}, from: {origin:?}, breaks: {consequence:?}, \
             place: {place:?}, oracle: {oracle:?} }},\n"
        );
        out_of_reach.extend(not_found.map(|_| name.clone()));
        former_names.extend(former_name.map(|former| (former, name)));
    }
    let folder = PathBuf::from(std::env::var_os("OUT_DIR").expect("cargo runs this script"));
    std::fs::write(folder.join("bugs.rs"), format!("&[{bugs}]"))?;
    std::fs::write(folder.join("out_of_reach.rs"), format!("&{out_of_reach:?}"))?;
    std::fs::write(folder.join("former_names.rs"), format!("&{former_names:?}"))
}
