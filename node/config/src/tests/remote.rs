//! The settings of the gateway for remote agents.

use super::Machine;
use crate::{Flags, Remote, RemoteListen, resolve::variable};

fn remote(key: &str, value: &str) -> Remote {
    let machine = Machine::new().set(&variable(key), value);
    machine.load(&Flags::default()).unwrap().config.remote
}

#[track_caller]
fn check_refused(key: &str, value: &str, expected: &str) {
    let machine = Machine::new().set(&variable(key), value);
    let text = machine.refused(&Flags::default());
    assert!(text.contains(expected), "{text}");
}

#[test]
fn gateway_listens_by_default_at_an_address_or_not_at_all() {
    let plain = Machine::new().load(&Flags::default()).unwrap();
    assert_eq!(plain.config.remote.listen, RemoteListen::Default);
    assert_eq!(remote("remote.listen", "off").listen, RemoteListen::Off);
    let at = RemoteListen::At("[::1]:4601".parse().unwrap());
    assert_eq!(remote("remote.listen", "[::1]:4601").listen, at);
    check_refused("remote.listen", "false", "write `off`");
    check_refused("remote.listen", "4600", "write `127.0.0.1:4600`");
}

#[test]
fn gateway_of_a_development_node_listens_only_on_loopback() {
    check_refused("remote.listen", "0.0.0.0:4600", "only on loopback");
    let production = super::of_file("node:\n  mode: production\nremote:\n  listen: 0.0.0.0:4600\n");
    let at = RemoteListen::At("0.0.0.0:4600".parse().unwrap());
    assert_eq!(production.unwrap().config.remote.listen, at);
}

#[test]
fn advertised_gateway_is_one_host_with_a_port() {
    for text in [
        "gateway.example.com:4600",
        "192.0.2.1:1",
        "[2001:db8::1]:4600",
    ] {
        let advertised = remote("remote.advertise", text).advertise;
        assert_eq!(advertised.as_deref(), Some(text));
    }
    for text in [
        "gateway.example.com",
        "gateway:0",
        ":4600",
        "0.0.0.0:4600",
        "[::]:4600",
        "192.0.2.256:4600",
        "2001:db8::1:4600",
        "https://gateway:4600",
        "one:4600,two:4600",
    ] {
        check_refused("remote.advertise", text, "is not a host with a port");
    }
}

#[test]
fn tunnel_network_is_ipv4_with_a_bounded_prefix_and_no_host_bits() {
    let key = "remote.tunnel_network";
    assert_eq!(
        remote(key, "10.0.0.0/8").tunnel_network,
        ([10, 0, 0, 0].into(), 8)
    );
    assert_eq!(
        remote(key, "10.1.2.0/24").tunnel_network,
        ([10, 1, 2, 0].into(), 24)
    );
    check_refused(key, "10.0.0.0/7", "must be 8 to 24");
    check_refused(key, "10.0.0.0/25", "must be 8 to 24");
    check_refused(key, "100.97.0.0/12", "write `100.96.0.0/12`");
    check_refused(key, "fd00::/16", "is not an IPv4 network");
    check_refused(key, "10.0.0.0", "is not an IPv4 network");
}
