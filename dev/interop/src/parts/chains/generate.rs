//! Generates certificate chains with random combinations of features, both valid and invalid.

use milena_base::Prng;
use milena_testkit::x509::{
    ANY_POLICY, ANY_PURPOSE, CLIENT_AUTH, CRL_SIGN, DIGITAL_SIGNATURE, Der, Extension, IA5_STRING,
    KEY_CERT_SIGN, KEY_ENCIPHERMENT, PRINTABLE_STRING, SERVER_AUTH, Template, UTF8_STRING, name,
};

use super::Difference;

const INVALID_YEARS: [(u16, u16); 2] = [(2001, 2002), (2048, 2049)];
const POLICIES: [&[u8]; 3] = [&[0x2a, 1], &[0x2a, 2], ANY_POLICY];
const PURPOSES: [&[&[u8]]; 5] = [
    &[SERVER_AUTH, CLIENT_AUTH],
    &[ANY_PURPOSE],
    &[SERVER_AUTH],
    &[CLIENT_AUTH],
    &[&[0x2a, 9]],
];
const SUBJECTS: [&str; 11] = [
    "O=Example/CN=kafka-1.example.com",
    "O=Example/CN=kafka-1.example.com",
    "O=Example/OU=Dev/CN=Alice Smith",
    "O=EXAMPLE/CN=alice",
    "O=Example/CN=kafka.other.test",
    "O=Example/CN=*.example.com",
    "O=Example/CN=10.1.2.3",
    "O=Example/CN=Alice Smith/E=alice@other.test",
    "O=Example/CN=kafka.other.test/CN=kafka-1.example.com",
    "O=Other/CN=kafka-1.example.com",
    "O=Example",
];
const NAMES: [&str; 16] = [
    "DNS:kafka-1.example.com",
    "DNS:Kafka-1.Example.COM",
    "DNS:example.com",
    "DNS:notexample.com",
    "DNS:secret.example.com",
    "DNS:*.example.com",
    "DNS:kafka-*.example.com",
    "DNS:*.kafka-headless",
    "IP:10.1.2.3",
    "IP:192.168.0.1",
    "IP:fd00::1",
    "EMAIL:alice@example.com",
    "EMAIL:alice@dev.example.com",
    "URI:spiffe://example.com/kafka",
    "URI:https://dev.example.com:8443/",
    "DIR:O=Other/CN=alias",
];
const SUBTREES: [&str; 15] = [
    "DNS:example.com",
    "DNS:example.com",
    "DNS:secret.example.com",
    "DNS:other.test",
    "DNS:kafka-headless",
    "IP:10.0.0.0/255.0.0.0",
    "IP:fd00::/ff00::",
    "EMAIL:example.com",
    "EMAIL:.example.com",
    "EMAIL:alice@example.com",
    "URI:example.com",
    "URI:.example.com",
    "DIR:O=Example",
    "DIR:O=Example/OU=Dev",
    "DIR:O=Other",
];
const HOSTS: [&str; 7] = [
    "kafka-1.example.com",
    "kafka-1.example.com",
    "secret.example.com",
    "a.kafka-1.example.com",
    "kafka-0.kafka-headless",
    "10.1.2.3",
    "fd00::1",
];

/// A chain as a peer sends it, and the trust store that it is validated against.
#[derive(Default)]
pub struct Case {
    pub chain: Vec<Der>,
    pub trusted: Vec<Der>,
    pub is_server: bool,
    /// The host to verify the leaf for.
    pub host: &'static str,
    /// The deliberate differences from Java that this chain can trigger.
    pub differences: Vec<Difference>,
}

struct Generator {
    random: Prng,
    case: Case,
    /// Constraints and policies only interact if many certificates of a chain have them, so some chains focus on one.
    names_percent: u64,
    policies_percent: u64,
    /// Whether an intermediate CA already has name constraints.
    has_constraints: bool,
    has_self_issued: bool,
}

/// Returns the same case for the same seed, apart from keys and signatures.
pub fn case(seed: u64) -> Case {
    let mut generator = Generator {
        random: Prng::new(seed),
        case: Case::default(),
        names_percent: 0,
        policies_percent: 0,
        has_constraints: false,
        has_self_issued: false,
    };
    (generator.names_percent, generator.policies_percent) =
        generator.pick(&[(5, 5), (70, 5), (5, 85)]);
    generator.case.is_server = generator.percent(50);
    generator.case.host = generator.pick(&HOSTS);
    generator.build();
    generator.case
}

impl Generator {
    fn percent(&mut self, percent: u64) -> bool {
        self.random.chance(percent, 100)
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.random.below(items.len() as u64) as usize]
    }

    fn several<T: Copy + PartialEq>(&mut self, items: &[T], max: u64) -> Vec<T> {
        let mut picked = Vec::new();
        for _ in 0..=self.random.below(max) {
            let item = self.pick(items);
            if !picked.contains(&item) {
                picked.push(item);
            }
        }
        picked
    }

    fn allow(&mut self, difference: Difference) {
        self.case.differences.push(difference);
    }

    fn build(&mut self) {
        let mut issuer_name = "O=Example/CN=Root CA".to_owned();
        let mut issuer = self.authority(&issuer_name, true);
        if INVALID_YEARS.contains(&issuer.years) {
            self.allow(Difference::RootValidity);
        }
        let root = issuer.signed_by(&issuer);
        self.case.trusted.push(root.clone());
        if self.percent(10) {
            // Another root with the same name, as after a key change. Sometimes it is the only one.
            let twin = Template::new(&issuer_name, &[Extension::ca(None)]);
            self.case.trusted.insert(0, twin.signed_by(&twin));
            let count = self.pick(&[1, 2, 2, 2]);
            self.case.trusted.truncate(count);
        }
        let mut chain = Vec::from_iter(self.percent(30).then_some(root));
        for level in 0..self.pick(&[0, 1, 1, 1, 2, 2, 3, 4]) {
            let subject = if self.percent(8) {
                self.has_self_issued = true;
                issuer_name.clone()
            } else if self.percent(4) {
                self.allow(Difference::CaCommonName);
                format!("O=Example/CN=issuer{level}")
            } else {
                format!("O=Example/CN=Issuing CA {level}")
            };
            let mut authority = self.authority(&subject, false);
            chain.push(self.issue(&authority, &issuer, &issuer_name));
            if self.percent(2) {
                self.allow(Difference::AlternativePath);
                authority.years = (2001, 2002);
                chain.push(authority.signed_by(&issuer));
            }
            (issuer, issuer_name) = (authority, subject);
        }
        let leaf = self.leaf();
        chain.push(self.issue(&leaf, &issuer, &issuer_name));
        chain.reverse();
        self.send(chain);
    }

    /// Varies how the chain is sent and which part of it is trusted.
    fn send(&mut self, mut chain: Vec<Der>) {
        match self.random.below(40) {
            0 => {
                self.allow(Difference::PinnedLeaf);
                self.case.trusted = vec![chain[0].clone()];
            }
            1 | 2 if chain.len() > 1 => {
                self.allow(Difference::RootNameConstraints);
                self.case.trusted = vec![chain[1].clone()];
            }
            3 if chain.len() > 1 => drop(chain.remove(1)),
            4..8 => {
                // If the names happen to line up, Java tries only the order in which the certificates were sent.
                if self.has_self_issued {
                    self.allow(Difference::AlternativePath);
                }
                self.random.shuffle(&mut chain[1..]);
            }
            8 => {
                let unrelated = Template::new("CN=Unrelated CA", &[Extension::ca(None)]);
                chain.insert(1, unrelated.signed_by(&unrelated));
            }
            _ => {}
        }
        self.case.chain = chain;
    }

    fn issue(&mut self, subject: &Template, issuer: &Template, issuer_name: &str) -> Der {
        let mut issuer = issuer.clone();
        match self.random.below(100) {
            0 => issuer.key = subject.key.clone(),
            1 => {
                self.allow(Difference::StringType);
                issuer.subject = name(issuer_name, IA5_STRING);
            }
            2..8 => issuer.subject = name(issuer_name, PRINTABLE_STRING),
            8..11 => {
                issuer.subject = name(&issuer_name.to_uppercase().replace(' ', "  "), UTF8_STRING)
            }
            _ => {}
        }
        subject.signed_by(&issuer)
    }

    fn authority(&mut self, subject: &str, is_root: bool) -> Template {
        if self.percent(if is_root { 8 } else { 1 }) {
            if !is_root {
                self.allow(Difference::Version1Intermediate);
            }
            return self.template(subject, Vec::new());
        }
        let mut extensions = vec![match self.random.below(50) {
            0 => Extension::not_ca(),
            1..10 => Extension::ca(Some(self.pick(&[0, 1, 2]))),
            _ => Extension::ca(None),
        }];
        if self.percent(50) {
            let bits = if self.percent(95) {
                KEY_CERT_SIGN | CRL_SIGN
            } else {
                DIGITAL_SIGNATURE
            };
            extensions.push(Extension::key_usage(bits));
        }
        if self.percent(4) {
            self.allow(Difference::IssuerPurpose);
            extensions.push(Extension::purposes(self.pick(&PURPOSES)));
        }
        if self.percent(self.names_percent / if is_root { 5 } else { 1 }) {
            if is_root {
                self.allow(Difference::RootNameConstraints);
            } else if std::mem::replace(&mut self.has_constraints, true) {
                self.allow(Difference::MergedConstraints);
            }
            let (permitted, excluded) = (self.several(&SUBTREES, 3), self.several(&SUBTREES, 2));
            extensions.push(match self.random.below(4) {
                0 => Extension::name_constraints(&[], &excluded),
                1 => Extension::name_constraints(&permitted, &excluded),
                _ => Extension::name_constraints(&permitted, &[]),
            });
        }
        if self.percent(self.policies_percent / 3) {
            extensions.push(Extension::policy_mapping(
                self.pick(&POLICIES[..2]),
                self.pick(&POLICIES[..2]),
            ));
        }
        if self.percent(self.policies_percent / 3) {
            extensions.push(Extension::inhibit_any_policy(self.pick(&[0, 1])));
        }
        if self.percent(self.policies_percent / 2) {
            let require = self.pick(&[Some(0), Some(0), Some(1), Some(2), None]);
            let inhibit = self.pick(&[None, Some(0), Some(1)]);
            extensions.push(Extension::policy_constraints(
                require,
                inhibit.or(require.is_none().then_some(0)),
            ));
        }
        self.add_common_extensions(&mut extensions);
        self.template(subject, extensions)
    }

    fn leaf(&mut self) -> Template {
        let subject = self.pick(&SUBJECTS);
        if subject.contains('*') {
            self.allow(Difference::Wildcard);
        }
        if self.percent(12) {
            return self.template(subject, Vec::new());
        }
        let mut extensions = vec![if self.percent(15) {
            Extension::ca(None)
        } else {
            Extension::not_ca()
        }];
        if self.percent(70) {
            let names = self.several(&NAMES, 3);
            if names.contains(&"DNS:*.example.com") {
                self.allow(Difference::Wildcard);
            }
            extensions.push(Extension::alternative_names(&names));
        }
        if self.percent(40) {
            let bits = if self.percent(88) {
                DIGITAL_SIGNATURE
            } else {
                self.pick(&[KEY_ENCIPHERMENT, KEY_CERT_SIGN])
            };
            extensions.push(Extension::key_usage(bits));
        }
        if self.percent(20) {
            extensions.push(Extension::purposes(self.pick(&PURPOSES)));
        }
        if self.percent(4) {
            extensions.push(Extension::netscape_type(self.pick(&[0x80, 0x40, 0xc0])));
        }
        if self.percent(self.policies_percent / 8) {
            extensions.push(Extension::policy_constraints(
                Some(self.pick(&[0, 1])),
                None,
            ));
        }
        self.add_common_extensions(&mut extensions);
        self.template(subject, extensions)
    }

    fn add_common_extensions(&mut self, extensions: &mut Vec<Extension>) {
        if self.percent(1) {
            self.allow(Difference::PolicyQualifier);
            extensions.push(Extension::policy_with_qualifier(POLICIES[0]));
        } else if self.percent(self.policies_percent) {
            extensions.push(Extension::policies(&self.several(&POLICIES, 2)));
        }
        if self.percent(3) {
            extensions.push(Extension::unknown());
        }
    }

    fn template(&mut self, subject: &str, mut extensions: Vec<Extension>) -> Template {
        for extension in &mut extensions {
            if extension.oid != Extension::inhibit_any_policy(0).oid {
                extension.is_critical = self.percent(50);
            } else if self.percent(10) {
                self.allow(Difference::NonCriticalInhibit);
                extension.is_critical = false;
            }
        }
        let mut template = Template::new(subject, &extensions);
        if self.percent(2) {
            template.years = self.pick(&INVALID_YEARS);
        }
        template
    }
}
