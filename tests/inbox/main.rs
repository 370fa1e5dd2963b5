//! The `inbox:` destination in the adapters' conformance suite, on PostgreSQL and MySQL.

mod cases;
mod mysql;
mod operator;
mod postgres;
mod stand;
