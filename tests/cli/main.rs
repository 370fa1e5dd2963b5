//! The real `outbox` binary, run on temporary folders as a person or a supervisor would.

mod bad_config;
mod bad_store;
mod blue_green;
mod broker;
mod broker_kills;
mod broker_load;
mod brokers;
mod capture;
mod cloud;
mod connecting;
mod consumers;
mod delivery_state;
mod demo;
mod documents;
mod drain;
mod foreign_broker;
mod harness;
mod inputs;
mod installed;
mod letters;
mod log;
mod migrate;
#[cfg(feature = "mysql")]
mod mysql;
mod older_file;
mod operating;
mod operator;
mod prepared;
mod reconcile;
mod relay;
mod releases;
mod repair;
mod rolling_upgrade;
mod send;
mod setup;
mod week;
