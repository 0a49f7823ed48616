//! One side of a GSS-API security context.
#![allow(unsafe_code)]

use std::ptr::null_mut;

use bytes::Bytes;
use milena_auth::{Context, KerberosError};

use crate::credential::{Credential, Name};
use crate::library::{
    CONTINUE_NEEDED, Functions, Handle, INTEGRITY, KERBEROS, MUTUAL, SEQUENCE, functions,
};
use crate::status::{OwnedBuffer, borrow_buffer, check};

pub struct SecurityContext {
    library: &'static Functions,
    credential: Credential,
    /// The service that this side connects to, or `None` on the accepting side.
    target: Option<Name>,
    context: Handle,
    peer: Option<String>,
    is_established: bool,
}

// SAFETY: the library is thread-safe, and a context may be used by any one thread at a time.
unsafe impl Send for SecurityContext {}

impl Drop for SecurityContext {
    fn drop(&mut self) {
        if !self.context.is_null() {
            // SAFETY: the library created the context, and this value owns it.
            unsafe { (self.library.gss_delete_sec_context)(&mut 0, &mut self.context, null_mut()) };
        }
    }
}

impl SecurityContext {
    pub fn new(
        credential: Credential,
        target: Option<Name>,
    ) -> Result<SecurityContext, KerberosError> {
        Ok(SecurityContext {
            library: functions()?,
            credential,
            target,
            context: null_mut(),
            peer: None,
            is_established: false,
        })
    }

    fn connect(&mut self, target: Handle, token: &[u8]) -> ((u32, u32), OwnedBuffer) {
        let mut minor = 0;
        let mut output = OwnedBuffer::none();
        // SAFETY: each pointer is valid for the duration of the call, or is null where the API allows that.
        let major = unsafe {
            (self.library.gss_init_sec_context)(
                &mut minor,
                self.credential.handle,
                &mut self.context,
                target,
                &KERBEROS,
                MUTUAL | SEQUENCE | INTEGRITY,
                0,
                null_mut(),
                &borrow_buffer(token),
                null_mut(),
                &mut output.0,
                null_mut(),
                null_mut(),
            )
        };
        ((major, minor), output)
    }

    fn accept(&mut self, token: &[u8]) -> ((u32, u32), OwnedBuffer) {
        let mut minor = 0;
        let mut output = OwnedBuffer::none();
        let mut peer = null_mut();
        // SAFETY: as in `connect`.
        let major = unsafe {
            (self.library.gss_accept_sec_context)(
                &mut minor,
                &mut self.context,
                self.credential.handle,
                &borrow_buffer(token),
                null_mut(),
                &mut peer,
                null_mut(),
                &mut output.0,
                null_mut(),
                null_mut(),
                null_mut(),
            )
        };
        if !peer.is_null() {
            let mut name = OwnedBuffer::none();
            // SAFETY: the library created the name, and it is released only here.
            unsafe {
                (self.library.gss_display_name)(&mut 0, peer, &mut name.0, null_mut());
                (self.library.gss_release_name)(&mut 0, &mut peer);
            }
            self.peer = Some(name.text(self.library)).filter(|name| !name.is_empty());
        }
        ((major, minor), output)
    }
}

impl Context for SecurityContext {
    fn step(&mut self, token: &[u8]) -> Result<Bytes, KerberosError> {
        let target = self.target.as_ref().map(|name| name.handle);
        let (codes, output) = match target {
            Some(target) => self.connect(target, token),
            None => self.accept(token),
        };
        let output = output.take(self.library);
        check(self.library, codes)?;
        self.is_established = codes.0 != CONTINUE_NEEDED;
        Ok(output)
    }

    fn is_established(&self) -> bool {
        self.is_established
    }

    fn peer(&self) -> Result<String, KerberosError> {
        let peer = self.peer.clone();
        peer.ok_or_else(|| KerberosError::Failed("the ticket has no client principal".into()))
    }

    fn wrap(&mut self, message: &[u8]) -> Result<Bytes, KerberosError> {
        let mut minor = 0;
        let mut wrapped = OwnedBuffer::none();
        // SAFETY: as in `connect`. The library returns an error for a null context.
        let major = unsafe {
            (self.library.gss_wrap)(
                &mut minor,
                self.context,
                0,
                0,
                &borrow_buffer(message),
                null_mut(),
                &mut wrapped.0,
            )
        };
        let wrapped = wrapped.take(self.library);
        check(self.library, (major, minor)).map(|()| wrapped)
    }

    fn unwrap(&mut self, message: &[u8]) -> Result<Bytes, KerberosError> {
        let mut minor = 0;
        let mut bare = OwnedBuffer::none();
        // SAFETY: as in `wrap`.
        let major = unsafe {
            (self.library.gss_unwrap)(
                &mut minor,
                self.context,
                &borrow_buffer(message),
                &mut bare.0,
                null_mut(),
                null_mut(),
            )
        };
        let bare = bare.take(self.library);
        check(self.library, (major, minor)).map(|()| bare)
    }
}
