//! The programs of `examples/python`, which use SQL without a client package.

mod child;
mod consumers;
mod enqueue;
mod http;
mod languages;
mod prepared;
