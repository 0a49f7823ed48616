//! The implementation of the [`Kerberos`] trait.
#![allow(unsafe_code)]

use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use milena_auth::{Context, Identity, Kerberos, KerberosError};

use crate::cache::Cache;
use crate::context::SecurityContext;
use crate::credential::{Credential, Name};
use crate::library::functions;
use crate::realm::Settings;

const CONFIG: &str = "KRB5_CONFIG";

#[derive(Debug)]
pub struct System;

impl Kerberos for System {
    fn check_available(&self) -> Result<(), KerberosError> {
        functions().map(drop)
    }

    fn default_realm(&self) -> Result<String, KerberosError> {
        Settings::read()?.default_realm()
    }

    fn tickets(&self, identity: &Identity, renew: bool) -> Result<Duration, KerberosError> {
        if renew {
            let path = identity.ticket_cache.as_deref().unwrap_or_default();
            Cache::open(path)?.renew()?;
        }
        Credential::cached_lifetime(identity)
    }

    fn accept(&self, identity: &Identity) -> Result<Box<dyn Context>, KerberosError> {
        Ok(Box::new(SecurityContext::new(
            Credential::for_accept(identity)?,
            None,
        )?))
    }

    fn connect(
        &self,
        identity: &Identity,
        service: &str,
        host: &str,
    ) -> Result<Box<dyn Context>, KerberosError> {
        let target = Settings::read()?.service(service, host)?;
        let credential = Credential::for_connect(identity)?;
        let context = SecurityContext::new(credential, Some(Name::principal(&target)?))?;
        Ok(Box::new(context))
    }
}

/// The library reads this path only from the environment, which may be changed only while there is a single thread.
/// If the threads cannot be counted, as on macOS, the program is restarted with the variable instead.
pub fn set_config(path: &Path) -> io::Result<()> {
    if std::env::var_os(CONFIG).is_some_and(|set| set == path) {
        return Ok(());
    }
    if std::fs::read_dir("/proc/self/task").is_ok_and(|threads| threads.count() == 1) {
        // SAFETY: there is no other thread that could read the environment at the same time.
        unsafe { std::env::set_var(CONFIG, path) };
        return Ok(());
    }
    let mut args = std::env::args_os();
    let name = args.next().unwrap_or_default();
    let program = std::env::current_exe().unwrap_or_else(|_| name.clone().into());
    Err(Command::new(program)
        .arg0(name)
        .args(args)
        .env(CONFIG, path)
        .exec())
}
