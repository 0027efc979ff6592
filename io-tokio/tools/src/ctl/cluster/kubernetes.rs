//! The few calls to Kubernetes that a rollout needs, made with the service account of this pod.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{Method, Request, Response, StatusCode};
use quorate_io_tokio::address::Url;
use quorate_io_tokio::client::connector::{Connector, Secure};
use quorate_io_tokio::transport::DialTimeouts;
use serde_json::{Value, json};

const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// Kubernetes stores no larger object.
const RESPONSE_BYTES_MAX: usize = 4 << 20;
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The progress of a pod, according to its kubelet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Health {
    /// No member runs, or the pod is about to end.
    #[default]
    Down,
    /// The member runs, but has no leader or no vote.
    Running,
    /// The member is a voter that serves.
    Ready,
}

/// A pod of the StatefulSet. One that does not exist has only its name.
#[derive(Debug, Default)]
pub(super) struct Pod {
    pub(super) name: String,
    pub(super) uid: String,
    pub(super) health: Health,
    /// Whether it was made from an earlier template.
    pub(super) is_outdated: bool,
    pub(super) is_terminating: bool,
    /// The address at which the member answers `/readyz`.
    pub(super) probe_address: Option<SocketAddr>,
}

impl Pod {
    fn parse(name: String, object: &Value, newest_revision: &Value) -> Self {
        let metadata = &object["metadata"];
        let status = &object["status"];
        let is_terminating = !metadata["deletionTimestamp"].is_null();
        let health = if is_terminating {
            Health::Down
        } else if find(&status["conditions"], "type", "Ready")["status"] == "True" {
            Health::Ready
        } else if find(&status["containerStatuses"], "name", "quorate")["started"] == true {
            Health::Running
        } else {
            Health::Down
        };
        Self {
            name,
            uid: metadata["uid"].as_str().unwrap_or_default().to_owned(),
            health,
            is_outdated: metadata["labels"]["controller-revision-hash"] != *newest_revision,
            is_terminating,
            probe_address: parse_probe_address(object),
        }
    }
}

fn parse_probe_address(pod: &Value) -> Option<SocketAddr> {
    let address = pod["status"]["podIP"].as_str()?.parse().ok()?;
    let container = find(&pod["spec"]["containers"], "name", "quorate");
    let port = find(&container["ports"], "name", "metrics")["containerPort"].as_u64()?;
    Some(SocketAddr::new(address, port.try_into().ok()?))
}

/// The item of a list whose field has this value, or null.
fn find<'a>(list: &'a Value, field: &str, value: &str) -> &'a Value {
    list.as_array().into_iter().flatten().find(|item| item[field] == value).unwrap_or(&Value::Null)
}

/// A client of the API server, for the namespace of this pod.
pub(super) struct Kubernetes {
    connector: Connector,
    url: String,
    namespace: String,
}

impl Kubernetes {
    pub(super) fn of_this_pod() -> Result<Self, String> {
        let variable = |name| std::env::var(name).map_err(|_| format!("{name} is not set"));
        let host = variable("KUBERNETES_SERVICE_HOST")?;
        let port = variable("KUBERNETES_SERVICE_PORT")?;
        let url = match host.parse() {
            Ok(IpAddr::V6(_)) => format!("https://[{host}]:{port}"),
            _ => format!("https://{host}:{port}"),
        };
        let secure = Secure { cacert: format!("{ACCOUNT}/ca.crt"), ..Secure::default() };
        let connector = Connector::new(&secure, DialTimeouts::default())?;
        Ok(Self { connector, url, namespace: read_account("namespace")? })
    }

    /// The pods that the StatefulSet is to have, in their order.
    pub(super) async fn pods(&self, stateful_set: &str) -> Result<Vec<Pod>, String> {
        let path = format!("/apis/apps/v1/namespaces/{}/statefulsets", self.namespace);
        let set = self.call(Method::GET, &format!("{path}/{stateful_set}"), None).await?;
        let set = set.ok_or_else(|| format!("there is no StatefulSet {stateful_set}"))?;
        if set["status"]["observedGeneration"] != set["metadata"]["generation"] {
            return Err("the StatefulSet's controller has not seen the change yet".to_owned());
        }
        let mut pods = Vec::new();
        for ordinal in 0..set["spec"]["replicas"].as_u64().unwrap_or_default() {
            let name = format!("{stateful_set}-{ordinal}");
            pods.push(match self.call(Method::GET, &self.pod_path(&name), None).await? {
                Some(object) => Pod::parse(name, &object, &set["status"]["updateRevision"]),
                None => Pod { name, ..Pod::default() },
            });
        }
        Ok(pods)
    }

    /// Ends the pod, unless another one has taken its name.
    pub(super) async fn delete(&self, pod: &Pod) -> Result<(), String> {
        let path = self.pod_path(&pod.name);
        let options = json!({"preconditions": {"uid": pod.uid}});
        if pod.health != Health::Ready {
            // The disruption budget would protect the pods of a broken release for ever.
            return self.call(Method::DELETE, &path, Some(options)).await.map(drop);
        }
        // An eviction uses up the budget, so that a drain cannot take a second voter meanwhile.
        let eviction = json!({"metadata": {"name": pod.name}, "deleteOptions": options});
        self.call(Method::POST, &format!("{path}/eviction"), Some(eviction)).await.map(drop)
    }

    /// Asks the member itself, because the pod of a dead node counts as ready for most of a minute.
    pub(super) async fn check_ready(&self, pod: &Pod) -> Result<(), String> {
        let name = &pod.name;
        let address = pod.probe_address.ok_or_else(|| format!("{name} has no port `metrics`"))?;
        let request = Request::get("/readyz").body(Bytes::new());
        match self.send(&format!("http://{address}"), request).await {
            Ok(response) if response.status().is_success() => Ok(()),
            Ok(_) => Err(format!("{name} is not ready")),
            Err(error) => Err(format!("{name} does not answer at {error}")),
        }
    }

    fn pod_path(&self, name: &str) -> String {
        format!("/api/v1/namespaces/{}/pods/{name}", self.namespace)
    }

    /// Returns `None` if the object does not exist.
    async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<Value>,
    ) -> Result<Option<Value>, String> {
        // The kubelet renews the token, so each call reads it.
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(AUTHORIZATION, format!("Bearer {}", read_account("token")?))
            .header(CONTENT_TYPE, "application/json")
            .body(body.map_or_else(Bytes::new, |body| body.to_string().into()));
        let response = self.send(&self.url, request).await;
        let response =
            response.map_err(|error| format!("Kubernetes does not answer at {error}"))?;
        let status = response.status();
        match serde_json::from_slice::<Value>(response.body()) {
            _ if status == StatusCode::NOT_FOUND => Ok(None),
            Ok(object) if status.is_success() => Ok(Some(object)),
            Ok(refusal) => Err(format!("Kubernetes refuses: {}", refusal["message"])),
            Err(_) => Err(format!("Kubernetes answers {status} without JSON")),
        }
    }

    /// An error begins with the URL.
    async fn send(
        &self,
        url: &str,
        request: http::Result<Request<Bytes>>,
    ) -> Result<Response<Bytes>, String> {
        let exchange = async {
            let url = Url::parse(url).map_err(|error| error.to_string())?;
            let request = request.map_err(|error| error.to_string())?;
            self.connector.send(&url, request, RESPONSE_BYTES_MAX).await
        };
        match tokio::time::timeout(CALL_TIMEOUT, exchange).await {
            Ok(response) => response.map_err(|error| format!("{url}: {error}")),
            Err(_) => Err(format!("{url} within {CALL_TIMEOUT:?}")),
        }
    }
}

fn read_account(file: &str) -> Result<String, String> {
    let path = format!("{ACCOUNT}/{file}");
    let text = std::fs::read_to_string(&path);
    text.map(|text| text.trim().to_owned()).map_err(|error| format!("cannot read {path}: {error}"))
}
