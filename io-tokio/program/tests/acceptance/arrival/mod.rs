//! Moving from etcd: the checks before and afterwards, clusters with a past, and `--join` on a
//! member that has data.

mod checks;
mod joining;
mod pasts;
mod site;
mod styles;
