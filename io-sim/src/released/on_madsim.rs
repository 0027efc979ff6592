//! The options of a cluster on madsim.

use std::net::Ipv4Addr;

use quorate_core::Config;

use crate::on_madsim::{Cluster, ClusterSetup};

#[derive(Clone, Debug)]
#[deprecated(note = "use `ClusterSetup`")]
pub struct Options {
    pub members: usize,
    pub first_ip: Ipv4Addr,
    pub drift_ppm: u32,
    pub config: Config,
}

impl Default for Options {
    fn default() -> Self {
        let ClusterSetup { members, first_ip, drift_ppm, config } = ClusterSetup::default();
        Self { members, first_ip, drift_ppm, config: (&config).into() }
    }
}

impl Cluster {
    #[doc(hidden)]
    #[deprecated(note = "use `Cluster::start_with`")]
    #[must_use]
    pub fn start(options: &Options) -> Self {
        let Options { members, first_ip, drift_ppm, ref config } = *options;
        Self::start_with(&ClusterSetup { members, first_ip, drift_ppm, config: config.into() })
    }
}
