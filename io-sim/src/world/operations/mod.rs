//! The simulated operator, who changes members, users and limits, and repairs the cluster.

pub(super) mod actors;
pub(super) mod auth_admin;
pub(super) mod last_requests;
pub(super) mod limit_changes;
pub(super) mod membership;
pub(super) mod operator;
pub(super) mod remedies;
pub(super) mod status_questions;
pub(super) mod upkeep;
pub(super) mod wrong_requests;
