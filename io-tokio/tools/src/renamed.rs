//! Old names of public items, kept for one version. Only here may they still be used.

/// Old names in `crate`.
pub mod in_root {
    /// Renamed to `tcp_gateway`.
    #[deprecated(note = "renamed to `tcp_gateway`")]
    pub mod relay {
        pub use crate::tcp_gateway::*;
    }
}

pub use quorate_tools_base::renamed::in_bench;
