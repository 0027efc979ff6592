//! Carries the autopilot's one exchange: a machine posts its profile to a peer port, and gets the
//! profile of the machine there.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use prost::Message as _;
use quorate_core::autopilot::{Autopilot, Input, Profile, Reply};
use quorate_core::ids::MemberId;
use quorate_core::time::Time;
use tokio::time::timeout;

use super::Peers;
use super::member_page::ANSWER_MAX;
use crate::address::{Address, Url};
use crate::clock::Clock;
use crate::driver::CoreHandle;
use crate::mutex::Mutex;
use crate::transport::Dialer;

pub(crate) const PATH: &str = "/quorate/profile";
const PROFILE_BYTES_MAX: usize = 64 << 10;
/// Most addresses of one name that are asked. The core keeps fewer, and notices that.
const ADDRESSES_MAX: usize = 64;

/// The core's [`Autopilot`], shared by its task, the peer port and the calls of clients.
pub(crate) struct SharedAutopilot {
    pub(crate) machine: Mutex<Autopilot>,
    pub(crate) clock: Clock,
}

impl SharedAutopilot {
    /// Uses the machine, with the newest facts and the time.
    pub(crate) fn with<T>(
        &self,
        core: &CoreHandle,
        act: impl FnOnce(&mut Autopilot, Time) -> T,
    ) -> T {
        let mut machine = self.machine.lock();
        machine.observe(core.newest_facts());
        act(&mut machine, self.clock.now())
    }
}

impl Peers {
    /// Sets the member's autopilot. Only the first call counts.
    pub(crate) fn set_autopilot(&self, autopilot: Arc<SharedAutopilot>) {
        let _ = self.autopilot.set(autopilot);
    }

    pub(crate) fn autopilot(&self) -> Option<&Arc<SharedAutopilot>> {
        self.autopilot.get()
    }

    /// Notes where the autopilot has found a member.
    pub(crate) fn locate(&self, member: MemberId, url: String) {
        self.routes.update(|book| book.locate(member, url));
    }
}

/// Answers a request for [`PATH`].
pub(crate) async fn respond(
    request: Request<Incoming>,
    answer: impl FnOnce(&Profile) -> Profile,
) -> Response<Full<Bytes>> {
    let Ok(Some(asker)) = timeout(ANSWER_MAX, read(request.into_body())).await else {
        let mut refusal = Response::new(Full::from("the body is no profile of a machine\n"));
        *refusal.status_mut() = StatusCode::BAD_REQUEST;
        return refusal;
    };
    Response::new(Full::from(answer(&asker).encode_to_vec()))
}

async fn read(body: Incoming) -> Option<Profile> {
    let bytes = Limited::new(body, PROFILE_BYTES_MAX).collect().await.ok()?.to_bytes();
    Some(bytes).filter(|it| !it.is_empty()).and_then(|it| Profile::decode(it).ok())
}

/// Asks each address of the URL's host.
pub(crate) async fn ask(dialer: &Dialer, url: String, profile: Box<Profile>) -> Input {
    let body = Bytes::from(profile.encode_to_vec());
    let replies = match resolve(dialer, &url).await {
        Ok((dialer, urls)) => join_all(urls.iter().map(|url| ask_at(&dialer, url, &body))).await,
        Err(why) => vec![Reply::Failed(why)],
    };
    Input::Answered { url, replies }
}

async fn resolve(dialer: &Dialer, url: &str) -> Result<(Dialer, Vec<Url>), String> {
    let url = Url::parse(url).map_err(|error| error.to_string())?;
    let Address::Port { host, port } = &url.place else { return Ok((dialer.clone(), vec![url])) };
    // No timeout here: the lookup would go on, and the next one would take another thread.
    let found = tokio::net::lookup_host((host.as_str(), *port)).await;
    let ips: BTreeSet<_> = found.map_err(|error| error.to_string())?.map(|it| it.ip()).collect();
    let urls = ips.into_iter().take(ADDRESSES_MAX).map(|ip| Url::http(ip.to_string(), *port));
    let urls = urls.map(|it| Url { is_secure: url.is_secure, ..it });
    Ok((dialer.clone().expecting_by_default(host), urls.collect()))
}

async fn ask_at(dialer: &Dialer, url: &Url, body: &Bytes) -> Reply {
    let asking = async {
        let request = Request::post(PATH).body(Full::new(body.clone()));
        let answer = dialer.request(url, request.map_err(|error| error.to_string())?).await?;
        let profile = match answer.status() {
            // A client port does not have the page either.
            StatusCode::NOT_FOUND if dialer.status(url, "/members").await?.is_success() => {
                return Ok(Reply::Unsupported);
            }
            StatusCode::SERVICE_UNAVAILABLE => return Err("it starts without --join".to_owned()),
            StatusCode::OK => read(answer.into_body()).await,
            _ => None,
        };
        Ok(Reply::Profile(profile.ok_or("this is not the peer port of a member")?.into()))
    };
    let late = |_| Err(format!("no answer within {} s", ANSWER_MAX.as_secs()));
    timeout(ANSWER_MAX, asking).await.unwrap_or_else(late).unwrap_or_else(Reply::Failed)
}
