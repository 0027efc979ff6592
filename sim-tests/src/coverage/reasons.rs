//! Why some inputs and fields never come, and some settings never vary. The list only shrinks: what
//! does come must leave it.

const READ: &str = "the shell answers it from a view";
const HASHED: &str = "the shell hashes the password before the core sees the request";
const JOINT: &str = "members never use joint consensus";

/// A variant, a field, a setting, or a message with all its fields, and the reason.
pub(super) const REASONS: &[(&str, &str)] = &[
    ("AuthRoleGetRequest", READ),
    ("AuthUserGetRequest", READ),
    ("InternalRaftRequest.auth_role_get", READ),
    ("InternalRaftRequest.auth_role_list", READ),
    ("InternalRaftRequest.auth_status", READ),
    ("InternalRaftRequest.auth_user_get", READ),
    ("InternalRaftRequest.auth_user_list", READ),
    ("InternalRaftRequest.range", READ),
    ("AuthUserAddRequest.password", HASHED),
    ("AuthUserChangePasswordRequest.password", HASHED),
    ("InternalAuthenticateRequest.password", HASHED),
    ("Backup.seed", "the shell draws it at each start, after the settings were noted"),
    ("ConfState.auto_leave", JOINT),
    ("ConfState.learners_next", JOINT),
    ("ConfState.voters_outgoing", JOINT),
    ("DowngradeVersionTestRequest", "etcd has it for its own tests"),
    ("InternalRaftRequest.downgrade_version_test", "etcd has it for its own tests"),
    ("HoldCampaign", "only the shells of earlier releases send it"),
    ("InternalRaftRequest.ID", "the header has the number"),
    ("Snapshot.data", "the rows follow the message in a stream of their own"),
];
