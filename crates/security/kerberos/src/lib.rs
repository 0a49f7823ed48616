//! `kerberos` implements `auth`'s Kerberos interface with MIT's `libgssapi_krb5`. The library is loaded when a
//! configuration first needs it, so the binary starts without it and builds without its headers. This crate makes no
//! decisions: `auth` decides who may log in and under which name.
//!
//! By default the library uses one keytab for the whole process. Here each login has its own keys
//! ([`Identity`](milena_auth::Identity)), so that listeners can have different principals.

#[cfg(feature = "gssapi")]
mod cache;
#[cfg(feature = "gssapi")]
mod context;
#[cfg(feature = "gssapi")]
mod credential;
#[cfg(feature = "gssapi")]
mod library;
#[cfg(feature = "gssapi")]
mod realm;
#[cfg(feature = "gssapi")]
mod status;
#[cfg(feature = "gssapi")]
mod system;

use std::sync::Arc;

use milena_auth::Kerberos;
use milena_config::SystemProperties;

/// The Kerberos library of this machine. If there is none, its calls return an error.
pub fn system() -> Arc<dyn Kerberos> {
    #[cfg(feature = "gssapi")]
    return Arc::new(system::System);
    #[cfg(not(feature = "gssapi"))]
    Arc::new(milena_auth::NoKerberos)
}

/// Points the library at the krb5.conf of `-Djava.security.krb5.conf`. Call it at the start of a program: it may
/// restart the program with the same arguments.
pub fn configure(options: &SystemProperties) -> std::io::Result<()> {
    #[cfg(feature = "gssapi")]
    if let Some(path) = &options.krb5_conf {
        system::set_config(path)?;
    }
    #[cfg(not(feature = "gssapi"))]
    let _ = options;
    Ok(())
}
