//! The lists of prefixes, clients and limits, as JSON.
//!
//! A request is `{"prefix": BASE64, "rows_max": 100, "seconds": 300}`, where each field is
//! optional. The gRPC call `Limits` can also change limits, so no call is passed on as it is.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http::Request;
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use quorate_core::auth::AuthStore;
use quorate_proto::usage::{ClientsRequest, LimitStatus, PrefixesRequest};
use serde_json::{Value, json};
use tonic::Status;

use crate::gateway::go_message;
use crate::grpc::Services;

const REQUEST_BYTES_MAX: usize = 64 << 10;

/// The list that a request asks for.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum UsageList {
    Prefixes,
    Clients,
    Limits,
}

impl UsageList {
    pub(super) async fn answer(
        self,
        services: &Services,
        request: Request<Incoming>,
    ) -> Result<Bytes, Status> {
        services.check_token(request.headers(), AuthStore::check_root).await?;
        let body = Limited::new(request.into_body(), REQUEST_BYTES_MAX).collect().await.ok();
        let request = body.and_then(|body| parse_request(&body.to_bytes())).ok_or_else(|| {
            Status::invalid_argument("the request is malformed or too long: use quorate ctl usage")
        })?;
        let usage = services.usage();
        match self {
            Self::Prefixes => as_json("PrefixesResponse", &usage.list_prefixes(request).await?),
            Self::Clients => {
                let PrefixesRequest { rows_max, seconds, .. } = request;
                let clients = usage.list_clients(ClientsRequest { rows_max, seconds }).await;
                as_json("ClientsResponse", &clients)
            }
            Self::Limits => {
                let limits = usage.list_limits().await.limits;
                Ok(limits.into_iter().map(limit_json).collect::<Value>().to_string().into())
            }
        }
    }
}

fn parse_request(body: &[u8]) -> Option<PrefixesRequest> {
    let fields: Value = serde_json::from_slice(body).ok()?;
    let number = |name| fields.get(name).map_or(Some(0), |it| u32::try_from(it.as_u64()?).ok());
    let prefix = fields.get("prefix").map_or(Some(""), Value::as_str)?;
    Some(PrefixesRequest {
        prefix: BASE64_STANDARD.decode(prefix).ok()?.into(),
        only_children: true,
        rows_max: number("rows_max")?,
        seconds: number("seconds")?,
    })
}

/// Go's dialect writes numbers without quotes, and omits zeros.
fn as_json(name: &str, message: &impl prost::Message) -> Result<Bytes, Status> {
    let json = go_message(&format!("quorateusage.{name}"), &message.encode_to_vec());
    json.map(Bytes::from).ok_or_else(|| Status::internal("cannot write the response as JSON"))
}

/// Puts each bound beside its present figure. Fields that are not set are `null`.
fn limit_json(status: LimitStatus) -> Value {
    let limit = status.limit.unwrap_or_default();
    json!({
        "name": limit.name,
        "user": limit.user,
        "address": limit.address,
        "prefix": limit.prefix.map(|prefix| BASE64_STANDARD.encode(prefix)),
        "stored_bytes": { "max": limit.stored_bytes, "used": status.stored_bytes },
        "calls_per_second": { "max": limit.calls_per_second },
        "bytes_per_second": { "max": limit.bytes_per_second },
        "watches": { "max": limit.watches, "used": status.watches },
        "leases": { "max": limit.leases, "used": status.leases },
        "is_report_only": limit.is_report_only,
        "delays": status.delays,
        "refusals": status.refusals,
    })
}
