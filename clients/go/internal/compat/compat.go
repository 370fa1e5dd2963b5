// Package compat lets the module build with the oldest libraries in go.mod.
package compat

import "reflect"

// Clear zeroes a field of a library's struct, if the library's version has that field.
func Clear[T any](config *T, name string) {
	if field := reflect.ValueOf(config).Elem().FieldByName(name); field.IsValid() {
		field.SetZero()
	}
}
