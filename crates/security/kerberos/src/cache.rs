//! The credential cache in which `kinit` stores tickets.
#![allow(unsafe_code)]

use std::ptr::{null, null_mut};

use milena_auth::KerberosError;

use crate::library::{Handle, Ticket};
use crate::realm::Settings;
use crate::status::c_string;

pub struct Cache {
    settings: Settings,
    cache: Handle,
    /// The principal that owns the tickets.
    owner: Handle,
}

impl Drop for Cache {
    fn drop(&mut self) {
        let Settings {
            library, context, ..
        } = &self.settings;
        // SAFETY: the library created both handles, and this value owns them.
        unsafe {
            if !self.owner.is_null() {
                (library.krb5_free_principal)(*context, self.owner);
            }
            if !self.cache.is_null() {
                (library.krb5_cc_close)(*context, self.cache);
            }
        }
    }
}

impl Cache {
    /// An empty path means the user's default cache.
    pub fn open(path: &str) -> Result<Cache, KerberosError> {
        let mut opened = Cache {
            settings: Settings::read()?,
            cache: null_mut(),
            owner: null_mut(),
        };
        let library = opened.settings.library;
        let context = opened.settings.context;
        let name = c_string(path)?;
        // SAFETY: all pointers are valid for the duration of the call.
        let code = unsafe {
            if path.is_empty() {
                (library.krb5_cc_default)(context, &mut opened.cache)
            } else {
                (library.krb5_cc_resolve)(context, name.as_ptr(), &mut opened.cache)
            }
        };
        opened.settings.check(code)?;
        // SAFETY: as above, and the cache is open.
        let code =
            unsafe { (library.krb5_cc_get_principal)(context, opened.cache, &mut opened.owner) };
        opened.settings.check(code)?;
        Ok(opened)
    }

    /// Renews the ticket at the KDC and replaces the contents of the cache with it, like `kinit -R`.
    pub fn renew(&self) -> Result<(), KerberosError> {
        let Cache {
            settings,
            cache,
            owner,
        } = self;
        let library = settings.library;
        let context = settings.context;
        let mut ticket = Ticket::EMPTY;
        // SAFETY: `ticket` has the size of `krb5_creds`. The library fills it and then frees its contents.
        unsafe {
            let code =
                (library.krb5_get_renewed_creds)(context, &mut ticket, *owner, *cache, null());
            settings.check(code)?;
            let code = match (library.krb5_cc_initialize)(context, *cache, *owner) {
                0 => (library.krb5_cc_store_cred)(context, *cache, &mut ticket),
                code => code,
            };
            (library.krb5_free_cred_contents)(context, &mut ticket);
            settings.check(code)
        }
    }
}
