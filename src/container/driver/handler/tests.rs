//! Requests from Docker 20.10 to 28, including fields that the driver does not use.

use std::path::Path;

use super::*;
use crate::config::parser::parse_for_all;

/// Returns a configuration in which this machine is 10.99.0.1 and fd99::1.
fn config() -> Config {
    let key = |byte| crate::tunnel::PrivateKey::from_random([byte; 32]).public_key();
    let text = format!(
        "[[peer]]\npublic_key = \"{}\"\nallowed_ips = [\"10.99.0.1\", \"fd99::1\"]\n\
         [[peer]]\npublic_key = \"{}\"\nallowed_ips = [\"10.99.0.2\", \"10.98.0.0/24\", \"fd99::2\"]",
        key(1),
        key(2)
    );
    parse_for_all(&text, Path::new("t.toml")).unwrap().for_block(Some(0))
}

const NETWORK: &str = "0123456789abcdef";
const IN_USE: &str = "this machine's overlay address 10.99.0.1 or fd99::1 is in use by another container, and only one \
                      can have it: stop that one first (docker ps --filter network=0123456789ab)";

/// Returns the container with this endpoint.
fn container(endpoint: &str) -> Endpoint {
    let (id, network, sandbox) = (endpoint.into(), NETWORK.into(), endpoint.into());
    Endpoint { id, network, sandbox, has_ipv6: false }
}

/// Docker, its driver, and the container that has the interface.
struct Docker {
    driver: Driver,
    config: Config,
    present: Option<Endpoint>,
}

impl Docker {
    fn new() -> Self {
        Self { driver: Driver::default(), config: config(), present: None }
    }

    fn ask(&mut self, name: &str, body: Value) -> Result<Value, String> {
        let request = Request::read(name, body.to_string().as_bytes())?.expect("a known question");
        Ok(match self.driver.respond(request, &self.config, self.present.as_ref())? {
            Step::Answer(answer) => answer,
            Step::Attach(container, answer) => {
                self.present = Some(container);
                answer
            }
            Step::Detach(answer) => {
                self.present = None;
                answer
            }
        })
    }

    fn create(&mut self, endpoint: &str, address: &str, ipv6: &str) -> Result<Value, String> {
        let interface = json!({ "Address": address, "AddressIPv6": ipv6, "MacAddress": "" });
        let options = json!({ "com.docker.network.portmap": [] });
        let body = json!({ "NetworkID": NETWORK, "EndpointID": endpoint, "Interface": interface, "Options": options });
        self.ask("NetworkDriver.CreateEndpoint", body)
    }

    fn join(&mut self, endpoint: &str) -> Result<Value, String> {
        let sandbox = format!("/var/run/docker/netns/{endpoint}");
        let body = json!({ "NetworkID": NETWORK, "EndpointID": endpoint, "SandboxKey": sandbox, "Options": null });
        self.ask("NetworkDriver.Join", body)
    }

    fn leave(&mut self, endpoint: &str) {
        for name in ["NetworkDriver.Leave", "NetworkDriver.DeleteEndpoint"] {
            let body = json!({ "NetworkID": NETWORK, "EndpointID": endpoint });
            assert_eq!(self.ask(name, body), Ok(json!({})));
        }
    }
}

#[test]
fn container_gets_the_interface_and_gives_it_back() {
    let mut docker = Docker::new();
    for _ in 0..3 {
        docker.create("a", "10.99.0.1/32", "").unwrap();
        let answer = json!({
            "InterfaceName": { "SrcName": "hush0", "DstPrefix": "hush" },
            "StaticRoutes": [
                { "Destination": "10.99.0.2/32", "RouteType": 1 },
                { "Destination": "10.98.0.0/24", "RouteType": 1 },
            ],
        });
        assert_eq!(docker.join("a"), Ok(answer));
        assert_eq!(docker.present, Some(container("a")));
        docker.leave("a");
        assert_eq!(docker.present, None);
    }
}

#[test]
fn ipv6_routes_are_for_containers_with_ipv6() {
    let mut docker = Docker::new();
    docker.create("a", "10.99.0.1/32", "fd99::1/128").unwrap();
    let answer = docker.join("a").unwrap();
    assert_eq!(answer["StaticRoutes"][2]["Destination"], "fd99::2/128");
    assert!(docker.present.is_some_and(|container| container.has_ipv6));
}

#[test]
fn second_container_is_refused_while_the_first_is_there() {
    let mut docker = Docker::new();
    docker.present = Some(container("a"));
    assert_eq!(docker.create("b", "10.99.0.1/32", ""), Err(IN_USE.into()));
    assert_eq!(docker.join("b"), Err(IN_USE.into()));
    docker.leave("b");
    assert_eq!(docker.present, Some(container("a")));
}

/// An upgrade finds only the namespace of the running container.
#[test]
fn container_of_an_earlier_version_keeps_the_interface_until_it_leaves() {
    let mut docker = Docker::new();
    let earlier = Endpoint { sandbox: "5a".into(), ..Endpoint::default() };
    docker.present = Some(earlier.clone());
    let refused = docker.create("b", "10.99.0.1/32", "").unwrap_err();
    assert!(refused.ends_with("stop that one first (docker ps)"), "{refused}");
    docker.ask("NetworkDriver.DeleteEndpoint", json!({ "EndpointID": "b" })).unwrap();
    assert_eq!(docker.present, Some(earlier));
    docker.leave("a");
    assert_eq!(docker.present, None);
}

/// Docker creates the endpoints of both containers before it joins either.
#[test]
fn one_of_two_containers_that_start_together_gets_the_interface() {
    for [first, second] in [["a", "b"], ["b", "a"]] {
        let mut docker = Docker::new();
        docker.create("a", "10.99.0.1/32", "").unwrap();
        docker.create("b", "10.99.0.1/32", "").unwrap();
        docker.join(first).unwrap();
        assert_eq!(docker.join(second), Err(IN_USE.into()));
        docker.leave(second);
        assert_eq!(docker.present, Some(container(first)));
    }
}

/// The new worker does not know of the IPv6 address, so it leaves the IPv6 routes to the parent.
#[test]
fn container_gets_the_interface_although_an_earlier_worker_created_its_endpoint() {
    let mut docker = Docker::new();
    docker.create("a", "10.99.0.1/32", "fd99::1/128").unwrap();
    docker.driver = Driver::default();
    assert_eq!(docker.join("a").unwrap()["StaticRoutes"].as_array().map(Vec::len), Some(2));
    assert_eq!(docker.present, Some(container("a")));
}

#[test]
fn request_without_its_body_is_refused() {
    let mut driver = Driver::default();
    let mut ask = |name: &str| {
        let request = Request::read(name, b"").unwrap().unwrap();
        driver.respond(request, &config(), None)
    };
    for name in [
        "IpamDriver.RequestPool",
        "IpamDriver.RequestAddress",
        "NetworkDriver.CreateNetwork",
        "NetworkDriver.CreateEndpoint",
        "NetworkDriver.Join",
        "NetworkDriver.Leave",
    ] {
        assert_eq!(ask(name), Err(LOST.into()), "{name}");
    }
    for name in ["Plugin.Activate", "NetworkDriver.GetCapabilities", "IpamDriver.ReleaseAddress"] {
        assert!(ask(name).is_ok(), "{name}");
    }
}

#[test]
fn namespace_outside_of_dockers_directory_is_refused() {
    for sandbox in ["/run/netns/other", "/run/docker/netnsx/a", "a"] {
        let mut docker = Docker::new();
        docker.create("a", "10.99.0.1/32", "").unwrap();
        let body = json!({ "EndpointID": "a", "SandboxKey": sandbox });
        assert!(docker.ask("NetworkDriver.Join", body).is_err(), "{sandbox}");
    }
}

#[test]
fn network_has_this_machines_address_and_no_other() {
    let mut docker = Docker::new();
    let mut pool = |subnet: &str, range: &str, ipv6: bool| {
        let body =
            json!({ "AddressSpace": "hushwire", "Pool": subnet, "SubPool": range, "V6": ipv6 });
        docker.ask("IpamDriver.RequestPool", body)
    };
    let answer = |id: &str, pool: &str, gateway: &str| {
        Ok(json!({ "PoolID": id, "Pool": pool, "Data": { "com.docker.network.gateway": gateway } }))
    };
    assert_eq!(pool("", "", false), answer("overlay-ipv4", "0.0.0.0/0", "10.99.0.1/32"));
    assert_eq!(pool("", "", true), answer("overlay-ipv6", "fd99::1/128", "fd99::1/128"));
    assert_eq!(
        pool("10.99.0.0/24", "", false),
        answer("overlay-ipv4", "10.99.0.0/24", "10.99.0.1/32")
    );
    let refused = "subnet 10.0.0.0/24 does not contain this machine's overlay address 10.99.0.1: omit \
                   --subnet";
    assert_eq!(pool("10.0.0.0/24", "", false), Err(refused.into()));
    let refused = "only one address is available: omit --ip-range";
    assert_eq!(pool("", "10.99.0.0/30", false), Err(refused.into()));

    let mut address = |pool: &str, wanted: &str| {
        docker.ask("IpamDriver.RequestAddress", json!({ "PoolID": pool, "Address": wanted }))
    };
    assert_eq!(address("overlay-ipv4", ""), Ok(json!({ "Address": "10.99.0.1/32" })));
    assert_eq!(address("overlay-ipv4", "10.99.0.1"), Ok(json!({ "Address": "10.99.0.1/32" })));
    assert_eq!(address("overlay-ipv6", ""), Ok(json!({ "Address": "fd99::1/128" })));
    let refused = "10.99.0.7 is not this machine's overlay address, which is 10.99.0.1 or fd99::1: \
                   omit --ip, --gateway and --aux-address";
    assert_eq!(address("overlay-ipv4", "10.99.0.7"), Err(refused.into()));
    assert_eq!(address("overlay-ipv4", "::x"), Err("\"::x\" is not an IP address".into()));

    docker.config.interface.address.remove(0);
    let refused = docker.ask("IpamDriver.RequestPool", json!({ "V6": false })).unwrap_err();
    assert!(refused.starts_with("this machine has no IPv4 overlay address: "), "{refused}");
}

#[test]
fn unsupported_settings_are_refused_with_a_fix() {
    let mut docker = Docker::new();
    assert_eq!(
        docker.create("a", "10.99.0.9/24", ""),
        Err("10.99.0.9 is not this machine's overlay address, which is 10.99.0.1 or fd99::1: create the network \
             with `docker network create -d hushwire --ipam-driver hushwire NAME`"
            .into())
    );
    let none = docker.create("a", "", "").unwrap_err();
    assert!(none.starts_with("no address was chosen: create the network with"), "{none}");
    let interface = json!({ "Address": "10.99.0.1/32", "MacAddress": "02:00:00:00:00:01" });
    let refused = docker.ask("NetworkDriver.CreateEndpoint", json!({ "Interface": interface }));
    assert!(refused.unwrap_err().ends_with("omit --mac-address"));
    let mut network = |options: Value| {
        let options = json!({ "com.docker.network.enable_ipv6": false, "com.docker.network.generic": options });
        docker
            .ask("NetworkDriver.CreateNetwork", json!({ "NetworkID": NETWORK, "Options": options }))
    };
    assert_eq!(network(json!({})), Ok(json!({})));
    let refused = network(json!({ "mtu": "9000" })).unwrap_err();
    assert!(refused.starts_with("option mtu: a hushwire network takes no options"), "{refused}");
}

#[test]
fn docker_numbers_the_interface() {
    for (name, expected) in [
        ("hush0", "hush"),
        ("am", "am"),
        ("gossip-12", "gossip-"),
        ("0", "hush"),
        ("fifteen-letters", "fifteen-letter"),
    ] {
        assert_eq!(prefix(name), expected, "{name}");
    }
}
