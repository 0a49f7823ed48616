//! `kafka-delegation-tokens`: creates, renews, expires and shows delegation tokens.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use milena_base::ErrorCode;
use milena_cli::connect;
use milena_cli::options::{
    BOOTSTRAP_SERVER, Flag, HELP, Options, Spec, VERSION, principals, switch, value,
};
use milena_cli::output::{self, Stop, out};
use milena_client::{Client, Error, Target};
use milena_protocol::create_delegation_token_request::CreatableRenewers;
use milena_protocol::describe_delegation_token_request::DescribeDelegationTokenOwner;
use milena_protocol::describe_delegation_token_response::{
    DescribedDelegationToken, DescribedDelegationTokenRenewer,
};
use milena_protocol::{
    CreateDelegationTokenRequest, DescribeDelegationTokenRequest, ExpireDelegationTokenRequest,
    RenewDelegationTokenRequest, Str,
};

/// A flag whose value is optional for Kafka's parser.
const fn optional_value(name: &'static str, value_name: &'static str, help: &'static str) -> Flag {
    value(name, value_name, help).optional()
}

pub const SPEC: Spec = Spec {
    about: "Creates, renews, expires and describes delegation tokens, which are temporary credentials for a principal.",
    flags: &[
        HELP,
        VERSION,
        BOOTSTRAP_SERVER,
        value(
            "command-config",
            "String",
            "REQUIRED: read the client's properties from this file. Token requests require an authenticated \
             connection.",
        ),
        switch("create", "Make a token."),
        switch("renew", "Renew a token."),
        switch("expire", "Expire a token, immediately or after a period."),
        switch(
            "describe",
            "Describe the tokens that you are authorized to see.",
        ),
        optional_value(
            "owner-principal",
            "String",
            "With --create, the token's owner, as User:name; with --describe, show the tokens that this principal \
             owns or may renew. Repeatable.",
        ),
        optional_value(
            "renewer-principal",
            "String",
            "With --create, also allow this principal to renew the token. Repeatable.",
        ),
        value(
            "max-life-time-period",
            "Long",
            "With --create, the token's maximum lifetime in milliseconds; -1 uses the brokers' maximum.",
        ),
        value(
            "renew-time-period",
            "Long",
            "With --renew, the renewal period in milliseconds; -1 uses the brokers' default.",
        ),
        value(
            "expiry-time-period",
            "Long",
            "With --expire, expire the token after this many milliseconds; -1 expires it immediately.",
        ),
        optional_value(
            "hmac",
            "String",
            "The token's HMAC, as printed by --create.",
        ),
    ],
};

pub fn main(args: Vec<String>) -> i32 {
    output::finish(&SPEC, run(&args))
}

/// Kafka's checks, in the same order.
pub fn check(options: &Options) -> Result<(), Stop> {
    output::help_or_version(options)?;
    if options.count_of(&["create", "renew", "expire", "describe"]) != 1 {
        let text =
            "Command must include exactly one action: --create, --renew, --expire or --describe";
        return Err(Stop::Usage(text.into()));
    }
    let hmac = "hmac";
    let owner = "owner-principal";
    let renewer = "renewer-principal";
    let lifetime = "max-life-time-period";
    let renewal = "renew-time-period";
    let expiry = "expiry-time-period";
    let rules: [(&str, &[&str], &[&str]); 4] = [
        ("create", &[lifetime], &[hmac, renewal, expiry]),
        (
            "renew",
            &[hmac, renewal],
            &[renewer, lifetime, expiry, owner],
        ),
        ("expire", &[hmac, expiry], &[lifetime, renewal, owner]),
        ("describe", &[], &[renewal, lifetime, hmac, expiry]),
    ];
    let required = options.require(&["bootstrap-server", "command-config"]);
    required.map_err(Stop::Usage)?;
    for (action, required_flags, excludes) in rules {
        if options.has(action) {
            options.require(required_flags).map_err(Stop::Usage)?;
            options.exclude(action, excludes).map_err(Stop::Usage)?;
        }
    }
    Ok(())
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let options = SPEC.parse(args)?;
    check(&options)?;
    let command = TokenCommand::from_options(&options)?;
    command.announce();
    let client = connect::open(&connect::properties_from_flags(&options)?)?;
    let result = milena_cli::progress::run(command.execute(client));
    result.map_err(|error| Stop::Message(output::with_exception(&error)))?;
    Ok(0)
}

/// The command with its arguments.
enum TokenCommand {
    Create {
        owner: Option<String>,
        renewers: Vec<String>,
        lifetime_ms: i64,
    },
    Renew {
        hmac: Bytes,
        period_ms: i64,
    },
    Expire {
        hmac: Bytes,
        period_ms: i64,
    },
    Describe {
        owners: Vec<String>,
    },
}

impl TokenCommand {
    fn from_options(options: &Options) -> Result<TokenCommand, String> {
        let number = |flag: &str| {
            let number = options.number::<i64>(flag)?;
            number.ok_or_else(|| format!("Option {flag} requires an argument"))
        };
        let owners = principals(options, "owner-principal")?;
        if options.has("create") {
            return Ok(TokenCommand::Create {
                owner: owners.into_iter().next(),
                renewers: principals(options, "renewer-principal")?,
                lifetime_ms: number("max-life-time-period")?,
            });
        }
        if options.has("describe") {
            return Ok(TokenCommand::Describe { owners });
        }
        let hmac = BASE64_STANDARD.decode(options.value("hmac")?.unwrap_or_default());
        let hmac = hmac.map_err(|error| format!("--hmac is not valid Base64: {error}"))?;
        let hmac = Bytes::from(hmac);
        Ok(if options.has("renew") {
            TokenCommand::Renew {
                hmac,
                period_ms: number("renew-time-period")?,
            }
        } else {
            TokenCommand::Expire {
                hmac,
                period_ms: number("expiry-time-period")?,
            }
        })
    }

    fn announce(&self) {
        let line = match self {
            TokenCommand::Create {
                renewers,
                lifetime_ms,
                ..
            } => format!(
                "Calling create token operation with renewers :[{}] , max-life-time-period :{lifetime_ms}",
                renewers.join(", ")
            ),
            TokenCommand::Renew { hmac, period_ms } => format!(
                "Calling renew token operation with hmac :{} , renew-time-period :{period_ms}",
                BASE64_STANDARD.encode(hmac)
            ),
            TokenCommand::Expire { hmac, period_ms } => format!(
                "Calling expire token operation with hmac :{} , expire-time-period :{period_ms}",
                BASE64_STANDARD.encode(hmac)
            ),
            TokenCommand::Describe { owners } if owners.is_empty() => {
                "Calling describe token operation for current user.".into()
            }
            TokenCommand::Describe { owners } => format!(
                "Calling describe token operation for owners: [{}]",
                owners.join(", ")
            ),
        };
        out(format_args!("{line}\n"));
    }

    async fn execute(self, mut client: Client) -> Result<(), Error> {
        match self {
            TokenCommand::Create {
                owner,
                renewers,
                lifetime_ms,
            } => create(&mut client, owner.as_deref(), &renewers, lifetime_ms).await,
            TokenCommand::Renew {
                hmac,
                period_ms: renew_period_ms,
            } => {
                let request = RenewDelegationTokenRequest {
                    hmac,
                    renew_period_ms,
                };
                let response = client
                    .call("renewDelegationToken", Target::Controller, &request)
                    .await?;
                check_code(response.error_code)?;
                print_expiry("renew", response.expiry_timestamp_ms);
                Ok(())
            }
            TokenCommand::Expire {
                hmac,
                period_ms: expiry_time_period_ms,
            } => {
                let request = ExpireDelegationTokenRequest {
                    hmac,
                    expiry_time_period_ms,
                };
                let response = client
                    .call("expireDelegationToken", Target::Controller, &request)
                    .await?;
                check_code(response.error_code)?;
                print_expiry("expire", response.expiry_timestamp_ms);
                Ok(())
            }
            TokenCommand::Describe { owners } => describe(&mut client, &owners).await,
        }
    }
}

/// The responses have no messages, so these are chosen by the error code.
fn check_code(code: i16) -> Result<(), Error> {
    let text = match ErrorCode::from_code(code) {
        Some(ErrorCode::DelegationTokenAuthDisabled) => "Delegation Token feature is not enabled.",
        Some(ErrorCode::DelegationTokenNotFound) => "Delegation Token is not found on server.",
        Some(ErrorCode::DelegationTokenOwnerMismatch) => {
            "Specified Principal is not valid Owner/Renewer."
        }
        Some(ErrorCode::DelegationTokenRequestNotAllowed) => {
            "Delegation Token requests are not allowed on PLAINTEXT/1-way SSL channels and on delegation token authenticated channels."
        }
        Some(ErrorCode::DelegationTokenAuthorizationFailed) => {
            "Delegation Token authorization failed."
        }
        Some(ErrorCode::DelegationTokenExpired) => "Delegation Token is expired.",
        Some(ErrorCode::InvalidPrincipalType) => "Supplied principalType is not supported.",
        _ => return Error::check(code, None),
    };
    Error::check(code, Some(text))
}

fn print_expiry(operation: &str, at_ms: i64) {
    out(format_args!(
        "Completed {operation} operation. New expiry date : {}",
        format_minute(at_ms)
    ));
}

/// `2026-12-20T16:38` (UTC).
fn format_minute(ms: i64) -> String {
    let text = output::timestamp(ms).replace(' ', "T");
    text.rsplit_once(':')
        .map_or("", |(minute, _)| minute)
        .into()
}

/// Type and name of `User:alice`.
fn split_principal(principal: &str) -> (Str, Str) {
    let (kind, name) = principal.split_once(':').unwrap_or(("User", principal));
    (Str::copy(kind), Str::copy(name))
}

async fn create(
    client: &mut Client,
    owner: Option<&str>,
    renewers: &[String],
    max_lifetime_ms: i64,
) -> Result<(), Error> {
    let renewer = |principal: &String| {
        let (principal_type, principal_name) = split_principal(principal);
        CreatableRenewers {
            principal_type,
            principal_name,
        }
    };
    let (owner_principal_type, owner_principal_name) = owner.map(split_principal).unzip();
    let request = CreateDelegationTokenRequest {
        owner_principal_type,
        owner_principal_name,
        renewers: renewers.iter().map(renewer).collect(),
        max_lifetime_ms,
    };
    let created = client
        .call("createDelegationToken", Target::Controller, &request)
        .await?;
    check_code(created.error_code)?;
    out(format_args!(
        "Created delegation token with tokenId : {}\n",
        created.token_id
    ));
    let renewer = |renewer: &CreatableRenewers| DescribedDelegationTokenRenewer {
        principal_type: renewer.principal_type.clone(),
        principal_name: renewer.principal_name.clone(),
    };
    show(&[DescribedDelegationToken {
        renewers: request.renewers.iter().map(renewer).collect(),
        principal_type: created.principal_type,
        principal_name: created.principal_name,
        token_requester_principal_type: created.token_requester_principal_type,
        token_requester_principal_name: created.token_requester_principal_name,
        issue_timestamp: created.issue_timestamp_ms,
        expiry_timestamp: created.expiry_timestamp_ms,
        max_timestamp: created.max_timestamp_ms,
        token_id: created.token_id,
        hmac: created.hmac,
    }]);
    Ok(())
}

/// Without owners it shows all tokens that the user may see, as Kafka's help says. Kafka's own tool shows none.
async fn describe(client: &mut Client, owners: &[String]) -> Result<(), Error> {
    let owner = |principal: &String| {
        let (principal_type, principal_name) = split_principal(principal);
        DescribeDelegationTokenOwner {
            principal_type,
            principal_name,
        }
    };
    let owners = (!owners.is_empty()).then(|| owners.iter().map(owner).collect());
    let request = DescribeDelegationTokenRequest { owners };
    let response = client
        .call("describeDelegationToken", Target::Any, &request)
        .await?;
    check_code(response.error_code)?;
    out(format_args!(
        "Total number of tokens : {}",
        response.tokens.len()
    ));
    show(&response.tokens);
    Ok(())
}

fn show(tokens: &[DescribedDelegationToken]) {
    let row = |columns: [&str; 8]| {
        let [id, hmac, owner, requester, renewers, issued, expires, last] = columns;
        format!(
            "\n{id:<15} {hmac:<30} {owner:<15} {requester:<15} {renewers:<25} {issued:<15} {expires:<15} {last:<15}\n"
        )
    };
    let mut text = row([
        "TOKENID",
        "HMAC",
        "OWNER",
        "REQUESTER",
        "RENEWERS",
        "ISSUEDATE",
        "EXPIRYDATE",
        "MAXDATE",
    ]);
    for token in tokens {
        let principal = |kind: &Str, name: &Str| format!("{kind}:{name}");
        let renewers = token.renewers.iter();
        let renewers: Vec<String> = renewers
            .map(|renewer| principal(&renewer.principal_type, &renewer.principal_name))
            .collect();
        text += &row([
            &token.token_id,
            &BASE64_STANDARD.encode(&token.hmac),
            &principal(&token.principal_type, &token.principal_name),
            &principal(
                &token.token_requester_principal_type,
                &token.token_requester_principal_name,
            ),
            &format!("[{}]", renewers.join(", ")),
            &format_minute(token.issue_timestamp),
            &format_minute(token.expiry_timestamp),
            &format_minute(token.max_timestamp),
        ]);
    }
    out(text);
}
