//! The tile of the continuous backup.

use super::{put, start};
use crate::support::browser::Browser;

#[test]
fn span_and_lag_are_shown() {
    let mut browser = Browser::start();
    let (mut cluster, consoles) = start(1);
    let folder = cluster.dir().join("backup");
    std::fs::write(&folder, "a file is in the way").unwrap();
    let member = &mut cluster.members[0];
    member.replace_flag("backup-url", &format!("file://{}", folder.display()));
    member.restart();
    browser.open(&format!("http://{}/console/", consoles[0]));
    browser.wait_for_text("#tiles", "s late");
    std::fs::remove_file(folder).unwrap();
    browser.wait_for_text("#tiles", "revisions 1 to 1");
    put(member.client, "a", "1");
    browser.wait_for_text("#tiles", "revisions 1 to 2");
}
