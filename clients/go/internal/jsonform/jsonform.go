// Package jsonform encodes and decodes JSON payloads. encoding/json decides which members exist and
// what they are called. A walk over the JSON and the Go value or type checks or replaces values.
package jsonform

import (
	"bytes"
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"unicode/utf8"
)

var errInvalidText = errors.New("a string is not valid UTF-8. Hint: use a []byte")

// Portable returns the form that all client packages share. It rejects values that encoding/json
// would corrupt.
func Portable(v any) ([]byte, error) {
	encoded, err := Default(v)
	if err != nil {
		return nil, err
	}
	return walk(reflect.ValueOf(v), encoded)
}

// Default is encoding/json without HTML escaping.
func Default(v any) ([]byte, error) {
	var buffer bytes.Buffer
	encoder := json.NewEncoder(&buffer)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(v)
	return bytes.TrimSuffix(buffer.Bytes(), []byte("\n")), err
}

// walk returns the replacement of encoded, which is what encoding/json made of v.
func walk(v reflect.Value, encoded []byte) ([]byte, error) {
	for v.Kind() == reflect.Pointer || v.Kind() == reflect.Interface {
		v = v.Elem()
	}
	if !v.IsValid() || string(encoded) == "null" {
		return encoded, nil
	}
	if custom, ok := marshalerOf(v); ok {
		return portableCustom(v, custom, encoded)
	}
	switch kind := v.Kind(); {
	case kind == reflect.String && !utf8.ValidString(v.String()):
		return nil, errInvalidText
	case kind == reflect.Struct:
		if hidesContent(v) {
			return nil, fmt.Errorf("the type %s would be encoded as {}, because its marshaler takes a pointer. "+
				"Hint: use a *%[1]s", v.Type())
		}
		fields := fieldsOf(v.Type())
		return mapObject(encoded, func(name string, member []byte) ([]byte, error) {
			if index, ok := fields[name]; ok {
				return walk(v.FieldByIndex(index), member)
			}
			return member, nil
		})
	case kind == reflect.Map:
		values, err := valuesOf(v)
		if err != nil {
			return nil, err
		}
		return mapObject(encoded, func(name string, member []byte) ([]byte, error) {
			return walk(values[name], member)
		})
	case kind == reflect.Array && v.Type().Elem() == reflect.TypeFor[byte]():
		content := make([]byte, v.Len())
		for i := range content {
			content[i] = byte(v.Index(i).Uint())
		}
		return Default(content)
	case encoded[0] == '[':
		return mapArray(encoded, func(i int, item []byte) ([]byte, error) { return walk(v.Index(i), item) })
	case v.CanFloat():
		return encoded, nil
	}
	return quoteLargeInteger(encoded), nil
}

// mapArray replaces each item of a JSON array.
func mapArray(encoded []byte, replace func(i int, item []byte) ([]byte, error)) ([]byte, error) {
	var items []json.RawMessage
	if err := json.Unmarshal(encoded, &items); err != nil {
		return nil, err
	}
	result := []byte{'['}
	for i, item := range items {
		item, err := replace(i, item)
		if err != nil {
			return nil, err
		}
		if i > 0 {
			result = append(result, ',')
		}
		result = append(result, item...)
	}
	return append(result, ']'), nil
}

// mapObject replaces the value of each member of a JSON object.
func mapObject(encoded []byte, replace func(name string, member []byte) ([]byte, error)) ([]byte, error) {
	decoder := json.NewDecoder(bytes.NewReader(encoded))
	if _, err := decoder.Token(); err != nil {
		return nil, err
	}
	result := []byte{'{'}
	for decoder.More() {
		start := decoder.InputOffset()
		name, err := decoder.Token()
		if err != nil {
			return nil, err
		}
		// This is the name, after its comma if there is one.
		result = append(result, encoded[start:decoder.InputOffset()]...)
		var member json.RawMessage
		if err := decoder.Decode(&member); err != nil {
			return nil, err
		}
		if member, err = replace(name.(string), member); err != nil {
			return nil, err
		}
		result = append(append(result, ':'), member...)
	}
	return append(result, '}'), nil
}

// marshalerOf returns v, or its address, if encoding/json lets that encode itself.
func marshalerOf(v reflect.Value) (any, bool) {
	if v.CanAddr() {
		v = v.Addr()
	}
	if !isMarshaler(v.Type()) {
		return nil, false
	}
	if !v.CanInterface() {
		return nil, true
	}
	return v.Interface(), true
}

func isMarshaler(t reflect.Type) bool {
	return t.Implements(reflect.TypeFor[json.Marshaler]()) ||
		t.Implements(reflect.TypeFor[encoding.TextMarshaler]())
}

// hidesContent detects a struct such as big.Int whose marshaler is out of reach.
func hidesContent(v reflect.Value) bool {
	return isMarshaler(reflect.PointerTo(v.Type())) && !v.IsZero() &&
		!slices.ContainsFunc(reflect.VisibleFields(v.Type()), reflect.StructField.IsExported)
}
