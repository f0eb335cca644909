//! Finds the addresses of a name: in the file of hosts, or else from name servers.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    pin::pin,
    time::Duration,
};

use futures_util::future::{Either, select};
use hickory_resolver::{
    Hosts, TokioResolver,
    config::{NameServerConfig, ResolveHosts, ResolverConfig},
    lookup::Lookup,
    net::runtime::TokioRuntimeProvider,
    proto::{
        op::Query,
        rr::{Name, RecordType},
    },
};
use tokio::time::timeout;

/// How long the answer for one family is awaited after the other has addresses (RFC 8305, section 3).
const RESOLUTION_DELAY: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(crate) struct Resolver {
    hosts: Hosts,
    servers: TokioResolver,
}

fn addresses(lookup: &Lookup) -> Vec<IpAddr> {
    lookup
        .answers()
        .iter()
        .filter_map(|record| record.data.ip_addr())
        .collect()
}

impl Resolver {
    /// Without `name_servers` it has those of the system.
    pub(crate) fn new(name_servers: &[SocketAddr], requests_max: usize) -> io::Result<Self> {
        let server = |address: &SocketAddr| {
            let mut server = NameServerConfig::udp_and_tcp(address.ip());
            server
                .connections
                .iter_mut()
                .for_each(|one| one.port = address.port());
            server
        };
        let configured = || {
            let config =
                ResolverConfig::from_name_servers(name_servers.iter().map(server).collect());
            TokioResolver::builder_with_config(config, TokioRuntimeProvider::default())
        };
        // Without `resolv.conf` the file of hosts still applies.
        let system = name_servers.is_empty().then(TokioResolver::builder_tokio);
        let mut builder = system.and_then(Result::ok).unwrap_or_else(configured);
        let options = builder.options_mut();
        options.use_hosts_file = ResolveHosts::Never;
        options.cache_size = 256;
        options.max_active_requests = requests_max;
        Ok(Self {
            hosts: Hosts::from_system().unwrap_or_default(),
            servers: builder.build().map_err(io::Error::other)?,
        })
    }

    /// At least one address, or the reason.
    pub(crate) async fn resolve(&self, host: &str) -> Result<Vec<IpAddr>, String> {
        // Not as IDNA, which refuses underscores. A URL's host is ASCII already.
        let name = Name::from_ascii(host).map_err(|error| error.to_string())?;
        let families = [RecordType::A, RecordType::AAAA];
        let listed = families.map(|family| {
            self.hosts
                .lookup_static_host(&Query::query(name.clone(), family))
        });
        let listed: Vec<_> = listed.iter().flatten().flat_map(addresses).collect();
        if !listed.is_empty() {
            return Ok(listed);
        }
        let [four, six] = families.map(|family| self.ask(name.clone(), family));
        let (four, six) = (pin!(four), pin!(six));
        let (Either::Left((first, other)) | Either::Right((first, other))) =
            select(four, six).await;
        let found = match first {
            Ok(mut found) if !found.is_empty() => {
                found.extend(
                    timeout(RESOLUTION_DELAY, other)
                        .await
                        .into_iter()
                        .flatten()
                        .flatten(),
                );
                found.sort_by_key(IpAddr::is_ipv6);
                found
            }
            first => match other.await? {
                found if found.is_empty() => first?,
                found => found,
            },
        };
        if found.is_empty() {
            Err("the name has no address".to_owned())
        } else {
            Ok(found)
        }
    }

    async fn ask(&self, name: Name, family: RecordType) -> Result<Vec<IpAddr>, String> {
        match self.servers.lookup(name, family).await {
            Ok(lookup) => Ok(addresses(&lookup)),
            Err(error) if error.is_no_records_found() => Ok(Vec::new()),
            Err(error) => Err(error.to_string()),
        }
    }
}
