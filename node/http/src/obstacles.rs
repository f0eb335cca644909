//! What this node knows about its cluster that explains why a request found no leader or got no answer.

use caxton_api::codes;
use caxton_cluster::{checks::facts::control_group, readiness::degrading_checks, start::Cluster};
use caxton_mesh::membership::State;

use crate::problem::Failure;

/// The members that are alive, but have no connection to this node.
pub(crate) fn cut_off(cluster: &Cluster) -> Vec<String> {
    let view = cluster.mesh.view().borrow().clone();
    let relayed = view.of(State::Alive).filter(|member| member.is_relayed);
    relayed.map(|member| member.name.to_string()).collect()
}

/// Adds the likely cause to an error that says that something was not reached.
pub(crate) fn explained(failure: Failure, cluster: Option<&Cluster>) -> Failure {
    let is_unreached =
        [codes::NOT_READY.code, codes::NO_ANSWER.code].contains(&failure.code().code);
    let Some(cluster) = cluster.filter(|_| is_unreached) else {
        return failure;
    };
    if control_group(cluster).is_some_and(|group| group.lacks_majority()) {
        return failure
            .finding("most control nodes are down, so no election can succeed".to_owned())
            .remedy(codes::LOST_MAJORITY_REMEDY)
            .command("caxton cluster members -o wide");
    }
    let view = cluster.mesh.view().borrow().clone();
    let frozen = view.of(State::Alive).filter(|member| {
        !member.is_own
            && degrading_checks(&member.facts)
                .iter()
                .any(|check| check == "freeze")
    });
    let frozen = frozen.map(|member| {
        format!(
            "`{}` is frozen locally: its programs do not run",
            member.name
        )
    });
    let cut = cut_off(cluster).into_iter();
    let cut = cut.map(|member| {
        format!("this node has no connection to `{member}`, which other members reach")
    });
    cut.chain(frozen).fold(failure, Failure::finding)
}
