//! The settings of krb5.conf: the default realm, and the principals of services on other hosts.
#![allow(unsafe_code)]

use std::ffi::{CStr, CString, c_char};
use std::net::IpAddr;
use std::ptr::null_mut;

use milena_auth::KerberosError;

use crate::library::{Functions, Handle, functions};
use crate::status::{c_string, with_advice};

/// A library context with the current contents of krb5.conf.
pub struct Settings {
    pub library: &'static Functions,
    pub context: Handle,
}

impl Drop for Settings {
    fn drop(&mut self) {
        // SAFETY: `read` created the context, and this value owns it.
        unsafe { (self.library.krb5_free_context)(self.context) }
    }
}

impl Settings {
    pub fn read() -> Result<Settings, KerberosError> {
        let library = functions()?;
        let mut context = null_mut();
        // SAFETY: `context` lives as long as the call.
        let code = unsafe { (library.krb5_init_context)(&mut context) };
        let settings = Settings { library, context };
        settings
            .check(code)
            .map_err(|reason| KerberosError::Failed(format!("krb5.conf: {reason}")))?;
        Ok(settings)
    }

    pub fn check(&self, code: i32) -> Result<(), KerberosError> {
        if code == 0 {
            return Ok(());
        }
        // SAFETY: the library returns a NUL-terminated string, which is freed after it has been copied.
        let reason = unsafe {
            let message = (self.library.krb5_get_error_message)(self.context, code);
            let text = copied(message);
            (self.library.krb5_free_error_message)(self.context, message);
            text
        };
        Err(with_advice(reason))
    }

    pub fn default_realm(&self) -> Result<String, KerberosError> {
        let mut realm = null_mut();
        // SAFETY: as in `check`.
        unsafe {
            self.check((self.library.krb5_get_default_realm)(
                self.context,
                &mut realm,
            ))?;
            let text = copied(realm);
            (self.library.krb5_free_default_realm)(self.context, realm);
            Ok(text)
        }
    }

    /// The system's default keytab.
    pub fn default_keytab(&self) -> Result<String, KerberosError> {
        let mut name: [c_char; 1024] = [0; 1024];
        // SAFETY: the library writes a NUL-terminated string of at most the given size.
        unsafe {
            let code = (self.library.krb5_kt_default_name)(self.context, name.as_mut_ptr(), 1024);
            self.check(code)?;
            Ok(copied(name.as_ptr()))
        }
    }

    /// The principal of a service on a host, formed as in Java: a short host name is expanded if the resolver knows the
    /// full name, and an address is replaced by its name. The realm comes from the `domain_realm` section, or is the
    /// default realm.
    pub fn service(&self, service: &str, host: &str) -> Result<String, KerberosError> {
        let host = host.to_lowercase();
        let canonical = self
            .canonical_name(&host)
            .unwrap_or_default()
            .to_lowercase();
        let is_longer = canonical
            .strip_prefix(&host)
            .is_some_and(|rest| rest.starts_with('.'));
        let is_address = host.parse::<IpAddr>().is_ok();
        let host = if !canonical.is_empty() && (is_longer || is_address) {
            canonical
        } else {
            host
        };
        Ok(match self.realm_of(&host)? {
            realm if realm.is_empty() => format!("{service}/{host}"),
            realm => format!("{service}/{host}@{realm}"),
        })
    }

    fn canonical_name(&self, host: &str) -> Option<String> {
        let host = CString::new(host).ok()?;
        let mut name = null_mut();
        // SAFETY: as in `check`, and `host` is NUL-terminated.
        unsafe {
            let code = (self.library.krb5_expand_hostname)(self.context, host.as_ptr(), &mut name);
            self.check(code).ok()?;
            let text = copied(name);
            (self.library.krb5_free_string)(self.context, name);
            Some(text)
        }
    }

    fn realm_of(&self, host: &str) -> Result<String, KerberosError> {
        let host = c_string(host)?;
        let mut realms = null_mut();
        // SAFETY: as in `check`. The list has at least one realm, which may be empty.
        unsafe {
            let code = (self.library.krb5_get_host_realm)(self.context, host.as_ptr(), &mut realms);
            self.check(code)?;
            let text = copied(*realms);
            (self.library.krb5_free_host_realm)(self.context, realms);
            Ok(text)
        }
    }
}

/// Copies a C string. A null pointer gives an empty string.
///
/// # Safety
///
/// `text` must be null or NUL-terminated.
unsafe fn copied(text: *const c_char) -> String {
    if text.is_null() {
        String::new()
    } else {
        // SAFETY: guaranteed by the caller.
        unsafe { CStr::from_ptr(text) }
            .to_string_lossy()
            .into_owned()
    }
}
