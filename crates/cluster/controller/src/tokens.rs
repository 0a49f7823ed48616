//! Delegation tokens (KIP-48, Kafka's `DelegationTokenControlManager`): temporary credentials with which, for example,
//! the workers of a job act as a user without having that user's password.
//!
//! A token's password is its *HMAC*, a keyed hash of its id with the secret that all nodes are configured with. It is
//! not stored, so the metadata log does not reveal it. Requests to renew or expire a token name only the HMAC, so
//! [`TokenIndex`] maps that back to the id.
//!
//! A token expires unless its owner or one of its *renewers* extends it, at most up to its maximum lifetime.

use std::collections::BTreeMap;

use bytes::Bytes;
use milena_base::{ApiError, ErrorCode, Timestamp, TokenSecret, Uuid};
use milena_config::keys;
use milena_metadata::Image;
use milena_protocol::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse, DelegationTokenRecord,
    ExpireDelegationTokenRequest, ExpireDelegationTokenResponse, MetadataRecord,
    RemoveDelegationTokenRecord, RenewDelegationTokenRequest, RenewDelegationTokenResponse, Str,
};

use crate::decision::{Decision, RecordList};
use crate::{Controller, RequestContext};

/// Renewers must be user principals, like the owner.
const USER: &str = "User";

/// Looks up tokens by HMAC.
#[derive(Clone, Debug)]
pub(crate) struct TokenIndex {
    secret: Option<TokenSecret>,
    /// The token ids by `lookup_key`, a second hash of the HMAC, so that the time of a lookup reveals nothing about it.
    ids: BTreeMap<Vec<u8>, Str>,
}

impl TokenIndex {
    pub fn new(secret: Option<TokenSecret>, image: &Image) -> TokenIndex {
        let mut index = TokenIndex {
            secret,
            ids: BTreeMap::new(),
        };
        for id in image.security.tokens.keys() {
            index.add(id);
        }
        index
    }

    /// Updates the index for a replayed record.
    pub fn replay(&mut self, record: &MetadataRecord) {
        match record {
            MetadataRecord::DelegationToken(record) => self.add(&record.token_id),
            MetadataRecord::RemoveDelegationToken(record) => {
                if let Some(secret) = &self.secret {
                    let key = secret.lookup_key(&secret.hmac(&record.token_id));
                    self.ids.remove(&key);
                }
            }
            _ => {}
        }
    }

    fn add(&mut self, id: &Str) {
        if let Some(secret) = &self.secret {
            let key = secret.lookup_key(&secret.hmac(id));
            // The id is copied, so that the index does not keep the buffer alive from which it was decoded.
            self.ids.insert(key, id.detached());
        }
    }

    fn id_of(&self, hmac: &[u8]) -> Option<&Str> {
        self.ids.get(&self.secret.as_ref()?.lookup_key(hmac))
    }
}

fn is_expired(token: &DelegationTokenRecord, now: Timestamp) -> bool {
    token.max_timestamp.min(token.expiration_timestamp) < now.0
}

impl Controller {
    fn token_secret(&self) -> Result<TokenSecret, ApiError> {
        let secret = self.tokens.secret.clone();
        let secret =
            secret.ok_or_else(|| ApiError::from(ErrorCode::DelegationTokenAuthDisabled))?;
        let version = self.state.image.metadata_version();
        if version.supports_delegation_tokens() {
            Ok(secret)
        } else {
            Err(ApiError::from(ErrorCode::UnsupportedVersion))
        }
    }

    fn token_of(&self, hmac: &[u8]) -> Result<&DelegationTokenRecord, ApiError> {
        // If tokens are disabled, the client gets that error instead of "not found".
        self.token_secret()?;
        let token = self.tokens.id_of(hmac);
        let token = token.and_then(|id| self.state.image.security.tokens.get(id));
        token
            .map(|token| &**token)
            .ok_or_else(|| ApiError::from(ErrorCode::DelegationTokenNotFound))
    }

    pub(crate) fn handle_create_token(
        &mut self,
        request: &CreateDelegationTokenRequest,
        ctx: &RequestContext,
        now: Timestamp,
    ) -> Decision {
        let result = self.create_token(request, ctx, now);
        result.unwrap_or_else(|error| {
            Decision::response(CreateDelegationTokenResponse {
                error_code: error.code.code(),
                ..base_response(request, ctx)
            })
        })
    }

    fn create_token(
        &mut self,
        request: &CreateDelegationTokenRequest,
        ctx: &RequestContext,
        now: Timestamp,
    ) -> Result<Decision, ApiError> {
        let secret = self.token_secret()?;
        let mut renewers = request.renewers.iter();
        if renewers.any(|renewer| renewer.principal_type != *USER) {
            return Err(ApiError::from(ErrorCode::InvalidPrincipalType));
        }

        let config = self.layers.fixed();
        let lifetime_max = config.get(keys::DELEGATION_TOKEN_MAX_LIFETIME_MS);
        // Clients send −1 to request the server's maximum.
        let lifetime = match request.max_lifetime_ms {
            requested if requested > 0 => requested.min(lifetime_max),
            _ => lifetime_max,
        };
        let max_timestamp = now.0.saturating_add(lifetime);
        let renewed_after = config.get(keys::DELEGATION_TOKEN_EXPIRY_TIME_MS);

        let renewers = request.renewers.iter();
        let record = DelegationTokenRecord {
            owner: owner(request, ctx),
            requester: Str::copy(&ctx.principal),
            renewers: renewers
                .map(|r| format!("{USER}:{}", r.principal_name).into())
                .collect(),
            issue_timestamp: now.0,
            max_timestamp,
            expiration_timestamp: max_timestamp.min(now.0.saturating_add(renewed_after)),
            token_id: Uuid::random(&mut self.prng).to_string().into(),
        };

        let response = CreateDelegationTokenResponse {
            issue_timestamp_ms: record.issue_timestamp,
            expiry_timestamp_ms: record.expiration_timestamp,
            max_timestamp_ms: record.max_timestamp,
            token_id: record.token_id.clone(),
            hmac: Bytes::from(secret.hmac(&record.token_id)),
            ..base_response(request, ctx)
        };
        Ok(single_record(record).with_response(response))
    }

    pub(crate) fn renew_token(
        &self,
        request: &RenewDelegationTokenRequest,
        ctx: &RequestContext,
        now: Timestamp,
    ) -> Result<Decision, ApiError> {
        let token = self.token_of(&request.hmac)?;
        if is_expired(token, now) {
            return Err(ApiError::from(ErrorCode::DelegationTokenExpired));
        }
        check_owner(token, ctx)?;

        let period_max = self
            .layers
            .fixed()
            .get(keys::DELEGATION_TOKEN_EXPIRY_TIME_MS);
        let period = match request.renew_period_ms {
            requested if requested > 0 => requested.min(period_max),
            _ => period_max,
        };
        let (decision, expiry_timestamp_ms) = expires_at(token, now.0.saturating_add(period));
        Ok(decision.with_response(RenewDelegationTokenResponse {
            expiry_timestamp_ms,
            ..RenewDelegationTokenResponse::default()
        }))
    }

    /// A negative period expires the token immediately; any other period sets its expiry time.
    pub(crate) fn expire_token(
        &self,
        request: &ExpireDelegationTokenRequest,
        ctx: &RequestContext,
        now: Timestamp,
    ) -> Result<Decision, ApiError> {
        let token = self.token_of(&request.hmac)?;
        check_owner(token, ctx)?;
        let (decision, expiry_timestamp_ms) = match request.expiry_time_period_ms {
            ..0 => (removal(&token.token_id), now.0),
            _ if is_expired(token, now) => {
                return Err(ApiError::from(ErrorCode::DelegationTokenExpired));
            }
            period => expires_at(token, now.0.saturating_add(period)),
        };
        Ok(decision.with_response(ExpireDelegationTokenResponse {
            expiry_timestamp_ms,
            ..ExpireDelegationTokenResponse::default()
        }))
    }

    /// Removes a bounded number of expired tokens, and returns whether more may remain.
    pub(crate) fn remove_expired_tokens(&self, now: Timestamp) -> (RecordList, bool) {
        let all = self.state.image.security.tokens.values();
        let mut expired = all.filter(|token| is_expired(token, now));
        let mut records = RecordList::default();
        for token in expired.by_ref().take(crate::RECORDS_PER_BATCH_MAX) {
            let token_id = token.token_id.clone();
            records.push(RemoveDelegationTokenRecord { token_id }, 0);
        }
        (records, expired.next().is_some())
    }
}

/// The owner and the named renewers may change a token.
fn check_owner(token: &DelegationTokenRecord, ctx: &RequestContext) -> Result<(), ApiError> {
    let mut names = std::iter::once(&token.owner).chain(&token.renewers);
    if names.any(|name| *name == *ctx.principal) {
        Ok(())
    } else {
        Err(ApiError::from(ErrorCode::DelegationTokenOwnerMismatch))
    }
}

fn single_record(record: impl Into<MetadataRecord>) -> Decision {
    let mut records = RecordList::default();
    records.push(record, 0);
    Decision::records(records).atomic()
}

fn removal(token_id: &Str) -> Decision {
    let token_id = token_id.clone();
    single_record(RemoveDelegationTokenRecord { token_id })
}

/// Sets a token's expiry time, limited by its maximum lifetime.
fn expires_at(token: &DelegationTokenRecord, requested_ms: i64) -> (Decision, i64) {
    let expiration_timestamp = requested_ms.min(token.max_timestamp);
    let record = DelegationTokenRecord {
        expiration_timestamp,
        ..token.clone()
    };
    (single_record(record), expiration_timestamp)
}

/// The owner of a requested token: the principal in the request, or else the requester.
fn owner(request: &CreateDelegationTokenRequest, ctx: &RequestContext) -> Str {
    let name = request.owner_principal_name.as_deref().unwrap_or_default();
    if name.is_empty() {
        Str::copy(&ctx.principal)
    } else {
        let kind = request.owner_principal_type.as_deref().unwrap_or(USER);
        format!("{kind}:{name}").into()
    }
}

/// The response if the request is rejected before it is processed.
pub(crate) fn error_response(error_code: i16) -> CreateDelegationTokenResponse {
    CreateDelegationTokenResponse {
        error_code,
        ..CreateDelegationTokenResponse::default()
    }
}

/// A response with the requester and the owner.
fn base_response(
    request: &CreateDelegationTokenRequest,
    ctx: &RequestContext,
) -> CreateDelegationTokenResponse {
    let parts = |principal: &str| {
        let (kind, name) = principal.split_once(':').unwrap_or((USER, principal));
        (Str::copy(kind), Str::copy(name))
    };
    let (principal_type, principal_name) = parts(&owner(request, ctx));
    let (token_requester_principal_type, token_requester_principal_name) = match ctx.version {
        ..3 => Default::default(), // This version has no fields for the requester.
        _ => parts(&ctx.principal),
    };
    CreateDelegationTokenResponse {
        principal_type,
        principal_name,
        token_requester_principal_type,
        token_requester_principal_name,
        ..CreateDelegationTokenResponse::default()
    }
}
