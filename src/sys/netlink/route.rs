//! Interfaces, addresses, routes and routing rules, in the types of netlink-packet-route.
//!
//! That crate refuses a whole message for one odd attribute, such as a name in Latin-1. What other
//! programs configure must never be missed, so responses are parsed one attribute at a time.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use netlink_packet_core::{Emitable, NlaBuffer, Parseable, ParseableParametrized, parse_u32};
use netlink_packet_route::address::{AddressAttribute, AddressHeader, AddressMessage};
use netlink_packet_route::link::{
    InfoKind, InfoTun, LinkAttribute, LinkExtMask, LinkHeader, LinkMessage,
};
use netlink_packet_route::route::{
    RouteAddress, RouteAttribute, RouteFlags, RouteHeader, RouteLwEncapType, RouteMessage,
};
use netlink_packet_route::rule::{RuleAttribute, RuleHeader, RuleMessage};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage as Request};

use super::{Netlink, message, parse_text, raw_attributes, value};

/// The lengths of the headers that precede the attributes.
const LINK_HEADER_LEN: usize = 16;
const ADDRESS_HEADER_LEN: usize = 8;
const ROUTE_HEADER_LEN: usize = 12;
const RULE_HEADER_LEN: usize = 12;

/// Returns the value of the first attribute of one kind.
macro_rules! find_attribute {
    ($attributes:expr, $kind:path) => {
        $attributes.iter().find_map(|attribute| match attribute {
            $kind(value) => Some(value),
            _ => None,
        })
    };
}
pub(crate) use find_attribute;

impl Netlink {
    /// Returns all interfaces.
    pub(crate) fn links(&self) -> io::Result<impl Iterator<Item = Link>> {
        Ok(self.dump(link_request(0, None))?.into_iter().filter_map(Link::parse))
    }

    /// Returns the interface with this index.
    pub(crate) fn link(&self, index: u32) -> io::Result<Link> {
        self.get(link_request(index, None), Link::parse)
    }

    /// Returns the interface with this name.
    pub(crate) fn link_named(&self, name: &str) -> io::Result<Link> {
        self.get(link_request(0, Some(name)), Link::parse)
    }

    /// Returns the IP addresses of an interface, each with the interface's index. Index 0 selects
    /// all interfaces.
    pub(crate) fn addresses(&self, index: u32) -> io::Result<Vec<(u32, Address)>> {
        let mut filter = AddressMessage::default();
        filter.header.index = index;
        let responses = self.dump(Request::GetAddress(filter))?;
        Ok(responses.iter().filter_map(|body| Address::parse(body)).collect())
    }

    /// Returns the IPv4 and IPv6 routes that match a filter.
    pub(crate) fn routes(&self, filter: RouteMessage) -> io::Result<impl Iterator<Item = Route>> {
        let responses = self.dump(Request::GetRoute(filter))?;
        Ok(responses.into_iter().filter_map(|body| Route::parse(&body)))
    }

    /// Returns the route that the kernel chooses for a packet, which [`packet_to`] describes.
    pub(crate) fn lookup(&self, packet: RouteMessage) -> io::Result<Route> {
        self.get(Request::GetRoute(packet), |body| Route::parse(&body))
    }

    /// Returns the routing rules of an address family, in evaluation order.
    pub(crate) fn rules(&self, family: AddressFamily) -> io::Result<Vec<RuleMessage>> {
        let mut filter = RuleMessage::default();
        filter.header.family = family;
        let responses = self.dump(Request::GetRule(filter))?;
        Ok(responses.iter().filter_map(|body| parse_rule(body)).collect())
    }

    /// Sends a request that has no response.
    pub(crate) fn change(&self, request: Request, flags: i32) -> io::Result<()> {
        self.request(&encode(&request, flags)?).map(drop)
    }

    fn dump(&self, request: Request) -> io::Result<Vec<Vec<u8>>> {
        self.request(&encode(&request, libc::NLM_F_DUMP)?)
    }

    fn get<T>(&self, request: Request, parse: fn(Vec<u8>) -> Option<T>) -> io::Result<T> {
        let response = self.request(&encode(&request, 0)?)?.pop();
        Ok(response.and_then(parse).ok_or(io::ErrorKind::InvalidData)?)
    }
}

/// An interface as the kernel describes it.
pub(crate) struct Link {
    pub(crate) header: LinkHeader,
    pub(crate) name: String,
    pub(crate) group: u32,
    /// `None` for a network card or loopback.
    pub(crate) kind: Option<InfoKind>,
    /// The kernel's message. A host may have thousands of interfaces, each with dozens of
    /// attributes, so the others are parsed on demand.
    body: Vec<u8>,
}

impl Link {
    pub(super) fn parse(body: Vec<u8>) -> Option<Self> {
        let header = LinkHeader::parse(&body).ok()?;
        let attributes = body.get(LINK_HEADER_LEN..)?;
        let name = parse_text(value(attributes, libc::IFLA_IFNAME)?);
        let group = parse_u32(value(attributes, libc::IFLA_GROUP)?).ok()?;
        let kind = link_info(attributes, libc::IFLA_INFO_KIND);
        let kind = kind.and_then(|raw| InfoKind::parse(&raw).ok());
        Some(Self { header, name, group, kind, body })
    }

    /// Returns all attributes that can be parsed.
    pub(crate) fn attributes(&self) -> Vec<LinkAttribute> {
        let parse = |raw| LinkAttribute::parse_with_param(&raw, self.header.interface_family);
        attributes_after(LINK_HEADER_LEN, &self.body).flat_map(parse).collect()
    }

    /// Returns the settings of a TUN or TAP device; `None` for another kind of interface.
    pub(crate) fn tun_settings(&self) -> Option<Vec<InfoTun>> {
        let attributes =
            self.body.get(LINK_HEADER_LEN..).filter(|_| self.kind == Some(InfoKind::Tun))?;
        let data =
            link_info(attributes, libc::IFLA_INFO_DATA).map(|raw| raw.value()).unwrap_or_default();
        Some(raw_attributes(data).flat_map(|raw| InfoTun::parse(&raw)).collect())
    }
}

/// An address of an interface, with every field that the kernel compares on deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Address {
    pub(crate) net: IpNet,
    /// The remote address of a point-to-point link. On any other link, this equals the local
    /// address.
    pub(crate) other_end: IpAddr,
}

impl Address {
    /// Returns the index of the interface, and its address.
    fn parse(body: &[u8]) -> Option<(u32, Self)> {
        let header = AddressHeader::parse(body).ok()?;
        let (mut local, mut other_end) = (None, None);
        let is_address =
            |raw: &NlaBuffer| matches!(raw.kind_bare(), libc::IFA_LOCAL | libc::IFA_ADDRESS);
        for raw in attributes_after(ADDRESS_HEADER_LEN, body).filter(is_address) {
            match AddressAttribute::parse_with_param(&raw, header.family) {
                Ok(AddressAttribute::Local(ip)) => local = Some(ip),
                Ok(AddressAttribute::Address(ip)) => other_end = Some(ip),
                _ => {}
            }
        }
        // The kernel may omit one of the two if they are equal.
        let local = local.or(other_end)?;
        let net = IpNet::new(local, header.prefix_len).ok()?;
        Some((header.index, Self { net, other_end: other_end.unwrap_or(local) }))
    }
}

impl From<&IpNet> for Address {
    fn from(net: &IpNet) -> Self {
        Self { net: *net, other_end: net.addr() }
    }
}

/// An IPv4 or IPv6 route as the kernel describes it.
pub(crate) struct Route {
    pub(crate) header: RouteHeader,
    pub(crate) destination: IpNet,
    /// The index of the egress interface; `None` for a multipath route.
    pub(crate) interface: Option<u32>,
    pub(crate) metric: u32,
    /// The ID of the route's nexthop object (`ip nexthop`), if it has one.
    pub(crate) nexthop: Option<u32>,
}

impl Route {
    fn parse(body: &[u8]) -> Option<Self> {
        let header = RouteHeader::parse(body).ok()?;
        // A default route has no attribute for its destination.
        let mut address: IpAddr = match header.address_family {
            AddressFamily::Inet => Ipv4Addr::UNSPECIFIED.into(),
            AddressFamily::Inet6 => Ipv6Addr::UNSPECIFIED.into(),
            _ => return None,
        };
        let (mut interface, mut metric, mut nexthop) = (None, 0, None);
        let context = (header.address_family, RouteLwEncapType::None);
        for raw in attributes_after(ROUTE_HEADER_LEN, body) {
            match RouteAttribute::parse_with_param(&raw, context) {
                Ok(RouteAttribute::Destination(RouteAddress::Inet(ip))) => address = ip.into(),
                Ok(RouteAttribute::Destination(RouteAddress::Inet6(ip))) => address = ip.into(),
                Ok(RouteAttribute::Oif(index)) => interface = Some(index),
                Ok(RouteAttribute::Priority(priority)) => metric = priority,
                Ok(RouteAttribute::NhId(id)) => nexthop = Some(id),
                _ => {}
            }
        }
        let destination = IpNet::new(address, header.destination_prefix_length).ok()?;
        Some(Self { header, destination, interface, metric, nexthop })
    }
}

/// Returns a message about the interface with this index.
pub(crate) fn link_message(
    index: u32,
    attributes: impl IntoIterator<Item = LinkAttribute>,
) -> LinkMessage {
    let mut message = LinkMessage::default();
    message.header.index = index;
    message.attributes.extend(attributes);
    message
}

/// Returns a message about the route to a prefix.
pub(crate) fn route_message(to: IpNet) -> RouteMessage {
    let mut message = RouteMessage::default();
    message.header.address_family = family(to.addr());
    message.header.destination_prefix_length = to.prefix_len();
    message.attributes.push(RouteAttribute::Destination(to.network().into()));
    message
}

/// Describes a packet to an address, for [`Netlink::lookup`].
pub(crate) fn packet_to(address: IpAddr, flags: RouteFlags) -> RouteMessage {
    let mut message = route_message(address.into());
    message.header.flags = flags;
    message
}

/// Returns the family of an address.
pub(crate) fn family(address: IpAddr) -> AddressFamily {
    if address.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 }
}

/// Returns a request for interfaces without their statistics.
pub(super) fn link_request(index: u32, name: Option<&str>) -> Request {
    let name = name.map(|name| LinkAttribute::IfName(name.to_owned()));
    let mask = LinkAttribute::ExtMask(LinkExtMask::SkipStats);
    Request::GetLink(link_message(index, name.into_iter().chain([mask])))
}

pub(super) fn encode(request: &Request, flags: i32) -> io::Result<Vec<u8>> {
    let mut body = Vec::new();
    request.emit(&mut body).map_err(io::Error::other)?;
    Ok(message(request.message_type(), flags, &[&body]))
}

fn parse_rule(body: &[u8]) -> Option<RuleMessage> {
    let mut rule = RuleMessage::default();
    rule.header = RuleHeader::parse(body).ok()?;
    let attributes = attributes_after(RULE_HEADER_LEN, body);
    rule.attributes.extend(attributes.flat_map(|raw| RuleAttribute::parse(&raw)));
    Some(rule)
}

fn attributes_after(header_len: usize, body: &[u8]) -> impl Iterator<Item = NlaBuffer<'_>> {
    raw_attributes(body.get(header_len..).unwrap_or_default())
}

/// Returns one of the attributes inside a link's `IFLA_LINKINFO`.
fn link_info(attributes: &[u8], number: u16) -> Option<NlaBuffer<'_>> {
    raw_attributes(value(attributes, libc::IFLA_LINKINFO)?).find(|raw| raw.kind_bare() == number)
}
