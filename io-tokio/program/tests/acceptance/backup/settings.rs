//! Wrong flags, keys and credentials.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::mpsc;

use super::{Backup, quorate_with};
use crate::support::offline::text;
use crate::support::{Cluster, Options, require_quorate};

#[test]
fn member_refuses_wrong_settings() {
    require_quorate();
    for (flags, advice) in [
        ("--backup-url=/var/backups", "write file:///DIRECTORY"),
        ("--backup-key-file=key", "needs --backup-url"),
        ("--backup-url=file:///b --backup-retention=1s", "4s or more"),
        ("--backup-url=file:///b --backup-key-file=/dev/null", "/dev/urandom"),
        ("--backup-url=file:///b --backup-key-file=/dev/zero", "/dev/urandom"),
        ("--backup-url=s3://b?endpoint=http://127.0.0.1:1", "set AWS_ACCESS_KEY_ID"),
    ] {
        let options = Options { flags: flags.split(' ').map(String::from).collect() };
        let mut cluster = Cluster::prepare(1, &options);
        let member = &mut cluster.members[0];
        let sources = ["AWS_ACCESS_KEY_ID", "AWS_SHARED_CREDENTIALS_FILE", "HOME"];
        member.env.extend(sources.map(|name| (name.into(), String::new())));
        let log = member.fail_to_start();
        assert!(log.contains(advice), "{flags}: {log}");
    }
}

#[test]
fn commands_say_what_is_wrong() {
    let dir = tempfile::tempdir().unwrap();
    let [key, other] = [1, 2].map(|byte| {
        let path = dir.path().join(format!("key{byte}"));
        std::fs::write(&path, [byte; 32]).unwrap();
        format!("--backup-key-file={}", text(&path))
    });
    let plain = Backup::in_folder(&dir.path().join("backup"));
    let backup = Backup { flags: vec![key], url: plain.url.clone() };
    let cluster = backup.start(1, &[]);
    backup.put(&cluster.members[0], "a", "1");
    let unrelated = Cluster::start(1);
    unrelated.members[0].api().put("a", b"2".into()).unwrap();
    for (refusal, advice) in [
        (plain.run("status", &[]), "is encrypted; set --backup-key-file"),
        (plain.restored(&[&other]), "has another key"),
        (Backup::in_folder(dir.path()).run("status", &[]), "has no backup, only paths like"),
        (Backup::in_folder(&dir.path().join("none")).run("status", &[]), "No such file"),
        (backup.restored(&["--rev=9"]), "use --rev 2"),
        (backup.restored(&["--at=2001-01-01"]), "reading \"2001-01-01\" as 2001-01-01T00:00:00"),
        (backup.restored(&["--at=2999-01-01T00:00:00Z"]), "it is in the future"),
        (backup.restored(&["--at=lunch"]), "10m ago"),
        (backup.restored(&["--timeline=1"]), "`status` lists them"),
        (backup.run("undo", &["a"]), "set --to-rev or --at"),
        (backup.run("verify", &["--live", "--endpoints", &unrelated.endpoints()]), "its backup?"),
    ] {
        assert!(refusal.as_ref().is_err_and(|it| it.contains(advice)), "{advice}: {refusal:?}");
    }
}

#[test]
fn clock_that_is_behind_the_backup_raises_no_revisions() {
    let (folder, backup) = Backup::temporary();
    backup.put(&backup.start(1, &[]).members[0], "a", "1");
    let timeline = std::fs::read_dir(&folder).unwrap().next().unwrap().unwrap().path();
    let zeros = "0".repeat(16);
    let from_2100 = format!("000000000099-{zeros}-9-4102444800000-98-{zeros}.segment");
    std::fs::write(timeline.join(from_2100), "").unwrap();
    assert!(backup.run("status", &[]).unwrap().contains("check the clocks"));
    assert!(backup.restored(&["--rev=2"]).unwrap_err().contains("correct this machine's clock"));
    assert_eq!(backup.restored(&["--rev=2", "--bump-revision=9"]).unwrap(), "a=1");
}

/// Plays a metadata service and an empty bucket on loopback. Returns its URL and the requests.
fn mock_cloud() -> (String, mpsc::Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (sender, requests) = mpsc::channel();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map(Result::unwrap) {
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            let request: String = lines.take_while(|line| !line.is_empty()).collect();
            let body = match request.split(' ').nth(1).unwrap() {
                path if path.ends_with("/role") => {
                    r#"{"AccessKeyId": "OFROLE", "SecretAccessKey": "s", "Token": "t",
                        "Expiration": "2999-01-01T00:00:00Z"}"#
                }
                path if path.starts_with("/latest/") => "role",
                _ => "<ListBucketResult></ListBucketResult>",
            };
            sender.send(request).unwrap();
            write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len())
                .unwrap();
        }
    });
    (url, requests)
}

#[test]
fn machine_role_is_used_only_if_asked_for() {
    require_quorate();
    let (mock, requests) = mock_cloud();
    let variables = [("AWS_EC2_METADATA_SERVICE_ENDPOINT", &*mock), ("AWS_ENDPOINT_URL", &mock)];
    let status = |url| quorate_with(&variables, &["backup", "status", url]).unwrap_err();
    assert!(status("s3://b/p").contains("it has no credentials"));
    assert_eq!(requests.try_iter().count(), 0);
    assert!(status("s3://b/p?credentials=machine").contains("has no backup"));
    assert!(requests.try_iter().last().unwrap().contains("Credential=OFROLE/"));
}
