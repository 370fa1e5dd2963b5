// Package compat lets the module build with the oldest Go and the oldest libraries in go.mod.
package compat

import (
	"reflect"
	"sync"
)

// Go is WaitGroup.Go of Go 1.25.
func Go(tasks *sync.WaitGroup, task func()) {
	tasks.Add(1)
	go func() {
		defer tasks.Done()
		task()
	}()
}

// Clear zeroes a field of a library's struct, if the library's version has that field.
func Clear[T any](config *T, name string) {
	if field := reflect.ValueOf(config).Elem().FieldByName(name); field.IsValid() {
		field.SetZero()
	}
}
