//! Asks each endpoint how it sees its cluster. Only HTTP/1.1 reaches a machine that does not serve
//! yet; only gRPC reaches older releases, and takes a password.

use std::cell::RefCell;
use std::time::Duration;

use quorate_io_tokio::client::internal::{PageError, first_success};
use quorate_proto::etcdserverpb::{QuorateClusterRequest, QuorateClusterStatus};
use tokio::time::{Instant, sleep, timeout};

use super::{POLL_INTERVAL, explain};
use crate::client::{CallError, Calls as _, Client, Session};
use crate::command_line::Failure;

/// Time for which an endpoint is preferred to the next one.
const HEAD_START: Duration = Duration::from_millis(100);
/// Time in which a machine has asked all others, also those that are silent.
const ASKING_MAX: Duration = Duration::from_secs(4);

pub(super) const LOGIN_ADVICE: &str = "a password works only with a leader, so use --secret-file, \
    or root's certificate. Without TLS, the member's log and /readyz say what it waits for, and \
    `quorate utl recover` recovers it while it is stopped";

/// The answer of one endpoint.
pub(super) struct View {
    pub(super) client: Client,
    pub(super) status: QuorateClusterStatus,
}

/// Why an endpoint has given no status.
pub(super) struct NoView {
    pub(super) why: String,
    /// Whether another attempt would end in the same way.
    is_final: bool,
    /// Whether it is a member that shows its status only to a user.
    pub(super) needs_login: bool,
}

/// The answers of all endpoints in their order, or only the first one that has a leader.
pub(super) struct Views {
    pub(super) answered: Vec<View>,
    pub(super) failed: Vec<NoView>,
}

pub(super) fn has_leader(status: &QuorateClusterStatus) -> bool {
    status.leaderless_name.is_empty() && status.members.iter().any(|row| row.role == "leader")
}

/// Returns the view of a machine with a leader, or else that of the one that knows most.
pub(super) async fn best(session: &Session) -> Result<QuorateClusterStatus, Failure> {
    let client = session.unconnected().await?.quiet();
    let since = Instant::now();
    let within = session.globals.command_timeout;
    loop {
        let views = Views::collect(&client, session).await;
        if let Some(View { status, .. }) = views.best()
            && (!is_still_asking(status) || since.elapsed() >= within.min(ASKING_MAX))
        {
            views.failed.iter().for_each(|failed| eprintln!("Warning: {}", failed.why));
            warn_of_other_secret(&client.secret_fingerprints(), &status.secret_fingerprints);
            return Ok(status.clone());
        }
        if views.are_all_refused() || (views.answered.is_empty() && since.elapsed() >= within) {
            return Err(Failure::new(views.failures()));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Whether a machine without a leader or without `--join` still lacks answers of the others.
fn is_still_asking(status: &QuorateClusterStatus) -> bool {
    let has_unknown = status.members.iter().any(|row| row.condition == "unknown");
    has_unknown && !status.is_active
}

fn warn_of_other_secret(own: &str, other: &str) {
    if !own.is_empty() && !other.is_empty() && own != other {
        eprintln!(
            "Warning: --secret-file has {own}, but the machine's file has {other}. Give all \
             machines the newer file."
        );
    }
}

impl Views {
    pub(super) async fn collect(client: &Client, session: &Session) -> Self {
        let others = &RefCell::new(Vec::new());
        let each = client.each().into_iter().enumerate().map(|(place, client)| async move {
            let outcome = match ask(&client, session).await {
                Ok(status) if has_leader(&status) => return Some(View { client, status }),
                Ok(status) => Ok(View { client, status }),
                Err(failed) => {
                    let endpoint: String = client.endpoints().collect();
                    Err(NoView { why: format!("{endpoint}: {}", failed.why), ..failed })
                }
            };
            others.borrow_mut().push((place, outcome));
            None
        });
        if let Some(led) = first_success(each.collect(), HEAD_START).await {
            return Self { answered: vec![led], failed: Vec::new() };
        }
        let mut others = others.take();
        others.sort_by_key(|(place, _)| *place);
        let mut views = Self { answered: Vec::new(), failed: Vec::new() };
        for (_, outcome) in others {
            match outcome {
                Ok(view) => views.answered.push(view),
                Err(failed) => views.failed.push(failed),
            }
        }
        views
    }

    /// Prefers a member to a machine without data.
    pub(super) fn best(&self) -> Option<&View> {
        self.answered.iter().min_by_key(|view| view.status.voters == 0)
    }

    pub(super) fn are_all_refused(&self) -> bool {
        self.answered.is_empty() && self.failed.iter().all(|failed| failed.is_final)
    }

    /// One line for each endpoint without a status.
    pub(super) fn failures(&self) -> String {
        self.failed.iter().map(|failed| failed.why.as_str()).collect::<Vec<_>>().join("\n")
    }
}

impl NoView {
    const fn passing(why: String) -> Self {
        Self { why, is_final: false, needs_login: false }
    }

    const fn lasting(why: String) -> Self {
        Self { why, is_final: true, needs_login: false }
    }
}

async fn ask(client: &Client, session: &Session) -> Result<QuorateClusterStatus, NoView> {
    let within = session.globals.command_timeout;
    let Ok(answer) = timeout(within, client.cluster_page("status")).await else {
        return Err(NoView::passing(format!("no answer within {within:?}")));
    };
    let (why, needs_login) = match answer {
        Ok(status) => return Ok(status),
        Err(PageError::Unreachable(why)) => return Err(NoView::passing(why)),
        Err(PageError::OtherSecret(why) | PageError::WrongPort(why)) => {
            return Err(NoView::lasting(why));
        }
        Err(PageError::NeedsLogin(why)) => (format!("{why}; {LOGIN_ADVICE}"), true),
        Err(other) => (other.to_string(), false),
    };
    let calling = async {
        client.introduce().await?;
        client.send(Some(within), &QuorateClusterRequest::default()).await
    };
    calling.await.map_err(|error| match error {
        CallError::Late => NoView { why, is_final: false, needs_login },
        error => NoView { is_final: !error.is_lost(), why: explain(error).text, needs_login },
    })
}
