//! Carries the autopilot's one exchange: a machine posts its profile to a peer port, and gets the
//! profile of the machine there.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures_util::future::join_all;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use prost::Message as _;
use quorate_core::autopilot::{Profile, Reply};
use quorate_core::life::Input;
use tokio::time::timeout;

use super::SharedLife;
use super::member_page::ANSWER_MAX;
use crate::address::{Address, Url};
use crate::transport::Dialer;

pub(crate) const PATH: &str = "/quorate/profile";
const PROFILE_BYTES_MAX: usize = 64 << 10;
/// Most addresses of one name that are asked. The core keeps fewer, and notices that.
const ADDRESSES_MAX: usize = 64;

/// Answers a request for [`PATH`].
pub(crate) async fn respond(
    request: Request<Incoming>,
    life: &SharedLife,
) -> Response<Full<Bytes>> {
    let Ok(Some(asker)) = timeout(ANSWER_MAX, read(request.into_body())).await else {
        return refuse(StatusCode::BAD_REQUEST, "the body is no profile of a machine\n");
    };
    match life.with(|life, now| life.answer(now, &asker)) {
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
    Input::Replied { url, replies }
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
            StatusCode::SERVICE_UNAVAILABLE => {
                return Err("it opens its data, or it starts without --join".to_owned());
            }
            StatusCode::OK => read(answer.into_body()).await,
            _ => None,
        };
        Ok(Reply::Profile(profile.ok_or("this is not the peer port of a member")?.into()))
    };
    let late = |_| Err(format!("no answer within {} s", ANSWER_MAX.as_secs()));
    timeout(ANSWER_MAX, asking).await.unwrap_or_else(late).unwrap_or_else(Reply::Failed)
}
