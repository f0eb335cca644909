//! Calls of servers outside the cluster.
#![forbid(unsafe_code)]
