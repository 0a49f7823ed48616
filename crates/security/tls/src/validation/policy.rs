//! Certificate policies (RFC 5280, section 6.1), with Java's defaults: any policy is acceptable, and none is required
//! unless a CA's `policyConstraints` requires one.
//!
//! Only the existence of a valid policy matters, so this keeps the policies that the next certificate may assert
//! instead of the RFC's policy tree, which can grow exponentially.

use std::collections::BTreeSet;

use x509_parser::prelude::ParsedExtension;

use super::Link;
use crate::error::Rejection;

/// The contents of the OID 2.5.29.32.0.
const ANY_POLICY: &[u8] = &[0x55, 0x1d, 0x20, 0x00];

type Policies<'a> = BTreeSet<&'a [u8]>;

/// Checks the policies of the certificates below the trust anchor.
pub fn check(intermediates: &[&Link<'_>], leaf: &Link<'_>) -> Result<(), Rejection> {
    let mut expected = Policies::from([ANY_POLICY]);
    // Each counter is the number of certificates that may follow before its restriction takes effect.
    let [mut until_required, mut until_no_mapping, mut until_no_any] = [u32::MAX; 3];
    for link in intermediates {
        let extensions = Extensions::from_link(link);
        let valid = extensions.valid(&expected, until_no_any > 0 || link.is_self_issued());
        expected = extensions.map(valid, until_no_mapping > 0)?;
        for (counter, limit) in [
            (&mut until_required, extensions.require_explicit),
            (&mut until_no_mapping, extensions.inhibit_mapping),
            (&mut until_no_any, extensions.inhibit_any),
        ] {
            let remaining = counter.saturating_sub(u32::from(!link.is_self_issued()));
            *counter = remaining.min(limit.unwrap_or(u32::MAX));
        }
    }
    let extensions = Extensions::from_link(leaf);
    let is_required = until_required <= 1 || extensions.require_explicit == Some(0);
    if is_required && extensions.valid(&expected, until_no_any > 0).is_empty() {
        return Err(Rejection::Policy);
    }
    Ok(())
}

/// The policy extensions of one certificate.
#[derive(Default)]
struct Extensions<'a> {
    policies: Policies<'a>,
    /// Pairs of an issuer's policy and the equivalent policy of the subject.
    mappings: Vec<(&'a [u8], &'a [u8])>,
    require_explicit: Option<u32>,
    inhibit_mapping: Option<u32>,
    inhibit_any: Option<u32>,
}

impl<'a> Extensions<'a> {
    fn from_link(link: &'a Link<'_>) -> Extensions<'a> {
        let mut found = Extensions::default();
        for extension in link.certificate.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::CertificatePolicies(policies) => {
                    found.policies = policies
                        .iter()
                        .map(|policy| policy.policy_id.as_bytes())
                        .collect();
                }
                ParsedExtension::PolicyMappings(mappings) => {
                    for pair in &mappings.mappings {
                        found.mappings.push((
                            pair.issuer_domain_policy.as_bytes(),
                            pair.subject_domain_policy.as_bytes(),
                        ));
                    }
                }
                ParsedExtension::PolicyConstraints(constraints) => {
                    found.require_explicit = constraints.require_explicit_policy;
                    found.inhibit_mapping = constraints.inhibit_policy_mapping;
                }
                ParsedExtension::InhibitAnyPolicy(inhibit) => {
                    found.inhibit_any = Some(inhibit.skip_certs)
                }
                _ => {}
            }
        }
        found
    }

    /// The policies that remain valid after this certificate.
    fn valid(&self, expected: &Policies<'a>, allows_any: bool) -> Policies<'a> {
        let mut valid = self.policies.clone();
        let asserts_any = valid.remove(ANY_POLICY);
        if !expected.contains(ANY_POLICY) {
            valid.retain(|policy| expected.contains(policy));
        }
        if asserts_any && allows_any {
            valid.extend(expected);
        }
        valid
    }

    /// Replaces mapped policies with their equivalents, or drops them if mapping is inhibited.
    fn map(&self, valid: Policies<'a>, allows_mapping: bool) -> Result<Policies<'a>, Rejection> {
        let mut expected = valid.clone();
        for (from, to) in &self.mappings {
            if *from == ANY_POLICY || *to == ANY_POLICY {
                return Err(Rejection::Policy);
            }
            expected.remove(from);
        }
        if allows_mapping {
            let mapped = self
                .mappings
                .iter()
                .filter(|(from, _)| valid.contains(from));
            expected.extend(mapped.map(|(_, to)| *to));
        }
        Ok(expected)
    }
}
