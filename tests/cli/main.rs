//! The real `outbox` binary, run on temporary folders as a person or a supervisor would.

#[cfg(feature = "test-brokers")]
mod avro;
mod bad_config;
mod bad_store;
mod blue_green;
mod broker;
mod broker_kills;
mod broker_load;
#[cfg(feature = "test-brokers")]
mod brokers;
mod capture;
mod cloud;
mod connecting;
mod consumers;
mod delivery_state;
mod demo;
mod documents;
mod drain;
mod effect;
mod erase;
mod foreign_broker;
mod harness;
mod held;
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
mod payloads;
mod prepared;
mod protect;
mod reconcile;
mod relay;
#[cfg(feature = "test-brokers")]
mod releases;
mod repair;
mod rolling_upgrade;
mod send;
mod setup;
mod showing;
mod stores;
mod timers;
mod verdict;
mod week;
