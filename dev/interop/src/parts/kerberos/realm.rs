//! A private Kerberos realm: MIT's KDC on loopback, with its files in a temporary directory.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::parts::prerequisites;

const PROGRAMS: [&str; 4] = ["kdb5_util", "kadmin.local", "krb5kdc", "kinit"];
pub const NAME: &str = "EXAMPLE.COM";

/// Dropping it stops the KDC.
pub struct Realm {
    root: tempfile::TempDir,
    kdc: Option<Child>,
}

impl Drop for Realm {
    fn drop(&mut self) {
        if let Some(kdc) = &mut self.kdc {
            let _ = kdc.kill();
            let _ = kdc.wait();
        }
    }
}

impl Realm {
    /// Starts a realm with these principals and a keytab for each.
    pub fn start(principals: &[&str]) -> Result<Realm, String> {
        prerequisites::programs(&PROGRAMS)?;
        let mut realm = Realm {
            root: milena_testkit::temp_dir(),
            kdc: None,
        };
        let [port] = milena_testkit::free_ports();
        realm.write_files(port)?;
        realm.command("kdb5_util", &["create", "-s", "-r", NAME, "-P", "master"])?;
        for name in principals {
            let add = format!("addprinc -randkey {name}");
            realm.command("kadmin.local", &["-q", &add])?;
            let keytab = realm.keytab(name);
            let key = format!("ktadd -k {} {name}", keytab.display());
            realm.command("kadmin.local", &["-q", &key])?;
        }
        let mut kdc = realm.with_files("krb5kdc");
        let kdc = kdc.arg("-n").stdin(Stdio::null()).stdout(Stdio::null());
        let kdc = kdc.stderr(Stdio::null());
        realm.kdc = Some(kdc.spawn().map_err(|error| format!("krb5kdc: {error}"))?);
        Ok(realm)
    }

    fn write_files(&self, port: u16) -> Result<(), String> {
        let root = self.root.path().display();
        let client = format!(
            "[libdefaults]\n default_realm = {NAME}\n dns_lookup_kdc = false\n dns_lookup_realm = false\n \
             udp_preference_limit = 1\n[realms]\n {NAME} = {{\n  kdc = 127.0.0.1:{port}\n }}\n"
        );
        let server = format!(
            "[kdcdefaults]\n kdc_listen = 127.0.0.1:{port}\n kdc_tcp_listen = 127.0.0.1:{port}\n[realms]\n {NAME} = {{\n  \
             database_name = {root}/principal\n  key_stash_file = {root}/stash\n  acl_file = {root}/acl\n }}\n\
             [logging]\n kdc = FILE:{root}/kdc.log\n admin_server = FILE:{root}/admin.log\n"
        );
        let write = |path: PathBuf, text| fs::write(path, text).map_err(|error| error.to_string());
        write(self.krb5_conf(), client)?;
        write(self.path("kdc.conf"), server)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    pub fn krb5_conf(&self) -> PathBuf {
        self.path("krb5.conf")
    }

    /// The keytab of a principal: `kafka/localhost`.
    pub fn keytab(&self, principal: &str) -> PathBuf {
        self.path(&format!("{}.keytab", principal.replace('/', "-")))
    }

    /// Obtains tickets with `kinit` that are valid for `seconds`.
    pub fn tickets(&self, principal: &str, seconds: u32) -> Result<PathBuf, String> {
        let cache = self.path(&format!("tickets-{seconds}"));
        let [keytab, path] =
            [self.keytab(principal), cache.clone()].map(|p| p.display().to_string());
        let lifetime = format!("{seconds}s");
        let args = ["-l", &lifetime, "-c", &path, "-k", "-t", &keytab, principal];
        self.command("kinit", &args).map(|()| cache)
    }

    fn with_files(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.env("KRB5_CONFIG", self.krb5_conf());
        command.env("KRB5_KDC_PROFILE", self.path("kdc.conf"));
        command
    }

    fn command(&self, program: &str, args: &[&str]) -> Result<(), String> {
        let output = self.with_files(program).args(args).output();
        let output = output.map_err(|error| format!("{program}: {error}"))?;
        if output.status.success() {
            Ok(())
        } else {
            let reason = String::from_utf8_lossy(&output.stderr);
            Err(format!("{program} {args:?}: {reason}"))
        }
    }
}

/// Returns the configuration line for a keytab login.
pub fn by_keytab(keytab: &Path, principal: &str) -> String {
    format!(
        "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true keyTab=\"{}\" principal=\"{principal}@{NAME}\";",
        keytab.display()
    )
}
