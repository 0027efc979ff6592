//! Carries the autopilot's one exchange: a machine posts its profile to a peer port, and gets the
//! profile of the machine there.
//!
//! The *autopilot* manages the membership of a cluster with `--join`. A *profile* is a machine's
//! description of itself for the autopilot. It has nothing to do with CPU profiles.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures_util::future::join_all;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use prost::Message as _;
use quorate_core::autopilot::{Profile, Reply};
use quorate_core::lifecycle::Input;
use tokio::time::timeout;

use super::SharedLifecycle;
use super::member_page::{ANSWER_MAX, proxy_failure};
use super::protocol::Reason;
use crate::address::{Address, Url};
use crate::resolver;
use crate::transport::Dialer;
use crate::transport::dial::send_request;

pub(crate) const PATH: &str = "/quorate/profile";
const PROFILE_BYTES_MAX: usize = 64 << 10;
/// Most addresses of one name that are asked. The core keeps fewer replies than this, so it can
/// tell that there were too many.
const ADDRESSES_MAX: usize = 64;
const NO_MEMBER: &str =
    "this is not the peer port of a member, or a proxy does not pass the request on to one";
const TLS_ADVICE: &str =
    "if it uses TLS, name it by an https URL, and give this machine its secret or a certificate";

/// Answers a request for [`PATH`].
pub(crate) async fn respond(
    request: Request<Incoming>,
    lifecycle: &SharedLifecycle,
) -> Response<Full<Bytes>> {
    let Ok(Some(asker)) = timeout(ANSWER_MAX, read(request.into_body())).await else {
        return refuse(StatusCode::BAD_REQUEST, "the body is no profile of a machine\n");
    };
    match lifecycle.with(|lifecycle, now| lifecycle.answer(now, &asker)) {
        Some(profile) => Response::new(Full::from(profile.encode_to_vec())),
        None => refuse(StatusCode::SERVICE_UNAVAILABLE, "the member is still starting\n"),
    }
}

fn refuse(status: StatusCode, text: &'static str) -> Response<Full<Bytes>> {
    let mut refusal = Response::new(Full::from(text));
    *refusal.status_mut() = status;
    refusal
}

async fn read(body: Incoming) -> Option<Profile> {
    let bytes = collect(body).await.filter(|bytes| !bytes.is_empty())?;
    Profile::decode(bytes).ok()
}

async fn collect(body: Incoming) -> Option<Bytes> {
    Some(Limited::new(body, PROFILE_BYTES_MAX).collect().await.ok()?.to_bytes())
}

/// Asks each address of the URL's host.
pub(crate) async fn ask(dialer: &Dialer, url: String, profile: Box<Profile>) -> Input {
    let body = Bytes::from(profile.encode_to_vec());
    let replies = ask_all(dialer, &url, &body).await.unwrap_or_else(|why| vec![Reply::Failed(why)]);
    Input::Replied { url, replies }
}

async fn ask_all(dialer: &Dialer, url: &str, body: &Bytes) -> Result<Vec<Reply>, String> {
    let url = &Url::parse(url).map_err(|error| error.to_string())?;
    let addresses = resolve(&url.place).await?;
    let has_several = addresses.len() > 1;
    let questions = addresses.into_iter().map(|address| async move {
        let dialer = dialer.clone().only_at(address.clone());
        let outcome = timeout(ANSWER_MAX, ask_at(&dialer, url, body)).await;
        // An attempt to connect has a shorter timeout.
        let late = |_| {
            let why = "the member is starting or hangs, or a proxy cannot reach it";
            Err(format!("connected, but no answer within {} s; {why}", ANSWER_MAX.as_secs()))
        };
        match outcome.unwrap_or_else(late) {
            Ok(reply) => reply,
            Err(why) if has_several => Reply::Failed(format!("at {address}, {why}")),
            Err(why) => Reply::Failed(why),
        }
    });
    Ok(join_all(questions).await)
}

async fn resolve(place: &Address) -> Result<Vec<Address>, String> {
    let Address::Port { host, port } = place else { return Ok(vec![place.clone()]) };
    // No timeout here: the lookup would go on, and the next one would take another thread.
    let found = resolver::resolve(host, *port).await.map_err(|error| {
        let error = error.to_string();
        let cause = error.trim_start_matches("failed to lookup address information: ");
        format!("the name {host} does not resolve ({cause}); check its spelling, and DNS")
    })?;
    let ips: BTreeSet<_> = found.iter().map(std::net::SocketAddr::ip).collect();
    let addresses = ips.into_iter().map(|ip| Address::Port { host: ip.to_string(), port: *port });
    Ok(addresses.take(ADDRESSES_MAX).collect())
}

/// Asks one machine. Operators read the error in `cluster status`.
async fn ask_at(dialer: &Dialer, url: &Url, body: &Bytes) -> Result<Reply, String> {
    let wire = dialer.wire(url, b"http/1.1").await.map_err(|error| match error.is_refusal() {
        true => "connection refused; nothing listens there, or a firewall rejects it".to_owned(),
        false => error.to_string(),
    })?;
    let request = Request::post(PATH).body(Full::new(body.clone()));
    let answer = match send_request(wire, url, request.map_err(|error| error.to_string())?).await {
        Ok(answer) => answer,
        Err(why) if url.is_secure => return Err(why),
        Err(why) => return Err(format!("no answer in plain HTTP ({why}); {TLS_ADVICE}")),
    };
    let status = answer.status();
    let of_proxy = proxy_failure(&answer);
    if status == StatusCode::OK {
        return Ok(Reply::Profile(read(answer.into_body()).await.ok_or(NO_MEMBER)?.into()));
    }
    let text = collect(answer.into_body()).await.unwrap_or_default();
    if text.starts_with(Reason::Starting.text().as_bytes()) {
        return Err("it opens its data, or it starts without --join".to_owned());
    }
    // A client port does not have the page either.
    if status == StatusCode::NOT_FOUND && dialer.status(url, "/members").await?.is_success() {
        return Ok(Reply::Unsupported);
    }
    if status == StatusCode::BAD_REQUEST && !url.is_secure {
        return Err(format!("it answers {status}; {TLS_ADVICE}"));
    }
    Err(of_proxy.unwrap_or_else(|| format!("it answers {status}; {NO_MEMBER}")))
}
