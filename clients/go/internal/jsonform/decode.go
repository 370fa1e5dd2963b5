package jsonform

import (
	"bytes"
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
)

// Decode reads what [Default] or [Portable] made of a T. Unlike json.Unmarshal, it rejects a
// missing field and a misplaced null.
func Decode[T any](encoded []byte) (T, error) {
	var value T
	var document json.RawMessage
	if err := json.Unmarshal(encoded, &document); err != nil {
		return value, err
	}
	t := reflect.TypeFor[T]()
	for t.Kind() == reflect.Pointer {
		// The caller would get nil for null.
		t = t.Elem()
	}
	document, err := conform(t, document, "")
	if err == nil {
		err = json.Unmarshal(document, &value)
	}
	return value, err
}

// conform returns the JSON that encoding/json expects for t. It leaves a value of the wrong kind
// for json.Unmarshal to reject. path locates the value in the payload.
func conform(t reflect.Type, encoded []byte, path string) ([]byte, error) {
	if string(encoded) == "null" {
		if isNullable(t) {
			return encoded, nil
		} else if path == "" {
			return nil, errors.New("it is null")
		}
		return nil, fmt.Errorf("field %q is null", path[1:])
	}
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	switch kind, value := t.Kind(), reflect.New(t); {
	case isUnmarshaler(value.Type()):
		// big.Int and pgtype's numbers do not read the strings that Portable makes of them.
		if number := unquoteNumber(encoded); number != nil && json.Unmarshal(encoded, value.Interface()) != nil {
			return number, nil
		}
	case value.Elem().CanInt() || value.Elem().CanUint():
		if number := unquoteNumber(encoded); number != nil && bytes.Equal(quoteLargeInteger(number), encoded) {
			return number, nil
		}
	case kind == reflect.Struct && encoded[0] == '{':
		return conformStruct(t, encoded, path)
	case kind == reflect.Map && encoded[0] == '{':
		return mapObject(encoded, func(name string, member []byte) ([]byte, error) {
			return conform(t.Elem(), member, path+"."+name)
		})
	case (kind == reflect.Slice || kind == reflect.Array) && encoded[0] == '[':
		return mapArray(encoded, func(i int, item []byte) ([]byte, error) {
			return conform(t.Elem(), item, fmt.Sprintf("%s.%d", path, i))
		})
	case kind == reflect.Array && t.Elem() == reflect.TypeFor[byte]():
		var content []byte
		if json.Unmarshal(encoded, &content) == nil && len(content) == t.Len() {
			reflect.Copy(value.Elem(), reflect.ValueOf(content))
			return json.Marshal(value.Interface())
		}
	}
	return encoded, nil
}

func conformStruct(t reflect.Type, encoded []byte, path string) ([]byte, error) {
	fields, seen := fieldsOf(t), map[string]bool{}
	names := slices.Sorted(maps.Keys(fields))
	result, err := mapObject(encoded, func(name string, member []byte) ([]byte, error) {
		if fields[name] == nil {
			// encoding/json ignores case if no name matches exactly.
			i := slices.IndexFunc(names, func(known string) bool { return strings.EqualFold(known, name) })
			if i < 0 {
				return member, nil
			}
			name = names[i]
		}
		seen[name] = true
		field, isNull := t.FieldByIndex(fields[name]), string(member) == "null"
		if isNull && isOptional(t, fields[name]) || !isNull && hasOption(field, "string") {
			return member, nil
		}
		return conform(field.Type, member, path+"."+name)
	})
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		if !seen[name] && !isOptional(t, fields[name]) {
			return nil, fmt.Errorf("field %q is missing", (path + "." + name)[1:])
		}
	}
	return result, nil
}

// isOptional reports whether a payload may leave out a field of the struct t.
func isOptional(t reflect.Type, index []int) bool {
	var field reflect.StructField
	for _, i := range index {
		// This is the field itself, or a struct that embeds it.
		if field = t.Field(i); field.Type.Kind() == reflect.Pointer {
			return true
		}
		t = field.Type
	}
	return hasOption(field, "omitempty") || hasOption(field, "omitzero") ||
		t.Kind() != reflect.Slice && t.Kind() != reflect.Map && isNullable(t)
}

func hasOption(field reflect.StructField, option string) bool {
	return slices.Contains(strings.Split(field.Tag.Get("json"), ",")[1:], option)
}

// isNullable reports whether t's zero value is null, as that of a pointer or a uuid.NullUUID is.
func isNullable(t reflect.Type) bool {
	if kind := t.Kind(); kind == reflect.Slice || kind == reflect.Map {
		return true
	}
	// A marshaler may not expect the zero value.
	defer func() { _ = recover() }()
	encoded, _ := json.Marshal(reflect.New(t).Interface())
	return string(encoded) == "null"
}

func isUnmarshaler(t reflect.Type) bool {
	return t.Implements(reflect.TypeFor[json.Unmarshaler]()) ||
		t.Implements(reflect.TypeFor[encoding.TextUnmarshaler]())
}

// unquoteNumber returns nil unless encoded is a string that holds a number.
func unquoteNumber(encoded []byte) []byte {
	var number json.Number
	if encoded[0] != '"' || json.Unmarshal(encoded, &number) != nil {
		return nil
	}
	return []byte(number)
}
