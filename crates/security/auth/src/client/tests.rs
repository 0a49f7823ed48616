use std::assert_matches;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use milena_connection::LoginStep;

use super::*;

const MODULES: &str = "org.apache.kafka.common.security";

fn logins(mechanism: &str, line: &str) -> Result<Option<Logins>, SaslConfigError> {
    logins_with(&[
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", mechanism),
        ("sasl.jaas.config", line),
    ])
}

fn logins_with(keys: &[(&str, &str)]) -> Result<Option<Logins>, SaslConfigError> {
    let get = |key: &str| {
        keys.iter()
            .find(|(k, _)| *k == key)
            .map(|(_, v)| (*v).to_owned())
    };
    let kerberos: Arc<dyn Kerberos> = Arc::new(crate::NoKerberos);
    Logins::new(&get, [7; 32], &kerberos)
}

fn first(logins: &Logins, now: Now) -> String {
    let step = logins.begin("localhost", now).step(None, now.mono);
    let Ok(LoginStep::Send(message)) = step else {
        panic!("{step:?}");
    };
    String::from_utf8(message.to_vec()).unwrap()
}

#[test]
fn first_messages_have_kafkas_forms() {
    let now = Now::from_millis(0, 1_000_000);
    let line =
        format!("{MODULES}.plain.PlainLoginModule required username=\"alice\" password=\"a b\";");
    let plain = logins("PLAIN", &line).unwrap().unwrap();
    assert_eq!(first(&plain, now), "\0alice\0a b");
    let line = format!(
        "{MODULES}.scram.ScramLoginModule required username=\"a,b\" password=\"x\" tokenauth=\"true\";"
    );
    let scram = logins("SCRAM-SHA-512", &line).unwrap().unwrap();
    let messages = [(); 2].map(|()| first(&scram, now));
    assert!(messages[0].starts_with("n,,n=a=2Cb,r="), "{}", messages[0]);
    assert!(messages[0].ends_with(",tokenauth=true"), "{}", messages[0]);
    assert_ne!(messages[0], messages[1], "a nonce comes once");
    let line = format!(
        "{MODULES}.oauthbearer.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub=\"bob\" \
         unsecuredLoginListClaim_scope=\"|a|b\" unsecuredLoginExtension_team=\"red\";"
    );
    let bearer = logins("OAUTHBEARER", &line).unwrap().unwrap();
    let message = first(&bearer, now);
    let token = message.strip_prefix("n,,\x01auth=Bearer ").unwrap();
    let token = token.strip_suffix(".\x01team=red\x01\x01").unwrap();
    let claims = BASE64_URL_SAFE_NO_PAD
        .decode(token.split_once('.').unwrap().1)
        .unwrap();
    let claims: serde_json::Value = serde_json::from_slice(&claims).unwrap();
    let expected = serde_json::json!({"sub": "bob", "scope": ["a", "b"], "iat": 1000, "exp": 4600});
    assert_eq!(claims, expected);
}

#[test]
fn a_client_without_sasl_has_no_logins() {
    for protocol in [&[][..], &[("security.protocol", "SSL")]] {
        assert!(logins_with(protocol).unwrap().is_none());
    }
}

#[test]
fn values_are_trimmed() {
    let line = "PlainLoginModule required username=a password=\" b \";\n";
    let keys = [
        ("security.protocol", "SASL_SSL\t"),
        ("sasl.mechanism", "PLAIN "),
        ("sasl.jaas.config", line),
    ];
    let logins = logins_with(&keys).unwrap().unwrap();
    assert_eq!(first(&logins, Now::default()), "\0a\0 b ");
}

#[test]
fn an_unusable_configuration_is_reported_with_its_cause() {
    use SaslConfigError::{InvalidValue, Jaas, Missing, UnsupportedClass};
    let sasl = ("security.protocol", "SASL_SSL");
    let plain = ("sasl.mechanism", "PLAIN");
    let error = |keys: &[(&str, &str)]| logins_with(keys).err().unwrap();
    assert_matches!(
        error(&[("security.protocol", "TLS")]),
        InvalidValue { key, .. } if key == "security.protocol"
    );
    for keys in [&[sasl][..], &[sasl, plain]] {
        assert_matches!(error(keys), Missing { key, .. } if key == jaas::KEY);
    }
    assert_matches!(
        error(&[sasl, plain, ("sasl.login.class", "a.B")]),
        UnsupportedClass { class, .. } if class == "a.B"
    );
    let error = |mechanism, line| logins(mechanism, line).err().unwrap();
    assert_matches!(
        error("PLAIN", "com.example.Module required;"),
        Jaas {
            cause: JaasError::UnknownModule(_),
            ..
        }
    );
    assert_matches!(
        error("PLAIN", "PlainLoginModule required username=a;"),
        Jaas { cause: JaasError::MissingOption { option, .. }, .. } if option == "password"
    );
    assert_eq!(
        error("GSSAPI", "Krb5LoginModule required useTicketCache=true;"),
        crate::KerberosError::NotBuilt.into()
    );
}
