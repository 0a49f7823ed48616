//! Chooses the mechanism for a login at the console, which has only a user name and a password.

use milena_base::{Now, ScramMechanism};
use milena_metadata::Security;
use milena_protocol::Str;

use super::{Kind, ServerLogins};
use crate::oauth::UserToken;
use crate::secret::constant_time_eq;
use crate::{OAUTHBEARER, PLAIN};

/// How well a password fits the credentials of a mechanism.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fit {
    UnknownUser,
    WrongPassword,
    Correct,
}

impl Fit {
    pub(super) fn from_check(is_correct: Option<bool>) -> Fit {
        match is_correct {
            None => Fit::UnknownUser,
            Some(false) => Fit::WrongPassword,
            Some(true) => Fit::Correct,
        }
    }
}

impl ServerLogins {
    /// Returns the enabled mechanism that fits best, so that a single attempt decides the login and a correct password
    /// causes no failed one. This authenticates no client. The password may also be an OAuth token, which needs a
    /// signature unless `accepts_unsigned` is set. `None` if no such mechanism is enabled.
    pub fn mechanism_for(
        &self,
        user: &str,
        password: &str,
        security: &Security,
        accepts_unsigned: bool,
    ) -> Option<&'static str> {
        // The last one wins a tie: SCRAM does not send the password.
        let names = [PLAIN, "SCRAM-SHA-256", "SCRAM-SHA-512"];
        let fits = names.into_iter().filter_map(|name| {
            let fit = match &self.mechanism(name)?.kind {
                Kind::Plain(users) => users.fit(user, password),
                Kind::Scram(mechanism) => scram_fit(*mechanism, user, password, security),
                Kind::Bearer(_) | Kind::Kerberos(_) => return None,
            };
            Some((name, fit))
        });
        let token = UserToken::parse(password);
        let is_permitted = accepts_unsigned || token.as_ref().is_some_and(UserToken::has_signature);
        let has_tokens = is_permitted && self.mechanism(OAUTHBEARER).is_some();
        match fits.max_by_key(|(_, fit)| *fit) {
            Some((name, Fit::Correct)) => Some(name),
            best if has_tokens && (best.is_none() || token.is_some()) => Some(OAUTHBEARER),
            best => best.map(|(name, _)| name),
        }
    }

    /// The user of an OAuth token, if this listener accepts it.
    pub fn token_subject(&self, token: &str, now: Now) -> Option<String> {
        let Kind::Bearer(validator) = &self.mechanism(OAUTHBEARER)?.kind else {
            return None;
        };
        validator.check(token, now).ok().map(|token| token.subject)
    }
}

fn scram_fit(mechanism: ScramMechanism, user: &str, password: &str, security: &Security) -> Fit {
    let record = security.scram.get(&(mechanism.id(), Str::copy(user)));
    Fit::from_check(record.map(|record| {
        let salted =
            mechanism.salted_password(password.as_bytes(), &record.salt, record.iterations);
        constant_time_eq(&mechanism.stored_key(&salted), &record.stored_key)
    }))
}
