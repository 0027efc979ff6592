//! Everything that goes wrong on purpose: timed and aimed faults, losses of data, and the mistakes
//! of an operator.

pub(super) mod aim;
pub(super) mod beside_etcd;
pub(super) mod host_mistakes;
pub(super) mod impostors;
pub(super) mod leadership;
pub(super) mod losses;
pub(super) mod read_fault;
pub(super) mod start_mistakes;
pub(super) mod timed;
