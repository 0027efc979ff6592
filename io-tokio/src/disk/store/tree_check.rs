//! Verifies the LSM-tree files of fjall, the storage engine, by their checksums.
//!
//! ```text
//! keyspaces/<n>/current     version(8) checksum(16) 00, little endian
//! keyspaces/<n>/v<version>  the list of tables, with the checksum of each
//! keyspaces/<n>/tables/<t>  rows
//! ```
//!
//! fjall verifies blocks of tables when it reads them. But it never verifies the version file, so a
//! stale `current` would bring back an older tree. Its errors do not name the damaged file either.
//!
//! See lsm-tree 3.1.14 `src/version/`, which comes with the pinned fjall.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use quorate_core::error::StorageFault;
use xxhash_rust::xxh3::Xxh3;

use crate::disk::{fault, is_system_error};

/// Bytes read at once.
const PIECE_BYTES: usize = 1 << 20;

/// Fails if the version file of any tree does not match its checksum.
pub(super) fn check_versions(database: &Path) -> Result<(), StorageFault> {
    for tree in trees(database).map_err(|e| fault("cannot list", database, &e))? {
        let version = version_of(&tree).map_err(|e| fault("cannot read", &tree, &e))?;
        if let Err(DamagedFile { path, why }) = version {
            return Err(StorageFault::damage(format!("{} is damaged: {why}", path.display())));
        }
    }
    Ok(())
}

/// Reads all files of a database, and returns the first that does not match its checksum.
pub(super) fn find_damaged(database: &Path) -> Option<PathBuf> {
    trees(database).ok()?.iter().find_map(|tree| match version_of(tree).ok()? {
        Ok(version) => {
            let tables = tables_of(&version).unwrap_or_default().into_iter();
            let mut tables = tables.map(|(id, sum)| (tree.join("tables").join(id), sum));
            tables.find(|(path, sum)| is_damaged(path, *sum)).map(|(path, _)| path)
        }
        Err(damage) => Some(damage.path),
    })
}

/// A damaged file, and the reason.
struct DamagedFile {
    path: PathBuf,
    why: String,
}

/// Whether a table's file does not match its checksum. A missing file is no damage: a compaction
/// may have removed it meanwhile.
fn is_damaged(path: &Path, expected: u128) -> bool {
    checksum(path).is_ok_and(|found| found != expected)
}

fn trees(database: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = std::fs::read_dir(database.join("keyspaces"))?;
    let paths = entries.map(|entry| entry.map(|entry| entry.path()));
    paths.filter(|path| path.as_ref().map_or(true, |path| path.is_dir())).collect()
}

/// Returns the current version file of a tree, after verifying it. Fails on errors of the system.
fn version_of(tree: &Path) -> io::Result<Result<PathBuf, DamagedFile>> {
    let current = tree.join("current");
    let damage =
        |path: &Path, why: &str| Ok(Err(DamagedFile { path: path.into(), why: why.into() }));
    let bytes = match std::fs::read(&current) {
        Ok(bytes) => bytes,
        // A crash happened after the tree was created, but before its first version was written.
        Err(error) if has_no_version_yet(tree, &error) => return Ok(Ok(tree.join("v0"))),
        Err(error) if is_system_error(&error) => return Err(error),
        Err(error) => return damage(&current, &error.to_string()),
    };
    let (Some(id), Some(sum), 25) = (bytes.first_chunk(), bytes.get(8..24), bytes.len()) else {
        return damage(&current, "its length is wrong");
    };
    let version = tree.join(format!("v{}", u64::from_le_bytes(*id)));
    let expected = sum.iter().rev().fold(0, |sum, byte| sum << 8 | u128::from(*byte));
    match checksum(&version) {
        Ok(found) if found == expected => Ok(Ok(version)),
        Ok(_) => damage(&version, "its checksum differs from the one in `current`"),
        Err(error) if is_system_error(&error) => Err(error),
        Err(error) => damage(&current, &format!("{}: {error}", version.display())),
    }
}

fn has_no_version_yet(tree: &Path, error: &io::Error) -> bool {
    let has_tables =
        || std::fs::read_dir(tree.join("tables")).is_ok_and(|mut it| it.next().is_some());
    error.kind() == io::ErrorKind::NotFound && !has_tables()
}

/// Reads the names and checksums of tables from a version file.
fn tables_of(version: &Path) -> Option<Vec<(String, u128)>> {
    let reader = sfa::Reader::new(version).ok()?;
    let mut rest = Vec::new();
    let mut section = reader.toc().section(b"tables")?.buf_reader(version).ok()?;
    section.read_to_end(&mut rest).ok()?;
    let mut rest = &rest[..];
    let mut number = |bytes: usize| {
        let (number, others) = rest.split_at_checked(bytes)?;
        rest = others;
        Some(number.iter().rev().fold(0, |number, byte| number << 8 | u128::from(*byte)))
    };
    let mut tables = Vec::new();
    for _level in 0..number(1)? {
        for _run in 0..number(1)? {
            for _table in 0..number(4)? {
                let id = number(8)?;
                let _kind = number(1)?;
                let sum = number(16)?;
                let _seqno = number(8)?;
                tables.push((id.to_string(), sum));
            }
        }
    }
    Some(tables)
}

fn checksum(path: &Path) -> io::Result<u128> {
    let mut file = File::open(path)?;
    let mut piece = vec![0; PIECE_BYTES];
    let mut sum = Xxh3::new();
    loop {
        match file.read(&mut piece)? {
            0 => return Ok(sum.digest128()),
            bytes => sum.update(&piece[..bytes]),
        }
    }
}
