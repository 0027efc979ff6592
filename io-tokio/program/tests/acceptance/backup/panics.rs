//! Neither a panic nor unusable credentials end the backup unseen.

use super::mock_s3::MockS3;
use super::{Backup, quorate_with};
use crate::support::offline::text;
use crate::support::pki::replace;
use crate::support::{Cluster, Options, require_quorate, wait_for};

/// Lets the mock give out the keys of a role, and returns their URL. `token` is text of JSON.
fn serve_role(s3: &MockS3, token: &str) -> String {
    let keys = r#""AccessKeyId":"id","SecretAccessKey":"key","Expiration":"2999-01-01T00:00:00Z""#;
    s3.insert_with("role", &format!(r#"{{{keys},"Token":"{token}"}}"#));
    format!("http://{}/b/role", s3.addr)
}

#[test]
fn job_or_request_that_panics_is_counted_and_tried_again() {
    let s3 = MockS3::start();
    let backup = Backup::at(s3.url(""));
    let cluster = backup.start(1, &[]);
    let member = &cluster.members[0];
    for (point, panics) in [("panic-backup-uploads", 1.0), ("panic-backup-request", 2.0)] {
        let _asked = member.hold(point);
        backup.put(member, "a", point);
        wait_for(point, || member.metric("quorate_background_panics_total") == panics);
    }
    assert_eq!(backup.spans(), [(1, 3)]);
}

#[test]
fn panic_of_the_machine_ends_the_member() {
    require_quorate();
    let (_folder, backup) = Backup::temporary();
    let options = Options::steady(&[&format!("--backup-url={}", backup.url)]);
    let mut cluster = Cluster::prepare(1, &options);
    let member = &mut cluster.members[0];
    let _asked = member.hold("panic-backup-machine");
    member.spawn();
    assert_eq!(member.wait_for_exit().code(), Some(1));
    let log = member.log();
    assert!(log.contains("the backup loop panicked"), "{log}");
}

#[test]
fn member_names_an_unusable_token_and_follows_its_correction() {
    require_quorate();
    let s3 = MockS3::start();
    let options = Options::steady(&[&format!("--backup-url={}", s3.url("&credentials=machine"))]);
    let mut cluster = Cluster::prepare(1, &options);
    let file = cluster.dir().join("token");
    replace(&file, b"token\r\n");
    let variables = [
        ("AWS_WEB_IDENTITY_TOKEN_FILE", ""),
        ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", ""),
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", &serve_role(&s3, "t")),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", text(&file)),
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", &format!("http://{}", s3.addr)),
    ];
    cluster.members[0].env.extend(variables.map(|(name, value)| (name.into(), value.into())));
    cluster.start_prepared();
    let member = &cluster.members[0];
    member.wait_for_log("has a line end");
    assert!(member.metric("quorate_backup_failures_total") >= 1.0);
    replace(&file, b"token");
    member.wait_for_log("the backup has a new base");
    assert!(!member.log().contains("panicked"));
}

#[test]
fn commands_name_unusable_settings_of_a_role() {
    require_quorate();
    let s3 = MockS3::start();
    let file = tempfile::NamedTempFile::new().unwrap();
    let bare = s3.addr.to_string();
    let mock = format!("http://{}", s3.addr);
    let role = serve_role(&s3, r"a\nb");
    let url = s3.url("&credentials=machine");
    let token = ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", text(file.path()));
    let identity = ("AWS_WEB_IDENTITY_TOKEN_FILE", text(file.path()));
    for (variables, expected) in [
        (&[("AWS_EC2_METADATA_SERVICE_ENDPOINT", &*bare)][..], "SERVICE_ENDPOINT is no URL"),
        (&[identity, ("AWS_ROLE_ARN", "r"), ("AWS_ENDPOINT_URL_STS", &bare)], "STS is no URL"),
        (&[token, ("AWS_CONTAINER_CREDENTIALS_FULL_URI", &bare)], "FULL_URI is no URL"),
        (&[token, ("AWS_CONTAINER_CREDENTIALS_FULL_URI", &role)], "have a control character"),
    ] {
        // No case may fall back to the real metadata service.
        let variables = [&[("AWS_EC2_METADATA_SERVICE_ENDPOINT", &*mock)], variables].concat();
        let error = quorate_with(&variables, &["backup", "status", &url]).unwrap_err();
        assert!(error.contains(expected) && !error.contains("panicked"), "{error}");
    }
}
