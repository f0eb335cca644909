//! Sessions, flows and routes of remote agents, and the administration of groups.

use std::sync::Arc;

use caxton_capabilities::{Device, Policies as _, PolicyAction, ResourceId, Ruling};

use super::{agent, engine, permit, request, try_load};
use crate::cases::decode_request;

fn tenant() -> ResourceId {
    ResourceId::Tenant("acme".parse().unwrap())
}

#[test]
fn built_in_rules_permit_sessions_but_neither_flows_nor_routes() {
    let engine = try_load(&[]).unwrap();
    let decide = |action, id| engine.decide(&request("acme/laptop", action, id));
    let session = decide(PolicyAction::Connect, ResourceId::Node(None));
    assert_eq!(session, permit(&["builtin/session"]));
    assert_eq!(
        decide(PolicyAction::Connect, agent("acme/database")),
        Ruling::NoRule
    );
    assert_eq!(decide(PolicyAction::Route, tenant()), Ruling::NoRule);
}

#[test]
fn route_is_permitted_only_if_the_whole_network_is_in_range() {
    let engine = engine(
        r#"@id("office") permit (principal is Agent, action == Action::"route", resource)
           when { context has network && context.network.isInRange(ip("10.20.0.0/16")) };"#,
    );
    for (address, bits, expected) in [
        ("10.20.0.0", 16, permit(&["first/office"])),
        ("10.20.0.0", 14, Ruling::NoRule),
        ("10.20.7.0", 24, permit(&["first/office"])),
        ("10.21.7.0", 24, Ruling::NoRule),
        ("fd00::", 16, Ruling::NoRule),
    ] {
        let mut asked = request("acme/router", PolicyAction::Route, tenant());
        asked.context.network = Some((address.parse().unwrap(), bits));
        assert_eq!(engine.decide(&asked), expected, "{address}/{bits}");
    }
}

#[test]
fn cached_decision_is_not_used_for_another_device() {
    let engine = engine(
        r#"@id("posture") forbid (principal is Agent, action == Action::"connect", resource)
           unless { context has device && context.device.disk_encrypted && context.device.screen_lock &&
                    context.device.version like "6.*" && context.device.client == "0a1b" };"#,
    );
    let is_permitted = |change: fn(&mut Device)| {
        let mut device = Device {
            version: "6.12".into(),
            client: "0a1b".into(),
            disk_encrypted: true,
            screen_lock: true,
            ..Device::default()
        };
        change(&mut device);
        let mut asked = request("acme/laptop", PolicyAction::Connect, ResourceId::Node(None));
        asked.context.device = Some(device);
        engine.decide(&asked).is_permit()
    };
    assert!(is_permitted(|_| {}));
    assert!(!is_permitted(|device| device.disk_encrypted = false));
    assert!(!is_permitted(|device| device.screen_lock = false));
    assert!(!is_permitted(|device| device.version = "5.15".into()));
    assert!(!is_permitted(|device| device.client = "ffff".into()));
}

#[test]
fn policy_can_delegate_one_group() {
    let engine = engine(
        r#"@id("lead") permit (principal == Operator::"eve", action == Action::"group-admin", resource == Group::"staff");"#,
    );
    let decide = |who, group: &str| {
        let group = ResourceId::Group(group.parse().unwrap());
        engine.decide(&request(who, PolicyAction::GroupAdmin, group))
    };
    assert_eq!(decide("operator:eve", "staff"), permit(&["first/lead"]));
    assert_eq!(decide("operator:eve", "admins"), Ruling::NoRule);
    assert_eq!(
        decide("operator:admin", "admins"),
        permit(&["builtin/owner"])
    );
}

#[test]
fn request_file_describes_networks_devices_and_groups_of_agents() {
    let decode = |context: &str| {
        let text = format!(
            "principal: acme/router\naction: route\nresource: tenant:acme\nagents: {{acme/database: {{groups: [servers]}}}}\n\
             context: {{{context}}}"
        );
        decode_request(text.as_bytes())
    };
    let asked =
        decode("network: 10.20.0.0/16, device: {os: Linux, posture: compliant, screen_lock: true}");
    let asked = asked.unwrap();
    let device = Device {
        os: "Linux".into(),
        posture: "compliant".into(),
        screen_lock: true,
        ..Device::default()
    };
    assert_eq!(asked.request.context.device, Some(device));
    assert_eq!(
        asked.request.context.network,
        Some(([10, 20, 0, 0].into(), 16))
    );
    let server = &asked.directory.agents[&"acme/database".parse().unwrap()];
    assert_eq!(server.groups, [Arc::from("servers")].into());
    for wrong in ["10.20.0.0", "10.20.0.0/33", "office/16"] {
        let problem = decode(&format!("network: {wrong}")).unwrap_err();
        assert!(problem.message.contains("is not a network"), "{problem:?}");
    }
}
