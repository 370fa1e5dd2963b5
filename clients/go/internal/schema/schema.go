// Package schema holds the scripts that install or upgrade the outbox. `cargo xtask schema` writes
// them.
//
// The linker drops a script that a program never runs, as long as no initializer refers to it.
package schema

import (
	_ "embed"
	"fmt"
	"strconv"
	"strings"
	"unicode"
)

// Postgres is one statement, which does nothing if the schema is current.
//
//go:embed postgres.sql
var Postgres string

// MySQL is a script for the mysql client.
//
//go:embed mysql.sql
var MySQL string

// Version returns a script's version, which is the last number in its first line.
func Version(script string) int {
	title, _, _ := strings.Cut(script, "\n")
	numbers := strings.FieldsFunc(title, func(r rune) bool { return !unicode.IsDigit(r) })
	version, _ := strconv.Atoi(numbers[len(numbers)-1])
	return version
}

// Require fails unless the script installs at least that version.
func Require(script string, version int) error {
	if own := Version(script); version < 1 || version > own {
		return fmt.Errorf("commitsend: schema version %d is required, but this module has versions 1 to %d. "+
			"Hint: upgrade the module. PostgreSQL and MySQL have separate version numbers", version, own)
	}
	return nil
}
