use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use milena_net::LoginStep;

use super::*;

const MODULES: &str = "org.apache.kafka.common.security";

fn logins(mechanism: &str, line: &str) -> Result<Option<Logins>, String> {
    logins_with(&[
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", mechanism),
        ("sasl.jaas.config", line),
    ])
}

fn logins_with(keys: &[(&str, &str)]) -> Result<Option<Logins>, String> {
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
fn what_can_not_log_in_is_said_by_its_key() {
    let sasl = ("security.protocol", "SASL_SSL");
    let plain = ("sasl.mechanism", "PLAIN");
    for (keys, why) in [
        (
            &[("security.protocol", "TLS")][..],
            "security.protocol=TLS is not one of",
        ),
        (
            &[sasl],
            "sasl.mechanism=GSSAPI needs sasl.jaas.config with Krb5LoginModule",
        ),
        (
            &[sasl, plain],
            "sasl.mechanism=PLAIN needs sasl.jaas.config",
        ),
        (
            &[
                sasl,
                plain,
                ("sasl.jaas.config", "com.sun.JndiLoginModule required;"),
            ],
            "sasl.jaas.config: com.sun.JndiLoginModule is not one of Kafka's login modules",
        ),
        (
            &[
                sasl,
                plain,
                ("sasl.jaas.config", "PlainLoginModule required username=a;"),
            ],
            "sasl.jaas.config: PlainLoginModule has no option password",
        ),
        (
            &[
                sasl,
                (
                    "sasl.jaas.config",
                    "Krb5LoginModule required useTicketCache=true;",
                ),
            ],
            "this build has no Kerberos (GSSAPI)",
        ),
        (
            &[sasl, plain, ("sasl.login.class", "a.B")],
            "sasl.login.class=a.B is a Java class",
        ),
    ] {
        let said = logins_with(keys).err().unwrap_or_default();
        assert!(said.starts_with(why), "{said}");
    }
}
