package jsonform

import (
	"cmp"
	"encoding"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode/utf8"
)

// fieldCache maps a reflect.Type to the result of fieldsOf.
var fieldCache sync.Map

// fieldsOf returns the index of the field behind each member's name. As in encoding/json, the least
// deeply embedded field wins, and then a tagged one. After a tie, neither is a member.
func fieldsOf(t reflect.Type) map[string][]int {
	if cached, ok := fieldCache.Load(t); ok {
		return cached.(map[string][]int)
	}
	fields, ranks := map[string][]int{}, map[string]int{}
	var collect func(path []reflect.Type, prefix []int)
	collect = func(path []reflect.Type, prefix []int) {
		outer := path[len(path)-1]
		for i := range outer.NumField() {
			field, index := outer.Field(i), append(slices.Clip(prefix), i)
			tag, _, _ := strings.Cut(field.Tag.Get("json"), ",")
			inner := field.Type
			if inner.Kind() == reflect.Pointer {
				inner = inner.Elem()
			}
			embeds := field.Anonymous && inner.Kind() == reflect.Struct
			if field.Tag.Get("json") == "-" || !field.IsExported() && !embeds {
				continue
			}
			if embeds && tag == "" {
				if !slices.Contains(path, inner) {
					collect(append(slices.Clip(path), inner), index)
				}
				continue
			}
			name, rank := cmp.Or(tag, field.Name), 2*len(index)
			if tag == "" {
				rank++
			}
			if best, ok := ranks[name]; !ok || rank < best {
				fields[name], ranks[name] = index, rank
			} else if rank == best {
				delete(fields, name)
			}
		}
	}
	collect([]reflect.Type{t}, nil)
	fieldCache.Store(t, fields)
	return fields
}

// valuesOf returns a map's values by the names that encoding/json gives its keys.
func valuesOf(v reflect.Value) (map[string]reflect.Value, error) {
	values := make(map[string]reflect.Value, v.Len())
	for key, value := range v.Seq2() {
		name, err := nameOf(key)
		if err != nil {
			return nil, err
		}
		if !utf8.ValidString(name) {
			return nil, errInvalidText
		}
		values[name] = value
	}
	return values, nil
}

func nameOf(key reflect.Value) (string, error) {
	marshaler, isMarshaler := key.Interface().(encoding.TextMarshaler)
	switch {
	case key.Kind() == reflect.String:
		return key.String(), nil
	case key.Kind() == reflect.Pointer && key.IsNil():
		return "", nil
	case isMarshaler:
		text, err := marshaler.MarshalText()
		return string(text), err
	case key.CanInt():
		return strconv.FormatInt(key.Int(), 10), nil
	}
	return strconv.FormatUint(key.Uint(), 10), nil
}
