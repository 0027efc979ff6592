//! Named points at which a test of a whole process can hold background work, instead of racing it.
//!
//! `QUORATE_TEST_POINTS` names a folder. While a file in it has the name of a point, a thread that
//! reaches the point creates `NAME.reached` and waits. Without the feature `test-points`, which
//! only the project's own tests enable, these functions are empty.

#[cfg(feature = "test-points")]
fn file(name: &str) -> Option<std::path::PathBuf> {
    let path = std::path::Path::new(&std::env::var_os("QUORATE_TEST_POINTS")?).join(name);
    path.exists().then_some(path)
}

#[cfg(not(feature = "test-points"))]
const fn file(_name: &str) -> Option<std::path::PathBuf> {
    None
}

/// Whether the test has created the file of this name.
pub(crate) fn is_set(name: &str) -> bool {
    file(name).is_some()
}

/// Blocks this thread while the test holds the point of this name.
pub(crate) fn pass(name: &str) {
    let Some(held) = file(name) else { return };
    // A test that has ended has removed the folder.
    std::fs::write(held.with_extension("reached"), "").ok();
    while held.exists() {
        std::thread::sleep(std::time::Duration::from_millis(2));
    }
}

/// Panics if the test has created the file `panic-NAME`, which it removes.
pub(crate) fn panic_once(name: &str) {
    if cfg!(feature = "test-points")
        && let Some(asked) = file(&format!("panic-{name}"))
    {
        assert!(std::fs::remove_file(asked).is_err(), "a test makes {name} panic");
    }
}
