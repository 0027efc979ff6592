//! Makes up objects in the shape that an API server stores: protobuf, with JSON that says who set
//! which field. Pods of one deployment share their specification.
//!
//! Sizes and compression follow those of Kubernetes 1.34; `docs/internals/benchmarks.md` compares
//! them. The objects cannot be decoded as Kubernetes' types.

use std::fmt::Write as _;

use prost::encoding::{WireType, encode_key, encode_varint};

use crate::bench::spread;

const DEPLOYMENTS: u64 = 2_000;
/// Fields that each container has, and conditions that each pod has.
const CONTAINER_FIELDS: &str = "args command workingDir livenessProbe failureThreshold httpGet \
    path port scheme periodSeconds successThreshold timeoutSeconds ports containerPort protocol \
    readinessProbe failureThreshold httpGet path port scheme periodSeconds successThreshold \
    timeoutSeconds resources limits cpu memory requests cpu memory terminationMessagePath \
    terminationMessagePolicy";
const CONDITIONS: &str = "PodReadyToStartContainers Initialized Ready ContainersReady PodScheduled";
/// The API server adds these defaults to each pod.
const POD_DEFAULTS: &str = "kube-root-ca.crt ca.crt metadata.namespace Always ClusterFirst default \
    default-scheduler node.kubernetes.io/not-ready Exists NoExecute node.kubernetes.io/unreachable \
    Exists NoExecute PreemptLowerPriority Running Burstable";
const CONTAINER_DEFAULTS: &str = "TCP cpu 100m memory 256Mi /live HTTP /ready HTTP IfNotPresent \
    /var/run/secrets/kubernetes.io/serviceaccount /dev/termination-log File";
const WORDS: [&str; 24] = [
    "billing", "broker", "cache", "cart", "catalog", "cluster", "export", "gateway", "index",
    "limit", "mail", "metrics", "order", "payment", "pool", "queue", "region", "retry", "search",
    "session", "shard", "timeout", "token", "trace",
];

/// A sequence of random choices.
struct RandomSequence(u64);

impl RandomSequence {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = spread(self.0.wrapping_add(1));
        self.0 % bound
    }

    fn word(&mut self) -> &'static str {
        WORDS[self.below(WORDS.len() as u64) as usize]
    }

    fn hex(&mut self, digits: usize) -> String {
        let mut text = String::new();
        while text.len() < digits {
            // Writing to a string cannot fail, here and below.
            let _ = write!(text, "{:016x}", self.below(u64::MAX));
        }
        text.truncate(digits);
        text
    }

    fn uid(&mut self) -> String {
        [8, 4, 4, 4, 12].map(|digits| self.hex(digits)).join("-")
    }

    fn setting(&mut self) -> String {
        match self.below(4) {
            0 => "true".to_owned(),
            1 => self.below(1_000).to_string(),
            _ => format!("http://{}.{}.svc:{}", self.word(), self.word(), self.below(10_000)),
        }
    }
}

/// An object, and the names of its fields.
struct Object {
    bytes: Vec<u8>,
    managed: String,
}

impl Object {
    fn new(kind: &str, name: &str, own: &mut RandomSequence) -> Self {
        let mut object = Self { bytes: b"k8s\0".to_vec(), managed: String::new() };
        object.add(["v1", kind, name, "default", &own.uid()]);
        object
    }

    fn add<'a>(&mut self, texts: impl IntoIterator<Item = &'a str>) {
        for (tag, text) in (1..).zip(texts) {
            encode_key(tag, WireType::LengthDelimited, &mut self.bytes);
            encode_varint(text.len() as u64, &mut self.bytes);
            self.bytes.extend_from_slice(text.as_bytes());
        }
    }

    fn manage(&mut self, fields: &str) {
        fields.split(' ').for_each(|field| self.managed.extend(["\"f:", field, "\":{},"]));
    }

    /// Notes the fields of an item in a list.
    fn manage_item(&mut self, by: &str, name: &str, fields: &str) {
        let _ = write!(self.managed, r#""k:{{\"{by}\":\"{name}\"}}":{{".":{{}},"#);
        self.manage(fields);
        self.managed.push_str("},");
    }

    fn finish(mut self, manager: &str) -> Vec<u8> {
        let managed = std::mem::take(&mut self.managed);
        self.add([manager, "Update", "FieldsV1", &managed]);
        self.bytes
    }
}

/// The object by which a node says that it lives.
pub(super) fn lease(node: u64) -> Vec<u8> {
    let own = &mut RandomSequence(!node);
    let name = format!("node-{node:07}");
    let mut lease = Object::new("Lease", &name, own);
    let owner = own.uid();
    let group = "coordination.k8s.io/v1";
    lease.add([group, "kube-node-lease", "Node", &name, &owner, &name, group]);
    lease.manage("metadata ownerReferences spec");
    lease.manage_item("uid", &owner, "holderIdentity leaseDurationSeconds renewTime");
    lease.finish("kubelet")
}

pub(super) fn event(number: u64) -> Vec<u8> {
    let own = &mut RandomSequence(number.rotate_left(32));
    let set = format!("{}-{}-{}", own.word(), own.word(), own.hex(10));
    let mut event = Object::new("Event", &format!("{set}.{}", own.hex(16)), own);
    let message = format!("Created pod: {set}-{}", own.hex(5));
    event.add(["ReplicaSet", "default", &set, &own.uid(), "apps/v1", "SuccessfulCreate", &message]);
    event.add(["replicaset-controller", "Normal"]);
    event.manage("count firstTimestamp involvedObject lastTimestamp message reason source type");
    event.finish("kube-controller-manager")
}

/// A pod of 5 to 20 kB.
pub(super) fn pod(number: u64) -> Vec<u8> {
    let own = &mut RandomSequence(number << 20);
    let shared = &mut RandomSequence(spread(number) % DEPLOYMENTS);
    let app = format!("{}-{}-{}", shared.word(), shared.word(), shared.below(100));
    let set = format!("{app}-{}", shared.hex(10));
    let owner = shared.uid();
    let mut pod = Object::new("Pod", &format!("{set}-{}", own.hex(5)), own);
    let address = format!("10.{}.{}.{}", own.below(256), own.below(256), own.below(256));
    let volume = format!("kube-api-access-{}", own.hex(5));
    pod.add([&set, "app", &app, "checksum/config", &shared.hex(64), "ReplicaSet", &set, &owner]);
    pod.add([&volume, &address, &address].map(String::as_str));
    pod.add(POD_DEFAULTS.split(' '));
    pod.manage("metadata annotations generateName labels app pod-template-hash ownerReferences");
    pod.manage_item("uid", &owner, "dnsPolicy enableServiceLinks restartPolicy schedulerName");
    pod.manage_item("ip", &address, "status containerStatuses hostIP phase podIP podIPs startTime");
    for condition in CONDITIONS.split(' ') {
        pod.add([condition, "True"]);
        pod.manage_item("type", condition, "lastProbeTime lastTransitionTime status type");
    }
    let bytes = 5_000 + shared.below(7_500) + shared.below(2) * shared.below(7_500);
    let containers = bytes.div_ceil(7_000);
    for container in 0..containers {
        add_container(&mut pod, &volume, own, shared);
        let share = (bytes * (container + 1) / containers) as usize;
        while pod.bytes.len() + pod.managed.len() < share.min(19_800) {
            let name = format!("{}_{}_{}", shared.word(), shared.word(), shared.below(40));
            let name = name.to_uppercase();
            pod.add([&name, &shared.setting()].map(String::as_str));
            pod.manage_item("name", &name, "name value");
        }
    }
    pod.finish("kube-controller-manager")
}

fn add_container(
    pod: &mut Object,
    volume: &str,
    own: &mut RandomSequence,
    shared: &mut RandomSequence,
) {
    let name = shared.word();
    let source = format!("registry.example/{}/{name}@sha256:{}", shared.word(), shared.hex(64));
    let running = format!("containerd://{}", own.hex(64));
    pod.add([name, &source, volume, name, &source, &source, &running]);
    for _ in 0..4 {
        pod.add([&*format!("--{}-{}={}", shared.word(), shared.word(), shared.below(10_000))]);
    }
    pod.add(CONTAINER_DEFAULTS.split(' '));
    pod.manage_item("name", name, CONTAINER_FIELDS);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_have_the_sizes_of_real_ones() {
        let sizes = |make: fn(u64) -> Vec<u8>| (0..1_000).map(move |number| make(number).len());
        assert!(sizes(pod).all(|bytes| (5_000..=20_000).contains(&bytes)));
        assert!((10_000..12_000).contains(&(sizes(pod).sum::<usize>() / 1_000)));
        assert!(sizes(lease).chain(sizes(event)).all(|bytes| (400..700).contains(&bytes)));
    }
}
