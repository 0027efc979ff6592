//! Checks the links between pages, and from pages to files.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use super::inventory::pages;
use super::page::read;
use crate::support::round::workspace;

/// A page without its blocks of code.
fn prose(text: &str) -> String {
    text.split("```").step_by(2).collect()
}

/// The relative links of a page: the file, and the anchor or nothing.
fn links(page: &str) -> Vec<(PathBuf, String)> {
    let path = workspace().join(page);
    let text = prose(&read(page));
    let targets = text.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0));
    let links = targets.filter(|target| !target.contains("://")).map(|target| {
        let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
        let file = if file.is_empty() { path.clone() } else { path.parent().unwrap().join(file) };
        (file, anchor.to_owned())
    });
    links.collect()
}

/// The anchors that GitHub gives to the headings of a page.
fn anchors(page: &Path) -> Vec<String> {
    let text = prose(&fs::read_to_string(page).unwrap());
    let headings = text.lines().filter(|line| line.starts_with('#'));
    let anchor = |heading: &str| {
        let is_dropped = |letter: char| !letter.is_alphanumeric() && !" -_".contains(letter);
        heading.replace(is_dropped, "").trim().replace(' ', "-").to_lowercase()
    };
    headings.map(anchor).collect()
}

#[test]
fn relative_links_and_anchors_exist() {
    let mut checked = 0;
    let mut broken = Vec::new();
    for page in pages() {
        for (file, anchor) in links(&page) {
            checked += 1;
            if !file.exists() || !anchor.is_empty() && !anchors(&file).contains(&anchor) {
                broken.push(format!("{page}: {}#{anchor}", file.display()));
            }
        }
    }
    assert!(checked > 200, "{checked}");
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn every_picture_is_used_by_a_page() {
    let links = pages().into_iter().flat_map(|page| links(&page));
    let used: BTreeSet<PathBuf> = links.filter_map(|(file, _)| file.canonicalize().ok()).collect();
    let mut folders = vec![workspace().join("docs")];
    let mut pictures = Vec::new();
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path().canonicalize().unwrap();
            if path.is_dir() && !path.ends_with("target") {
                folders.push(path);
            } else if path.extension().is_some_and(|kind| kind == "png" || kind == "svg") {
                pictures.push(path);
            }
        }
    }
    assert!(!pictures.is_empty());
    pictures.retain(|picture| !used.contains(picture));
    assert!(pictures.is_empty(), "no page uses {pictures:#?}");
}
