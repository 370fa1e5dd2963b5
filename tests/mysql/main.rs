//! The store and the inbox on MySQL and MariaDB.

mod conformance;
