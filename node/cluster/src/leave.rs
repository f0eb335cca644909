//! Leaves the cluster for good.

use caxton_mesh::CallError;

use super::{
    files, maintenance::RENEW_TIMEOUT, member_service::LEAVE, roster::Departure, start::Cluster,
};

impl Cluster {
    /// Leaves the cluster: has the CA remove this node, deletes the membership, and sends this process the signal to
    /// stop.
    pub async fn leave(&self) -> Result<(), String> {
        if let Some(ca) = self.ca() {
            let own = self.mesh.name().to_string();
            let removed = ca.remove(&own, Departure::Left).await;
            removed.map_err(|error| error.to_string())?;
            // The others revoke this node's certificate, and elect the next leader.
            ca.push().await;
            return self.forget().await;
        }
        let mut last = "no node with the CA can be reached".to_owned();
        for ca in self.authorities() {
            let asked = self.mesh.call(&ca, LEAVE, (), RENEW_TIMEOUT).await;
            match asked {
                // The response may be lost with the connection, which the revocation ends.
                Ok(()) | Err(CallError::Connection(_)) => return self.forget().await,
                Err(error) => last = format!("`{ca}`: {error}"),
            }
        }
        Err(last)
    }

    /// Deletes the membership and stops the process.
    async fn forget(&self) -> Result<(), String> {
        self.mesh.leave().await;
        files::forget(&self.data).map_err(|error| error.to_string())?;
        tracing::info!("the node has left its cluster and stops");
        let own = rustix::process::getpid();
        rustix::process::kill_process(own, rustix::process::Signal::TERM)
            .map_err(|error| error.to_string())
    }
}
