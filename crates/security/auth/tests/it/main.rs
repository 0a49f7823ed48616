//! Both sides of logins, and ACLs against a model.

mod acl_model;
mod arbitrary_input;
mod forwarded;
mod host;
mod kerberos;
mod own_tokens;
mod sessions;
mod signed;
mod start;
