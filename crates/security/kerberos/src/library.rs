//! The C declarations of `libgssapi_krb5` (RFC 2744 and MIT's extensions) and of `libkrb5`, which it depends on.
#![allow(unsafe_code)]

use std::ffi::{c_char, c_int, c_void};
use std::sync::OnceLock;

use libloading::Library;
use milena_auth::KerberosError;

/// The names under which the library is tried, and the error if none of them loads. It has had this name since version
/// 1.2 (2001).
#[cfg(not(target_os = "macos"))]
const LIBRARY: (&[&str], &str) = (
    &["libgssapi_krb5.so.2"],
    "libgssapi_krb5.so.2 is missing on this machine: install MIT Kerberos (libgssapi-krb5-2 on Debian, krb5-libs on Red Hat)",
);
/// The paths of Homebrew and MacPorts. The system's library of the same name is Heimdal, which lacks MIT's extensions.
#[cfg(all(target_os = "macos", target_arch = "aarch64"))]
const LIBRARY: (&[&str], &str) = (
    &[
        "/opt/homebrew/opt/krb5/lib/libgssapi_krb5.dylib",
        "/opt/local/lib/libgssapi_krb5.dylib",
    ],
    "libgssapi_krb5.dylib is missing on this machine: install MIT Kerberos (brew install krb5)",
);
/// On these machines the library packs its structures differently from the declarations below.
#[cfg(all(target_os = "macos", not(target_arch = "aarch64")))]
const LIBRARY: (&[&str], &str) = (
    &[],
    "Kerberos is not supported on Macs with an Intel processor",
);

pub const ESTABLISHED: u32 = 0;
pub const CONTINUE_NEEDED: u32 = 1;
pub const MUTUAL: u32 = 2;
pub const SEQUENCE: u32 = 8;
pub const INTEGRITY: u32 = 32;

/// An opaque pointer that belongs to the library.
pub type Handle = *mut c_void;

#[repr(C)]
pub struct Buffer {
    pub length: usize,
    pub value: *mut c_void,
}

#[repr(C)]
pub struct Oid {
    length: u32,
    elements: *const u8,
}

// SAFETY: it points to immutable static bytes.
unsafe impl Sync for Oid {}

#[repr(C)]
pub struct OidSet {
    pub count: usize,
    pub elements: *const Oid,
}

// SAFETY: as for `Oid`.
unsafe impl Sync for OidSet {}

#[repr(C)]
pub struct KeyValue {
    pub key: *const c_char,
    pub value: *const c_char,
}

#[repr(C)]
pub struct KeyValues {
    pub count: u32,
    pub elements: *const KeyValue,
}

/// `krb5_creds`, treated as opaque.
#[repr(C)]
pub struct Ticket([u64; 15]);

impl Ticket {
    pub const EMPTY: Ticket = Ticket([0; 15]);
}

const fn oid(bytes: &'static [u8]) -> Oid {
    Oid {
        length: bytes.len() as u32,
        elements: bytes.as_ptr(),
    }
}

/// 1.2.840.113554.1.2.2: the Kerberos mechanism.
pub static KERBEROS: Oid = oid(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02");
pub static ONLY_KERBEROS: OidSet = OidSet {
    count: 1,
    elements: &raw const KERBEROS,
};
/// 1.2.840.113554.1.2.2.1: the name type of a complete principal.
pub static PRINCIPAL: Oid = oid(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01");

/// Declares the table of functions and the code that loads it.
macro_rules! functions {
    ($($name:ident: fn($($argument:ty),*) $(-> $result:ty)?;)*) => {
        pub struct Functions {
            $(pub $name: unsafe extern "C" fn($($argument),*) $(-> $result)?,)*
        }

        impl Functions {
            /// The library must stay loaded for as long as the table exists.
            unsafe fn of(library: &Library) -> Result<Functions, libloading::Error> {
                Ok(Functions {
                    $($name: *unsafe { library.get(concat!(stringify!($name), "\0").as_bytes()) }?,)*
                })
            }
        }
    };
}

functions! {
    gss_import_name: fn(*mut u32, *const Buffer, *const Oid, *mut Handle) -> u32;
    gss_display_name: fn(*mut u32, Handle, *mut Buffer, *mut *const Oid) -> u32;
    gss_release_name: fn(*mut u32, *mut Handle) -> u32;
    gss_release_buffer: fn(*mut u32, *mut Buffer) -> u32;
    gss_display_status: fn(*mut u32, u32, c_int, *const Oid, *mut u32, *mut Buffer) -> u32;
    gss_acquire_cred_from: fn(*mut u32, Handle, u32, *const OidSet, c_int, *const KeyValues, *mut Handle, *mut Handle, *mut u32) -> u32;
    gss_release_cred: fn(*mut u32, *mut Handle) -> u32;
    gss_init_sec_context: fn(*mut u32, Handle, *mut Handle, Handle, *const Oid, u32, u32, Handle, *const Buffer, *mut *const Oid, *mut Buffer, *mut u32, *mut u32) -> u32;
    gss_accept_sec_context: fn(*mut u32, *mut Handle, Handle, *const Buffer, Handle, *mut Handle, *mut *const Oid, *mut Buffer, *mut u32, *mut u32, *mut Handle) -> u32;
    gss_delete_sec_context: fn(*mut u32, *mut Handle, *mut Buffer) -> u32;
    gss_wrap: fn(*mut u32, Handle, c_int, u32, *const Buffer, *mut c_int, *mut Buffer) -> u32;
    gss_unwrap: fn(*mut u32, Handle, *const Buffer, *mut Buffer, *mut c_int, *mut u32) -> u32;
    krb5_init_context: fn(*mut Handle) -> i32;
    krb5_free_context: fn(Handle);
    krb5_get_error_message: fn(Handle, i32) -> *const c_char;
    krb5_free_error_message: fn(Handle, *const c_char);
    krb5_get_default_realm: fn(Handle, *mut *mut c_char) -> i32;
    krb5_free_default_realm: fn(Handle, *mut c_char);
    krb5_expand_hostname: fn(Handle, *const c_char, *mut *mut c_char) -> i32;
    krb5_free_string: fn(Handle, *mut c_char);
    krb5_get_host_realm: fn(Handle, *const c_char, *mut *mut *mut c_char) -> i32;
    krb5_free_host_realm: fn(Handle, *const *mut c_char) -> i32;
    krb5_cc_default: fn(Handle, *mut Handle) -> i32;
    krb5_cc_resolve: fn(Handle, *const c_char, *mut Handle) -> i32;
    krb5_cc_get_principal: fn(Handle, Handle, *mut Handle) -> i32;
    krb5_cc_initialize: fn(Handle, Handle, Handle) -> i32;
    krb5_cc_store_cred: fn(Handle, Handle, *mut Ticket) -> i32;
    krb5_cc_close: fn(Handle, Handle) -> i32;
    krb5_get_renewed_creds: fn(Handle, *mut Ticket, Handle, Handle, *const c_char) -> i32;
    krb5_free_cred_contents: fn(Handle, *mut Ticket);
    krb5_free_principal: fn(Handle, Handle);
    krb5_kt_default_name: fn(Handle, *mut c_char, c_int) -> i32;
}

/// The library's functions. It is loaded at the first call and never unloaded.
pub fn functions() -> Result<&'static Functions, KerberosError> {
    static OPENED: OnceLock<Result<Functions, KerberosError>> = OnceLock::new();
    let open = || {
        let (names, missing) = LIBRARY;
        // SAFETY: the library's initializers are harmless. They also run in every program that links to it.
        let load = |&name| Some((name, unsafe { Library::new(name) }.ok()?));
        let loaded = names.iter().find_map(load);
        let (name, library) = loaded.ok_or_else(|| KerberosError::Unavailable(missing.into()))?;
        let library = Box::leak(Box::new(library));
        // SAFETY: the library is never unloaded, and the functions have had these types since version 1.15 (2016).
        let functions = unsafe { Functions::of(library) };
        functions.map_err(|error| {
            // Only the source has the loader's message, which names the function.
            let reason = std::error::Error::source(&error).unwrap_or(&error);
            KerberosError::Unavailable(format!("{name} is too old: {reason}"))
        })
    };
    OPENED
        .get_or_init(open)
        .as_ref()
        .map_err(KerberosError::clone)
}
