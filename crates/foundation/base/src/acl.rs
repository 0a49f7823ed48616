//! The names and codes of ACL resource types, pattern types, operations and permission types, and host matching
//! (Kafka's `ResourceType`, `PatternType`, `AclOperation`, `AclPermissionType` and `CidrUtils`).

use std::net::IpAddr;

macro_rules! codes {
    ($(#[$doc:meta])* $type:ident { $($variant:ident = $code:literal $name:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(i8)]
        pub enum $type { $($variant = $code,)* }

        impl $type {
            /// All variants, in ascending order of their codes.
            pub const ALL: &[$type] = &[$($type::$variant,)*];

            /// The variant with this code, or `None` if Kafka 4.4.0 has none.
            pub fn from_code(code: i8) -> Option<$type> {
                $type::ALL.iter().copied().find(|known| known.code() == code)
            }

            pub fn code(self) -> i8 {
                self as i8
            }

            /// Kafka's name, for example `TRANSACTIONAL_ID`.
            pub fn name(self) -> &'static str {
                match self { $($type::$variant => $name,)* }
            }

            /// Parses a user-supplied name, ignoring case and underscores.
            pub fn from_name(name: &str) -> Option<$type> {
                let plain = |text: &str| text.replace('_', "").to_uppercase();
                let normalized = plain(name);
                $type::ALL.iter().copied().find(|known| plain(known.name()) == normalized)
            }
        }

        impl std::fmt::Display for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(self.name())
            }
        }
    };
}

codes! {
    /// The resource type of an ACL. `Any` is valid only in filters.
    ResourceType {
        Any = 1 "ANY",
        Topic = 2 "TOPIC",
        Group = 3 "GROUP",
        Cluster = 4 "CLUSTER",
        TransactionalId = 5 "TRANSACTIONAL_ID",
        DelegationToken = 6 "DELEGATION_TOKEN",
        User = 7 "USER",
    }
}

codes! {
    /// How an ACL matches resource names. `Any` and `Match` are valid only in filters.
    PatternType {
        Any = 1 "ANY",
        Match = 2 "MATCH",
        Literal = 3 "LITERAL",
        Prefixed = 4 "PREFIXED",
    }
}

codes! {
    /// The operation that an ACL allows or denies. `Any` is valid only in filters.
    AclOperation {
        Any = 1 "ANY",
        All = 2 "ALL",
        Read = 3 "READ",
        Write = 4 "WRITE",
        Create = 5 "CREATE",
        Delete = 6 "DELETE",
        Alter = 7 "ALTER",
        Describe = 8 "DESCRIBE",
        ClusterAction = 9 "CLUSTER_ACTION",
        DescribeConfigs = 10 "DESCRIBE_CONFIGS",
        AlterConfigs = 11 "ALTER_CONFIGS",
        IdempotentWrite = 12 "IDEMPOTENT_WRITE",
        CreateTokens = 13 "CREATE_TOKENS",
        DescribeTokens = 14 "DESCRIBE_TOKENS",
        TwoPhaseCommit = 15 "TWO_PHASE_COMMIT",
    }
}

codes! {
    /// `Any` is valid only in filters.
    Permission {
        Any = 1 "ANY",
        Deny = 2 "DENY",
        Allow = 3 "ALLOW",
    }
}

/// The name of the cluster resource in ACLs.
pub const CLUSTER_NAME: &str = "kafka-cluster";

/// The wildcard that matches every name or host in an ACL.
pub const WILDCARD: &str = "*";

/// The hosts that an ACL applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AclHost {
    Any,
    Address(IpAddr),
    Range(AddressRange),
    /// The text is not an address. It matches no client, as in Kafka.
    Invalid,
}

impl AclHost {
    pub fn parse(text: &str) -> AclHost {
        if text == WILDCARD {
            return AclHost::Any;
        }
        if text.contains('/') {
            return AddressRange::parse(text).map_or(AclHost::Invalid, AclHost::Range);
        }
        text.parse().map_or(AclHost::Invalid, AclHost::Address)
    }

    /// Whether this matches a client's address.
    pub fn matches(self, address: IpAddr) -> bool {
        match self {
            AclHost::Any => true,
            AclHost::Address(host) => host == address,
            AclHost::Range(range) => range.contains(address),
            AclHost::Invalid => false,
        }
    }
}

/// A CIDR range, such as `10.0.0.0/8`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AddressRange {
    first: IpAddr,
    bits: u32,
}

impl AddressRange {
    /// The error describes the problem.
    pub fn parse(text: &str) -> Result<AddressRange, String> {
        let parse_error = || format!("Could not parse [{text}]");
        let (address, bits) = text.split_once('/').ok_or_else(parse_error)?;
        let address = parse_address(address).ok_or_else(parse_error)?;
        let bits_max = if address.is_ipv4() { 32 } else { 128 };
        let digits = (1..=3).contains(&bits.len()) && bits.bytes().all(|b| b.is_ascii_digit());
        let bits = bits
            .parse()
            .ok()
            .filter(|_| digits)
            .ok_or_else(parse_error)?;
        if bits <= bits_max {
            Ok(AddressRange {
                first: address,
                bits,
            })
        } else {
            Err(format!("Value [{bits}] not in range [0,{bits_max}]"))
        }
    }

    pub fn contains(self, address: IpAddr) -> bool {
        let same = |a: u128, b: u128, width: u32| {
            let rest = width - self.bits;
            rest == 128 || a >> rest == b >> rest
        };
        match (self.first, address) {
            (IpAddr::V4(a), IpAddr::V4(b)) => same(a.to_bits().into(), b.to_bits().into(), 32),
            (IpAddr::V6(a), IpAddr::V6(b)) => same(a.to_bits(), b.to_bits(), 128),
            _ => false,
        }
    }
}

/// Parses the address of a range as Kafka does: IPv4 may have leading zeros, and an IPv6 scope is ignored.
fn parse_address(text: &str) -> Option<IpAddr> {
    if text.contains(':') {
        let bare = text.split('%').next().unwrap_or(text);
        return bare.parse().ok().map(IpAddr::V6);
    }
    let part = |part: &str| {
        let digits = (1..=3).contains(&part.len()) && part.bytes().all(|b| b.is_ascii_digit());
        part.parse::<u8>().ok().filter(|_| digits)
    };
    let parts: Option<Vec<u8>> = text.split('.').map(part).collect();
    let octets: [u8; 4] = parts?.try_into().ok()?;
    Some(IpAddr::from(octets))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matched<'a>(pattern: &str, addresses: &[&'a str]) -> Vec<&'a str> {
        let host = AclHost::parse(pattern);
        let matches = |address: &&&str| host.matches(address.parse().expect("an address"));
        addresses.iter().filter(matches).copied().collect()
    }

    #[test]
    fn an_acl_matches_all_hosts_one_host_or_a_range() {
        let all = ["10.1.2.3", "10.255.0.0", "11.0.0.1", "2001:db8::1", "::1"];
        assert_eq!(matched("*", &all), all);
        assert_eq!(matched("10.1.2.3", &all), ["10.1.2.3"]);
        assert_eq!(matched("2001:db8:0:0:0:0:0:1", &all), ["2001:db8::1"]);
        assert_eq!(matched("10.9.9.9/8", &all), ["10.1.2.3", "10.255.0.0"]);
        assert_eq!(matched("0.0.0.0/0", &all), all[..3]);
        assert_eq!(matched("::/0", &all), all[3..]);
        assert_eq!(matched("2001:db8::/32", &all), ["2001:db8::1"]);
        assert_eq!(matched("10.1.2.3/032", &all), ["10.1.2.3"]);
        for invalid in ["localhost", "", "10.0.0.0/33", "10.0.0/8", "/8", "::/-1"] {
            assert!(matched(invalid, &all).is_empty(), "{invalid}");
        }
    }

    #[test]
    fn names_are_read_as_kafkas_tools_read_them() {
        for name in ["DescribeConfigs", "describe_configs", "DESCRIBECONFIGS"] {
            assert_eq!(
                AclOperation::from_name(name),
                Some(AclOperation::DescribeConfigs)
            );
        }
        assert_eq!(AclOperation::from_name("Fly"), None);
        assert_eq!(ResourceType::from_code(7), Some(ResourceType::User));
        assert_eq!(ResourceType::from_code(0), None);
    }
}
