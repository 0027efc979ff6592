//! Prints health, status and hashes of endpoints.

use quorate_io_tokio::gateway::go_text;
use quorate_io_tokio::units::show_bytes;
use quorate_proto::etcdserverpb::{HashKvResponse, StatusResponse};

use super::{Answer, Fields, KeyStyle, Reply};
use crate::command_line::format::Table;

/// The health of an endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::ctl) struct Health {
    pub(in crate::ctl) endpoint: String,
    pub(in crate::ctl) took: String,
    /// Empty if the endpoint is healthy.
    pub(in crate::ctl) error: String,
}

/// The health of several endpoints.
pub(in crate::ctl) struct HealthList(pub(in crate::ctl) Vec<Health>);

impl Answer for HealthList {
    /// Prints unhealthy endpoints to standard error.
    fn simple(&self, _: KeyStyle, page: &mut Vec<u8>) {
        for Health { endpoint, took, error } in &self.0 {
            if error.is_empty() {
                let text = "is healthy: successfully committed proposal: took =";
                page.extend(format!("{endpoint} {text} {took}\n").into_bytes());
            } else {
                eprintln!("{endpoint} is unhealthy: failed to commit proposal: {error}");
            }
        }
    }

    fn fields(&self, _: KeyStyle) -> Option<Fields> {
        let mut fields = Fields::default();
        for health in &self.0 {
            fields.text("Endpoint", health.endpoint.as_bytes());
            fields.value("Health", health.error.is_empty());
            fields.value("Took", &health.took);
            fields.value("Error", &health.error);
            fields.gap();
        }
        Some(fields)
    }

    fn json(&self, _: KeyStyle) -> String {
        let one = |health: &Health| {
            let is_well = health.error.is_empty();
            let error = match is_well {
                true => String::new(),
                false => format!(",\"error\":{}", go_text(&health.error)),
            };
            let endpoint = go_text(&health.endpoint);
            let took = go_text(&health.took);
            format!("{{\"endpoint\":{endpoint},\"health\":{is_well},\"took\":{took}{error}}}")
        };
        listed(self.0.iter().map(one))
    }

    fn table(&self) -> Option<Table> {
        let row = |health: &Health| {
            let is_well = health.error.is_empty().to_string();
            vec![health.endpoint.clone(), is_well, health.took.clone(), health.error.clone()]
        };
        let header = vec!["endpoint", "health", "took", "error"];
        Some(Table { header, rows: self.0.iter().map(row).collect() })
    }
}

/// Formats a JSON list. An empty one is `null`, as Go encodes nil slices.
fn listed(items: impl Iterator<Item = String>) -> String {
    let items: Vec<String> = items.collect();
    if items.is_empty() { "null".to_owned() } else { format!("[{}]", items.join(",")) }
}

/// An answer about the one endpoint that gave it.
trait EndpointReply: Reply {
    /// Its name in JSON.
    const KEY: &'static str;
    const COLUMNS: &'static [&'static str];

    fn row(&self, endpoint: &str) -> Vec<String>;

    /// Adds the fields that follow the header.
    fn add_fields(&self, endpoint: &str, fields: &mut Fields);
}

/// Endpoints with their answers.
pub(in crate::ctl) struct Replies<R>(pub(in crate::ctl) Vec<(String, R)>);

impl<R: EndpointReply> Answer for Replies<R> {
    fn simple(&self, _: KeyStyle, page: &mut Vec<u8>) {
        page.extend(self.table().iter().flat_map(|table| table.lines().into_bytes()));
    }

    fn fields(&self, style: KeyStyle) -> Option<Fields> {
        let mut fields = Fields::default();
        for (endpoint, reply) in &self.0 {
            fields.header(reply.header(), style);
            reply.add_fields(endpoint, &mut fields);
            fields.gap();
        }
        Some(fields)
    }

    fn json(&self, _: KeyStyle) -> String {
        listed(self.0.iter().map(|(endpoint, reply)| {
            format!("{{\"Endpoint\":{},\"{}\":{}}}", go_text(endpoint), R::KEY, reply.go_json())
        }))
    }

    fn table(&self) -> Option<Table> {
        let rows = self.0.iter().map(|(endpoint, reply)| reply.row(endpoint)).collect();
        Some(Table { header: R::COLUMNS.to_vec(), rows })
    }
}

impl EndpointReply for StatusResponse {
    const KEY: &'static str = "Status";
    const COLUMNS: &'static [&'static str] = &[
        "endpoint",
        "ID",
        "version",
        "storage version",
        "db size",
        "in use",
        "percentage not in use",
        "quota",
        "is leader",
        "is learner",
        "raft term",
        "raft index",
        "raft applied index",
        "errors",
        "downgrade target version",
        "downgrade enabled",
    ];

    fn row(&self, endpoint: &str) -> Vec<String> {
        let id = self.header.map_or(0, |header| header.member_id);
        let size = |bytes: i64| show_bytes(bytes.cast_unsigned());
        let in_use = (self.db_size_in_use.saturating_mul(100)).checked_div(self.db_size);
        let downgrade = self.downgrade_info.clone().unwrap_or_default();
        vec![
            endpoint.to_owned(),
            format!("{id:x}"),
            self.version.clone(),
            self.storage_version.clone(),
            size(self.db_size),
            size(self.db_size_in_use),
            format!("{}%", 100 - in_use.unwrap_or(100)),
            size(self.db_size_quota),
            (self.leader == id).to_string(),
            self.is_learner.to_string(),
            self.raft_term.to_string(),
            self.raft_index.to_string(),
            self.raft_applied_index.to_string(),
            self.errors.join(", "),
            downgrade.target_version,
            downgrade.enabled.to_string(),
        ]
    }

    fn add_fields(&self, endpoint: &str, fields: &mut Fields) {
        let downgrade = self.downgrade_info.clone().unwrap_or_default();
        fields.text("Version", self.version.as_bytes());
        fields.text("StorageVersion", self.storage_version.as_bytes());
        fields.value("DBSize", self.db_size);
        fields.value("DBSizeInUse", self.db_size_in_use);
        fields.value("DBSizeQuota", self.db_size_quota);
        fields.value("Leader", self.leader);
        fields.value("IsLearner", self.is_learner);
        fields.value("RaftIndex", self.raft_index);
        fields.value("RaftAppliedIndex", self.raft_applied_index);
        fields.value("Errors", format_args!("[{}]", self.errors.join(" ")));
        fields.text("Endpoint", endpoint.as_bytes());
        fields.text("DowngradeTargetVersion", downgrade.target_version.as_bytes());
        fields.value("DowngradeEnabled", downgrade.enabled);
    }
}

impl EndpointReply for HashKvResponse {
    const KEY: &'static str = "HashKV";
    const COLUMNS: &'static [&'static str] = &["endpoint", "hash", "hash_revision"];

    fn row(&self, endpoint: &str) -> Vec<String> {
        vec![endpoint.to_owned(), self.hash.to_string(), self.hash_revision.to_string()]
    }

    fn add_fields(&self, endpoint: &str, fields: &mut Fields) {
        fields.text("Endpoint", endpoint.as_bytes());
        fields.value("Hash", self.hash);
        fields.value("HashRevision", self.hash_revision);
    }
}
