//! Buckets and folders as they are: throttled, locked, behind proxies, and shared with others.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;
use std::process::Command;

use rustix::thread::{CapabilitySet, remove_capability_from_bounding_set};

use super::mock_s3::MockS3;
use super::{Backup, quorate_with};
use crate::support::offline::text;
use crate::support::pki::{Authority, CertificateSpec, replace};
use crate::support::s3::KEYS;
use crate::support::{Cluster, Options, free_addr, program, require_quorate, wait_for};

/// A bucket with the backup of a cluster that has stopped.
fn filled() -> (MockS3, Backup) {
    let s3 = MockS3::start();
    let backup = Backup::at(s3.url(""));
    let cluster = backup.start(1, &[]);
    for value in 1..=6 {
        backup.put(&cluster.members[0], "a", &value.to_string());
    }
    (s3, backup)
}

fn status(url: &str, variables: &[(&str, &str)]) -> Result<String, String> {
    quorate_with(&[&KEYS, variables].concat(), &["backup", "status", url])
}

#[test]
fn tools_wait_while_throttled_and_reuse_connections() {
    let (s3, backup) = filled();
    let mut answers = [(503, "SlowDown"), (429, ""), (500, "InternalError"), (503, "")].into_iter();
    s3.refuse(move |_| answers.next());
    s3.take_requests();
    let mut verify = Command::new(program());
    let output = verify.env_clear().envs(KEYS).args(["backup", "verify", &backup.url]).output();
    let output = output.unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("waiting for the bucket"));
    let requests = s3.take_requests();
    assert!(requests[1..=4].iter().any(|it| it.is_reused), "{requests:?}");
}

#[test]
fn tools_do_not_wait_for_wrong_credentials_or_addresses() {
    require_quorate();
    let s3 = MockS3::start();
    s3.refuse(|_| Some((403, "InvalidAccessKeyId")));
    assert!(status(&s3.url(""), &[]).unwrap_err().contains("does not know AWS_ACCESS_KEY_ID"));
    assert_eq!(s3.take_requests().len(), 1);
    let nowhere = format!("http://{}", free_addr());
    let error = status(&format!("s3://b/p?endpoint={nowhere}"), &[]).unwrap_err();
    assert!(error.contains(&format!("no answer from {nowhere}")), "{error}");
    assert!(!error.contains("waiting"), "{error}");
}

#[test]
fn uploads_have_a_checksum_and_ask_for_encryption() {
    let s3 = MockS3::start();
    let backup = Backup::at(s3.url("&sse=aws:kms&sse-kms-key-id=alias/k"));
    backup.put(&backup.start(1, &["--backup-retention=7d"]).members[0], "a", "1");
    let (puts, others): (Vec<_>, _) =
        s3.take_requests().into_iter().partition(|it| it.head.starts_with("PUT "));
    assert!(!puts.is_empty() && others.iter().all(|it| !it.head.contains("encryption")));
    for header in ["content-md5: ", "-encryption: aws:kms\r", "-aws-kms-key-id: alias/k\r"] {
        assert!(puts.iter().all(|it| it.head.contains(header)), "{header}: {puts:?}");
    }
}

#[test]
#[release_tier(covered_by = "backup::old_objects_expire_on_s3")]
fn old_objects_expire_without_multi_object_delete() {
    let s3 = MockS3::start();
    super::new_base_replaces_old_objects(&Backup::at(s3.url("")));
}

#[test]
fn proxy_variables_are_obeyed() {
    let (s3, backup) = filled();
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::new(dir.path(), "authority");
    s3.end_tunnels_with(&authority.issue("bucket", &CertificateSpec::default()));
    let proxy = format!("http://me:p%40ss@{}", s3.addr);
    let trusted = authority.cert();
    // Only the proxy can reach it.
    let far = format!("localhost:{}", free_addr().port());
    for (variable, endpoint, first) in [
        ("http_proxy", format!("http://{far}"), format!("GET http://{far}/b?")),
        ("HTTP_PROXY", format!("http://{far}&addressing=virtual"), format!("GET http://b.{far}/?")),
        ("https_proxy", format!("https://{far}"), format!("CONNECT {far} ")),
        ("HTTPS_PROXY", format!("https://{far}"), format!("CONNECT {far} ")),
    ] {
        s3.take_requests();
        let variables = [(variable, &*proxy), ("AWS_CA_BUNDLE", text(&trusted))];
        status(&format!("s3://b/p?endpoint={endpoint}"), &variables).unwrap();
        let head = s3.take_requests().remove(0).head;
        assert!(head.starts_with(&first) && head.contains("Basic bWU6cEBzcw=="), "{head}");
    }
    let away = format!("http://me:hunter2@{far}");
    let error = status(&backup.url, &[("HTTP_PROXY", &away)]).unwrap_err();
    assert!(error.contains("through the proxy") && !error.contains("hunter2"), "{error}");
    for exception in [("NO_PROXY", "a.test, 127.0.0.0/8"), ("no_proxy", "*")] {
        status(&backup.url, &[("HTTP_PROXY", &away), exception]).unwrap();
    }
}

#[test]
fn member_follows_a_renewed_file_of_credentials() {
    require_quorate();
    let s3 = MockS3::start();
    let options = Options::steady(&[&format!("--backup-url={}", s3.url(""))]);
    let mut cluster = Cluster::prepare(1, &options);
    let file = cluster.dir().join("credentials");
    let renew = |id: &'static str| {
        let keys = format!("aws_access_key_id = {id}\naws_secret_access_key = s");
        replace(&file, format!("[default]\n[backup]\n{keys}\naws_session_token = t\n").as_bytes());
        s3.refuse(move |head| (!head.contains(id)).then_some((400, "ExpiredToken")));
    };
    renew("FIRST");
    let variables = [
        ("AWS_ACCESS_KEY_ID", ""),
        ("AWS_SHARED_CREDENTIALS_FILE", text(&file)),
        ("AWS_PROFILE", "backup"),
    ];
    cluster.members[0].env.extend(variables.map(|(name, value)| (name.into(), value.into())));
    cluster.start_prepared();
    let wait_for_upload = |id: &str| {
        s3.take_requests();
        cluster.members[0].api().put("a", b"1".into()).unwrap();
        let words = ["PUT ", id, "x-amz-security-token: t"];
        let is_signed = |head: &str| words.iter().all(|word| head.contains(word));
        wait_for(id, || s3.take_requests().iter().any(|it| is_signed(&it.head)));
    };
    wait_for_upload("FIRST");
    renew("SECOND");
    wait_for_upload("SECOND");
    fs::remove_file(&file).unwrap();
    wait_for_upload("SECOND");
}

#[test]
#[release_tier(covered_by = "io-tokio/src/backup/store/page.rs")]
fn foreign_keys_are_passed_over() {
    let (s3, backup) = filled();
    for key in ["p/", "p//a", "p/a//b", "p/../c", "p/./d", "p/e\u{1}&#x0;", "p/folder/"] {
        s3.insert(key);
    }
    assert_eq!(backup.restored(&[]).unwrap(), "a=6");
}

fn assert_private(path: &Path) {
    assert_eq!(fs::metadata(path).unwrap().permissions().mode() & 0o077, 0, "{path:?}");
    fs::read_dir(path).into_iter().flatten().for_each(|it| assert_private(&it.unwrap().path()));
}

#[test]
fn folder_is_private_and_foreign_files_are_passed_over() {
    // The programs that this thread starts obey modes even as root.
    let _ = remove_capability_from_bounding_set(CapabilitySet::DAC_OVERRIDE);
    let _ = remove_capability_from_bounding_set(CapabilitySet::DAC_READ_SEARCH);
    let (volume, backup) = Backup::temporary();
    let mut cluster = backup.start(1, &[]);
    backup.put(&cluster.members[0], "a", "1");
    cluster.members[0].kill();
    let entries = fs::read_dir(&volume).unwrap().map(|it| it.unwrap().path());
    let timeline =
        entries.inspect(|it| assert_private(it)).filter(|it| it.is_dir()).last().unwrap();
    let backlog = cluster.members[0].data_dir.join("member/backup-backlog");
    if backlog.exists() {
        assert_private(&backlog);
    }

    let set_mode = |path: &Path, mode| fs::set_permissions(path, Permissions::from_mode(mode));
    for folder in [volume.path(), &timeline] {
        fs::create_dir(folder.join("lost+found")).unwrap();
        set_mode(&folder.join("lost+found"), 0).unwrap();
        fs::write(folder.join("notes\n#"), "").unwrap();
        for (link, target) in [("broken", "none"), ("circle", "circle"), ("here", ".")] {
            symlink(target, folder.join(link)).unwrap();
        }
    }
    assert_eq!(backup.restored(&[]).unwrap(), "a=1");
    set_mode(&timeline, 0).unwrap();
    let refusal = backup.run("status", &[]);
    for path in [&timeline, &timeline.join("lost+found"), &volume.path().join("lost+found")] {
        set_mode(path, 0o700).unwrap();
    }
    assert!(refusal.as_ref().is_err_and(|it| it.contains("Permission denied")), "{refusal:?}");
}
