//! Certificate validation. The interop part `chains` compares many more combinations with the JDK.

use std::assert_matches;

use milena_testkit::x509::{
    ANY_POLICY, CLIENT_AUTH, CRL_SIGN, DIGITAL_SIGNATURE, Der, Extension, KEY_CERT_SIGN,
    PRINTABLE_STRING, SERVER_AUTH, Template, element, name,
};
use milena_tls::{Purpose, Rejection, TrustStore};
use rustls::pki_types::{CertificateDer, UnixTime};

const POLICY: &[u8] = &[0x2a, 1];
const OTHER_POLICY: &[u8] = &[0x2a, 2];

fn ca(common_name: &str, extensions: &[Extension]) -> Template {
    Template::new(
        &format!("O=Example/CN={common_name}"),
        &[&[Extension::ca(None)], extensions].concat(),
    )
}

fn leaf(extensions: &[Extension]) -> Template {
    Template::new("O=Example/CN=kafka.example.com", extensions)
}

fn verify_chain(root: &Template, chain: Vec<Der>) -> Result<(), Rejection> {
    let trust = TrustStore::new(vec![root.signed_by(root).into()]).expect("a valid root");
    let chain: Vec<CertificateDer<'_>> = chain.into_iter().map(Into::into).collect();
    let now = UnixTime::since_unix_epoch(std::time::Duration::from_secs(1_700_000_000));
    trust.verify(&chain[0], &chain[1..], now, Purpose::Client)
}

/// Validates a path that starts with the root and ends with the leaf.
fn verify(path: &[&Template]) -> Result<(), Rejection> {
    let chain = path.windows(2).rev().map(|pair| pair[1].signed_by(pair[0]));
    verify_chain(path[0], chain.collect())
}

#[test]
fn a_chain_has_at_most_ten_certificates() {
    let authorities: Vec<Template> = (0..11)
        .map(|level| ca(&format!("CA {level}"), &[]))
        .collect();
    let path: Vec<&Template> = authorities.iter().collect();
    assert_eq!(verify(&path), Ok(()));
    assert_eq!(
        verify(&[&path[..], &[&leaf(&[])]].concat()),
        Err(Rejection::ChainTooLong)
    );
}

#[test]
fn path_building_has_a_budget_and_ignores_unauthenticated_keys() {
    let (root, unrelated) = (ca("CA", &[]), ca("CA", &[]));
    let chain = |issuer: &Template| {
        let mut chain = vec![leaf(&[]).signed_by(&ca("CA", &[]))];
        chain.extend((0..9).map(|_| ca("CA", &[]).signed_by(issuer)));
        chain
    };
    assert_eq!(
        verify_chain(&root, chain(&root)),
        Err(Rejection::TooComplex)
    );
    assert_eq!(
        verify_chain(&root, chain(&unrelated)),
        Err(Rejection::BadSignature)
    );
}

#[test]
fn name_comparisons_have_a_budget() {
    let root = ca(
        "Root CA",
        &[Extension::name_constraints(&["DNS:a"; 600], &[])],
    );
    let leaf = leaf(&[Extension::alternative_names(&["DNS:a"; 600])]);
    assert_eq!(verify(&[&root, &leaf]), Err(Rejection::TooComplex));
}

#[test]
fn the_search_skips_expired_and_unrelated_certificates() {
    let (root, issuer) = (ca("Root CA", &[]), ca("Issuing CA", &[]));
    let expired = Template {
        years: (2001, 2002),
        ..issuer.clone()
    };
    let mut chain = vec![
        leaf(&[]).signed_by(&issuer),
        root.signed_by(&root),
        vec![0],
        expired.signed_by(&root),
    ];
    assert_matches!(
        verify_chain(&root, chain.clone()),
        Err(Rejection::Expired(_))
    );
    chain.push(issuer.signed_by(&root));
    assert_eq!(verify_chain(&root, chain), Ok(()));
}

#[test]
fn key_usage_is_enforced_if_present() {
    let (root, plain) = (ca("Root CA", &[]), leaf(&[]));
    let with = |bits| [Extension::key_usage(bits)];
    assert_eq!(
        verify(&[
            &ca("Root CA", &with(KEY_CERT_SIGN)),
            &leaf(&with(DIGITAL_SIGNATURE))
        ]),
        Ok(())
    );
    let no_signing = ca("Other CA", &with(CRL_SIGN));
    assert_eq!(
        verify(&[&no_signing, &plain]),
        Err(Rejection::IssuerKeyUsage)
    );
    assert_eq!(
        verify(&[&root, &no_signing, &plain]),
        Err(Rejection::IssuerKeyUsage)
    );
    for leaf in [
        leaf(&with(KEY_CERT_SIGN)),
        ca("kafka", &with(KEY_CERT_SIGN)),
    ] {
        assert_eq!(verify(&[&root, &leaf]), Err(Rejection::LeafKeyUsage));
    }
    let only = |purpose| [Extension::purposes(&[purpose])];
    assert_eq!(verify(&[&root, &leaf(&only(CLIENT_AUTH))]), Ok(()));
    assert_eq!(
        verify(&[&root, &leaf(&only(SERVER_AUTH))]),
        Err(Rejection::LeafPurpose)
    );
    assert_eq!(
        verify(&[&root, &ca("Issuing CA", &only(SERVER_AUTH)), &plain]),
        Err(Rejection::IssuerPurpose)
    );
}

#[test]
fn only_a_ca_issues_certificates_and_only_within_its_path_length() {
    let (root, plain) = (ca("Root CA", &[]), leaf(&[]));
    let (version_1, not_ca) = (
        Template::new("CN=a", &[]),
        Template::new("CN=a", &[Extension::not_ca()]),
    );
    assert_eq!(verify(&[&version_1, &plain]), Ok(()));
    for path in [
        &[&root, &version_1, &plain][..],
        &[&root, &not_ca, &plain],
        &[&not_ca, &plain],
    ] {
        assert_eq!(verify(path), Err(Rejection::IssuerNotCa));
    }
    let last = Template::new("CN=Last CA", &[Extension::ca(Some(0))]);
    assert_eq!(verify(&[&root, &last, &plain]), Ok(()));
    assert_eq!(
        verify(&[&root, &last, &ca("Extra CA", &[]), &plain]),
        Err(Rejection::PathLength)
    );
}

#[test]
fn name_constraints_of_roots_and_intermediates_apply_to_every_kind_of_leaf() {
    let constraints = [Extension::name_constraints(
        &[
            "DNS:example.com",
            "DIR:O=Example",
            "IP:10.0.0.0/255.0.0.0",
            "EMAIL:example.com",
            "URI:.example.com",
        ],
        &["DNS:secret.example.com"],
    )];
    let (root, constrained) = (ca("Root CA", &[]), ca("Constrained CA", &constraints));
    let check = |leaf: Template, is_allowed: bool, case: &str| {
        let expected = if is_allowed {
            Ok(())
        } else {
            Err(Rejection::NameConstraints)
        };
        assert_eq!(verify(&[&constrained, &leaf]), expected, "{case}");
        assert_eq!(verify(&[&root, &constrained, &leaf]), expected, "{case}");
    };
    for (subject, is_allowed) in [
        ("O=Example/CN=kafka.example.com", true),
        ("O=example/CN=Alice Smith", true),
        ("O=Example/CN=10.0.0.1", true),
        ("O=Other/CN=kafka.example.com", false),
        ("O=Example/CN=kafka.other.test", false),
        ("O=Example/CN=*.other.test", false),
        ("O=Example/CN=192.168.0.1", false),
        ("O=Example/E=alice@other.test", false),
    ] {
        for kind in [
            &[][..],
            &[Extension::not_ca()],
            &[Extension::ca(None)],
            &[Extension::policies(&[POLICY])],
        ] {
            check(Template::new(subject, kind), is_allowed, subject);
        }
    }
    for (name, is_allowed) in [
        ("DNS:kafka-*.example.com", true),
        ("EMAIL:alice@example.com", true),
        ("URI:https://kafka.example.com:1/a", true),
        ("DNS:notexample.com", false),
        ("DNS:a.SECRET.example.com", false),
        ("DNS:*.example.com", false),
        ("IP:::1", false),
        ("EMAIL:alice@sub.example.com", false),
        ("URI:https://kafka.example.com@other.test/", false),
        ("URI:urn:example", false),
    ] {
        check(
            leaf(&[Extension::alternative_names(&[name])]),
            is_allowed,
            name,
        );
    }
}

#[test]
fn malformed_restrictions_are_not_ignored() {
    let root = ca("Root CA", &[]);
    let bad_subtree = element(0x30, &element(0xa0, &[0x05, 0x00]));
    for extension in [
        Extension::standard(30, bad_subtree),
        Extension::standard(37, vec![5, 0]),
        Extension::inhibit_any_policy(0),
    ] {
        let issuer = ca(
            "Issuing CA",
            &[extension.critical(false), Extension::inhibit_any_policy(1)],
        );
        assert_eq!(
            verify(&[&root, &issuer, &leaf(&[])]),
            Err(Rejection::Malformed)
        );
    }
}

#[test]
fn policy_constraints_are_enforced() {
    type List<'a> = &'a [&'a Extension];
    let require = || Extension::policy_constraints(Some(0), None);
    let (any, policy, other) = (
        Extension::policies(&[ANY_POLICY]),
        Extension::policies(&[POLICY]),
        Extension::policies(&[OTHER_POLICY]),
    );
    let mapping = Extension::policy_mapping(POLICY, OTHER_POLICY);
    let no_mapping = Extension::policy_constraints(Some(0), Some(0));
    let no_any = Extension::inhibit_any_policy(0);
    let cases: [(List<'_>, List<'_>, List<'_>, bool); 9] = [
        (&[&no_any], &[], &[], true),
        (&[&require(), &policy], &[&policy], &[&policy], true),
        (&[&require(), &policy], &[&policy], &[], false),
        (&[&require(), &policy], &[&any], &[&other], false),
        (&[&require(), &policy], &[&any], &[&policy], true),
        (&[&require(), &policy, &no_any], &[&any], &[&policy], false),
        (
            &[&require(), &policy],
            &[&policy, &mapping],
            &[&other],
            true,
        ),
        (
            &[&no_mapping, &policy],
            &[&policy, &mapping],
            &[&other],
            false,
        ),
        (
            &[&Extension::policy_constraints(Some(3), None)],
            &[],
            &[],
            true,
        ),
    ];
    let owned = |extensions: &[&Extension]| -> Vec<Extension> {
        extensions.iter().copied().cloned().collect()
    };
    for (index, (upper, lower, last, is_valid)) in cases.into_iter().enumerate() {
        let path = [
            &ca("Root CA", &[]),
            &ca("Upper CA", &owned(upper)),
            &ca("Lower CA", &owned(lower)),
            &leaf(&owned(last)),
        ];
        let expected = if is_valid {
            Ok(())
        } else {
            Err(Rejection::Policy)
        };
        assert_eq!(verify(&path), expected, "case {index}");
    }
}

#[test]
fn issuer_names_match_across_string_types() {
    let root = ca("Root CA", &[]);
    for (issuer, expected) in [
        ("O=EXAMPLE/CN=root  ca", Ok(())),
        ("O=Example/CN=RootCA", Err(Rejection::UnknownIssuer)),
    ] {
        let renamed = Template {
            subject: name(issuer, PRINTABLE_STRING),
            ..root.clone()
        };
        assert_eq!(
            verify_chain(&root, vec![leaf(&[]).signed_by(&renamed)]),
            expected
        );
    }
}
