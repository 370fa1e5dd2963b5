// Package schema holds the scripts that install or upgrade the outbox. `cargo xtask schema` writes
// them.
//
// The linker drops a script that a program never runs, as long as no initializer refers to it.
package schema

import _ "embed"

// Postgres is one statement, which does nothing if the schema is current.
//
//go:embed postgres.sql
var Postgres string

// MySQL is a script for the mysql client.
//
//go:embed mysql.sql
var MySQL string
