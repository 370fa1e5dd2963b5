//! Authentication and authorization.

mod access;
mod audit;
mod login;
mod managed;
mod producers;
mod publishers;
mod quotas;
pub mod rig;
mod tls;
mod unprivileged;
