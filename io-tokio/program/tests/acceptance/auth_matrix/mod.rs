//! Makes every call of every service as every kind of user, on a real etcd and on Quorate, and
//! compares the answers.
//!
//! The calls are in `auth_matrix/rows.txt`, the users in [`SHAPES`] and [`Kind::others`]. Both
//! servers start empty and receive every combination in the same order.
//!
//! ```text
//! [etcdserverpb.Lease/LeaseRevoke]        reader> lease revoke 8     both refuse, in these words
//! before root> put other v lease=8        rooted> lease revoke 8     both do it
//! lease revoke 8                          -> lease revoke 8          ...
//! ```
//!
//! Every call is covered: the names in brackets are compared with the services in `proto/`.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use prost_reflect::DescriptorPool;

use crate::auth_table::{Side, answer_both};
use crate::support::{self, reference_etcd};

const ROWS: &str = include_str!("rows.txt");
/// Services for members only.
const BETWEEN_MEMBERS: &str = "quoratepeer.";
/// Secret that signs the tokens of both servers.
const SECRET: &[u8] = b"thirty-two bytes of no importance";

/// Users, each with a role of the same name, and its permissions. `other` and the keys below `k/`
/// are attached to lease 8: a user who may write those keys may still lack permission for the
/// lease.
const SHAPES: [(&str, &[&str]); 8] = [
    ("bare", &[]),
    ("reader", &["READ k/1"]),
    ("prefixer", &["READ k/ k0"]),
    ("opener", &["READ k/ \\0"]),
    ("writer", &["WRITE k/1"]),
    ("keeper", &["READWRITE k/ k0"]),
    ("mixed", &["READ k/ k0", "WRITE k/1", "READWRITE other"]),
    ("all", &["READWRITE \\0 \\0"]),
];

/// Kind of tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Simple,
    Signed,
}

impl Kind {
    /// Callers besides [`SHAPES`]: without a token, with an invalid one, as root, as a user with
    /// the role root; with the token of a deleted user, or of one whose password has changed.
    const fn others(self) -> &'static [&'static str] {
        match self {
            Self::Simple => &["-", "wrong", "gone", "ended", "rooted", "root"],
            // Also with an expired token. Signed tokens from before the last permission change are
            // still widely accepted by etcd, but not by Quorate: see `docs/differences.md`.
            Self::Signed => &["-", "wrong", "expired", "rooted", "root"],
        }
    }

    /// Whether the caller has a token from after the last change of users, roles or authentication.
    fn is_fresh(who: &str) -> bool {
        !["-", "wrong", "gone", "ended", "expired"].contains(&who)
    }

    fn callers(self) -> Vec<&'static str> {
        let shapes = SHAPES.iter().map(|(name, _)| *name);
        // Root comes last, because its calls change the most.
        shapes.chain(self.others().iter().copied()).collect()
    }
}

/// One line of the table, with the steps before it.
struct Row {
    number: usize,
    call: &'static str,
    before: Vec<&'static str>,
    asks: &'static str,
}

fn rows() -> Vec<Row> {
    let mut call = "";
    let mut before = Vec::new();
    let mut rows = Vec::new();
    let mut is_open = false;
    for line in ROWS.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        if let Some(name) = line.strip_prefix('[').and_then(|line| line.strip_suffix(']')) {
            call = name;
            before.clear();
        } else if let Some(step) = line.strip_prefix("before ") {
            if !is_open {
                before.clear();
            }
            before.push(step);
        } else {
            rows.push(Row { number: rows.len() + 1, call, before: before.clone(), asks: line });
        }
        is_open = line.starts_with("before ") || line.starts_with('[');
    }
    rows
}

#[test]
fn matrix_covers_every_call() {
    let pool = DescriptorPool::decode(quorate_proto::DESCRIPTORS).expect("our own messages");
    let services = pool.services().filter(|it| !it.full_name().starts_with(BETWEEN_MEMBERS));
    let offered: BTreeSet<String> = services
        // etcd has no answer to compare with; `backup::` tests their permissions.
        .filter(|it| !it.name().starts_with("Quorate"))
        .flat_map(|it| it.methods().collect::<Vec<_>>())
        .map(|it| format!("{}/{}", it.parent_service().full_name(), it.name()))
        .collect();
    let asked: BTreeSet<String> = rows().iter().map(|row| row.call.to_owned()).collect();
    assert_eq!(asked, offered);
}

/// Creates users and roles; some users lose permissions again.
fn begin() -> Vec<String> {
    let line = |words: &str| format!("-> {words}");
    let mut lines: Vec<String> = ["user add root pw", "user grant root root"].map(line).into();
    for name in ["rooted", "gone", "ended"] {
        lines.push(line(&format!("user add {name} pw")));
    }
    lines.extend(
        ["user grant rooted root", "role add lost", "role permit lost READWRITE k/ k0"].map(line),
    );
    lines.extend(["user grant gone lost", "user grant ended lost"].map(line));
    for (name, rights) in SHAPES {
        lines.push(line(&format!("user add {name} pw")));
        lines.push(line(&format!("role add {name}")));
        lines.extend(rights.iter().map(|right| line(&format!("role permit {name} {right}"))));
        if !rights.is_empty() {
            lines.push(line(&format!("user grant {name} {name}")));
        }
    }
    lines.extend([7, 8, 9].map(|id| line(&format!("lease grant {id} 3600"))));
    lines.extend(["put k/1 v", "put k/2 v lease=7", "put other v lease=8"].map(line));
    lines.extend(["auth enable", "login gone pw", "login ended pw"].map(line));
    for step in ["user delete gone", "user passwd ended other"] {
        lines.extend(["-> login root pw".to_owned(), format!("root> {step}")]);
    }
    lines
}

/// An expired token of root.
fn expired() -> String {
    let encode = |part: serde_json::Value| BASE64.encode(part.to_string());
    let an_hour = Duration::from_secs(3_600);
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("it is later than 1970");
    let head = encode(serde_json::json!({"alg": "HS256", "typ": "JWT"}));
    let until = (now - an_hour).as_secs();
    let claims = serde_json::json!({"username": "root", "revision": 1, "exp": until});
    let signed = format!("{head}.{}", encode(claims));
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, SECRET), signed.as_bytes());
    format!("{signed}.{}", BASE64.encode(tag))
}

/// Whether the answer is a refusal for lack of permission.
fn is_refusal(said: &str) -> bool {
    [
        "permission denied",
        "user name is empty",
        "invalid auth token",
        "revision of auth store is old",
    ]
    .iter()
    .any(|why| said == format!("Unknown: etcdserver: {why}"))
}

/// Both servers, and the differences found.
struct Comparison {
    sides: [Side; 2],
    differences: Vec<String>,
    cells: usize,
    /// Users whose tokens are still fresh.
    logged_in: BTreeSet<String>,
}

impl Comparison {
    /// Returns whether etcd has done it.
    fn ask(&mut self, row: &str) -> bool {
        let [etcd, ours] = answer_both(&mut self.sides, row);
        if std::env::var_os("QUORATE_AUTH_TABLE_TELL").is_some() {
            eprintln!("{row}\n    {etcd}");
        }
        // etcd's observers end without an error when they are refused: see `docs/differences.md`.
        let is_silence = row.contains("> observe ") && etcd == "OK None" && is_refusal(&ours);
        if etcd != ours && !is_silence {
            self.differences.push(format!("{row}\n  etcd: {etcd}\n  ours: {ours}"));
        }
        // Both servers would agree, whatever the caller's permissions.
        assert!(!etcd.contains("space exceeded"), "{row}: an earlier row has left its alarm");
        let is_done = etcd.starts_with("OK");
        if is_done && ["> user ", "> role ", "> auth "].iter().any(|it| row.contains(it)) {
            self.logged_in.clear();
        }
        is_done
    }

    /// A login is slower than most calls, so it is repeated only when its token may be invalid.
    fn log_in(&mut self, who: &str) {
        if !self.logged_in.contains(who) && self.ask(&format!("-> login {who} pw")) {
            self.logged_in.insert(who.to_owned());
        }
    }

    /// Makes the call of one row as one user.
    fn ask_cell(&mut self, row: &Row, who: &str, count: usize) {
        let fill = |words: &str| {
            let words = words.replace("{me}", who).replace("{n}", &count.to_string());
            words.replace("{row}", &row.number.to_string())
        };
        for step in &row.before {
            if step.starts_with("root> ") {
                self.log_in("root");
            }
            self.ask(&fill(step));
        }
        if Kind::is_fresh(who) {
            self.log_in(who);
        }
        self.ask(&format!("{who}> {}", fill(row.asks)));
        for side in &self.sides {
            assert_eq!(side.asked.get().strip_prefix('/'), Some(row.call), "{}", row.asks);
        }
        self.cells += 1;
    }
}

fn compare(kind: Kind) {
    let etcd_program = reference_etcd::find();
    let dir = tempfile::TempDir::new().expect("a directory");
    let mut flags = vec!["--bcrypt-cost=4".to_owned(), "--auth-token-ttl=3600".to_owned()];
    if kind == Kind::Signed {
        let secret = dir.path().join("secret");
        std::fs::write(&secret, SECRET).expect("room");
        let secret = secret.display();
        flags.push(format!("--auth-token=jwt,sign-method=HS256,priv-key={secret},ttl=1h"));
    }
    let both = reference_etcd::start_both(&etcd_program, &flags);
    let sides = both.each_ref().map(|cluster| Side::new(cluster.members[0].client));
    let mut all =
        Comparison { sides, differences: Vec::new(), cells: 0, logged_in: BTreeSet::new() };
    for row in begin() {
        all.ask(&row);
    }
    for side in &mut all.sides {
        side.tokens.insert("expired".to_owned(), expired());
    }
    let only = std::env::var("QUORATE_AUTH_TABLE_ONLY").unwrap_or_default();
    // In quick runs each row is called by a third of the users, in turn.
    let share = if support::is_quick() { 3 } else { 1 };
    for (place, row) in rows().iter().filter(|row| row.call.contains(&only)).enumerate() {
        for (number, who) in kind.callers().iter().enumerate() {
            if (place + number) % share == 0 {
                all.ask_cell(row, who, number + 1);
            }
        }
    }
    eprintln!("{kind:?}: {} situations", all.cells);
    let differences = &all.differences;
    assert!(differences.is_empty(), "{}:\n{}", differences.len(), differences.join("\n"));
}

#[test]
#[release_tier(covered_by = "auth_table::scenarios::auth_scenarios_match_etcd")]
fn permissions_match_etcd_with_simple_tokens() {
    compare(Kind::Simple);
}

#[test]
#[release_tier(covered_by = "auth_table::scenarios::signed_tokens_are_valid_on_both_servers")]
fn permissions_match_etcd_with_signed_tokens() {
    compare(Kind::Signed);
}
