//! The credentials of an identity, and principal names.
#![allow(unsafe_code)]

use std::ptr::{null, null_mut};
use std::time::Duration;

use milena_auth::{Identity, KerberosError};

use crate::library::{Functions, Handle, KeyValue, KeyValues, ONLY_KERBEROS, PRINCIPAL, functions};
use crate::realm::Settings;
use crate::status::{borrow_buffer, c_string, check};

/// A principal's name.
pub struct Name {
    library: &'static Functions,
    pub handle: Handle,
}

impl Drop for Name {
    fn drop(&mut self) {
        // SAFETY: the library created the name, and this value owns it.
        unsafe { (self.library.gss_release_name)(&mut 0, &mut self.handle) };
    }
}

impl Name {
    pub fn principal(text: &str) -> Result<Name, KerberosError> {
        let library = functions()?;
        let mut minor = 0;
        let mut handle = null_mut();
        // SAFETY: all pointers are valid for the duration of the call.
        let major = unsafe {
            (library.gss_import_name)(
                &mut minor,
                &borrow_buffer(text.as_bytes()),
                &PRINCIPAL,
                &mut handle,
            )
        };
        check(library, (major, minor))
            .map_err(|reason| KerberosError::Failed(format!("{text}: {reason}")))?;
        Ok(Name { library, handle })
    }
}

/// Keys or tickets.
pub struct Credential {
    library: &'static Functions,
    pub handle: Handle,
}

// SAFETY: the library is thread-safe, and a credential may be used by any one thread at a time.
unsafe impl Send for Credential {}

impl Drop for Credential {
    fn drop(&mut self) {
        // SAFETY: the library created the credential, and this value owns it.
        unsafe { (self.library.gss_release_cred)(&mut 0, &mut self.handle) };
    }
}

/// The values of `gss_cred_usage_t`.
#[derive(Clone, Copy)]
enum Usage {
    Connect = 1,
    Accept = 2,
}

impl Credential {
    /// The keys that decrypt clients' tickets.
    pub fn for_accept(identity: &Identity) -> Result<Credential, KerberosError> {
        let keytab = keytab(identity.keytab.as_deref().unwrap_or_default())?;
        // `auth` has its own replay cache. The library's is a file that all programs of this user share, and all logins
        // would fail if it were not writable.
        let store = [("keytab", keytab.as_str()), ("rcache", "none:")];
        let credential = Credential::acquire(identity, Usage::Accept, &store, None);
        credential.map_err(|reason| KerberosError::Failed(format!("the keytab {keytab}: {reason}")))
    }

    /// The remaining lifetime of the tickets from `kinit`.
    pub fn cached_lifetime(identity: &Identity) -> Result<Duration, KerberosError> {
        let path = identity.ticket_cache.as_deref().unwrap_or_default();
        let mut seconds = 0;
        Credential::from_cache(identity, path, Some(&mut seconds))?;
        Ok(Duration::from_secs(seconds.into()))
    }

    fn from_cache(
        identity: &Identity,
        path: &str,
        seconds: Option<&mut u32>,
    ) -> Result<Credential, KerberosError> {
        let store = [("ccache", path)];
        // Without a path, the user's default cache is used.
        let store = if path.is_empty() { &[][..] } else { &store[..] };
        Credential::acquire(identity, Usage::Connect, store, seconds)
    }

    /// The tickets for this process's logins: those from `kinit`, or else new ones that are obtained with the keytab.
    pub fn for_connect(identity: &Identity) -> Result<Credential, KerberosError> {
        let cached = identity.ticket_cache.as_deref();
        let cached = cached.map(|path| Credential::from_cache(identity, path, None));
        let keytab = match (cached, &identity.keytab) {
            (Some(Ok(credential)), _) => return Ok(credential),
            (Some(Err(reason)), None) => return Err(reason),
            (_, path) => keytab(path.as_deref().unwrap_or_default())?,
        };
        // The tickets stay in memory, in one cache for each principal and keytab. The library replaces them after half
        // of their lifetime.
        let principal = identity.principal.as_deref().unwrap_or_default();
        let cache = format!("MEMORY:{principal} {keytab}");
        let store = [("client_keytab", keytab.as_str()), ("ccache", &cache)];
        Credential::acquire(identity, Usage::Connect, &store, None).map_err(|reason| {
            // If the keytab lacks the key, the library misleadingly reports that there are no tickets.
            let no_key = Credential::for_accept(identity).err();
            no_key
                .unwrap_or_else(|| KerberosError::Failed(format!("the keytab {keytab}: {reason}")))
        })
    }

    /// `seconds` receives the lifetime of the credential.
    fn acquire(
        identity: &Identity,
        usage: Usage,
        store: &[(&str, &str)],
        seconds: Option<&mut u32>,
    ) -> Result<Credential, KerberosError> {
        let library = functions()?;
        let name = identity
            .principal
            .as_deref()
            .map(Name::principal)
            .transpose()?;
        let texts = store
            .iter()
            .map(|(key, value)| Ok((c_string(key)?, c_string(value)?)));
        let texts = texts.collect::<Result<Vec<_>, KerberosError>>()?;
        let elements = texts.iter().map(|(key, value)| KeyValue {
            key: key.as_ptr(),
            value: value.as_ptr(),
        });
        let elements: Vec<KeyValue> = elements.collect();
        let values = KeyValues {
            count: elements.len() as u32,
            elements: elements.as_ptr(),
        };
        let values = if elements.is_empty() {
            null()
        } else {
            &raw const values
        };
        let name = name.as_ref().map_or(null_mut(), |name| name.handle);
        let mut minor = 0;
        let mut handle = null_mut();
        // SAFETY: each pointer is valid for the duration of the call, or is null where the API allows that.
        let major = unsafe {
            (library.gss_acquire_cred_from)(
                &mut minor,
                name,
                u32::MAX,
                &ONLY_KERBEROS,
                usage as i32,
                values,
                &mut handle,
                null_mut(),
                seconds.map_or(null_mut(), |seconds| seconds),
            )
        };
        check(library, (major, minor))?;
        Ok(Credential { library, handle })
    }
}

fn keytab(path: &str) -> Result<String, KerberosError> {
    if path.is_empty() {
        Settings::read()?.default_keytab()
    } else {
        Ok(format!("FILE:{path}"))
    }
}
