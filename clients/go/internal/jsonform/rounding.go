package jsonform

import (
	"bytes"
	"encoding/json"
	"maps"
	"math/big"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// A float of each size reads back every decimal with this many digits.
const (
	float32Digits = 6
	float64Digits = 15
)

// digitsCache maps a reflect.Type to the result of safeDigits.
var digitsCache sync.Map

// Rounded returns the path of a number in valid JSON that loses digits when it is decoded into t.
// That happens only to a float or an interface, because an integer type rejects such a number.
func Rounded(t reflect.Type, encoded []byte) (path string, found bool) {
	digits, cached := digitsCache.Load(t)
	if !cached {
		digits = safeDigits(t, map[reflect.Type]bool{})
		digitsCache.Store(t, digits)
	}
	if digits == 0 || !hasInexactNumber(encoded, digits.(int)) {
		return "", false
	}
	var document any
	decoder := json.NewDecoder(bytes.NewReader(encoded))
	if decoder.UseNumber(); decoder.Decode(&document) != nil {
		return "", false
	}
	path, found = rounded(t, document)
	return strings.TrimPrefix(path, "."), found
}

// safeDigits returns the digits that every float in t holds, or 0 if it has none.
func safeDigits(t reflect.Type, seen map[reflect.Type]bool) (digits int) {
	if seen[t] || isUnmarshaler(reflect.PointerTo(t)) {
		return 0
	}
	seen[t] = true
	switch t.Kind() {
	case reflect.Float32:
		return float32Digits
	case reflect.Float64, reflect.Interface:
		return float64Digits
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		return safeDigits(t.Elem(), seen)
	case reflect.Struct:
		for _, index := range fieldsOf(t) {
			if inner := safeDigits(t.FieldByIndex(index).Type, seen); inner != 0 && (digits == 0 || inner < digits) {
				digits = inner
			}
		}
	}
	return digits
}

// hasInexactNumber spares most payloads a second decoding.
func hasInexactNumber(encoded []byte, digits int) bool {
	for i := 0; i < len(encoded); i++ {
		switch c := encoded[i]; {
		case c == '"':
			for i++; i < len(encoded) && encoded[i] != '"'; i++ {
				if encoded[i] == '\\' {
					i++
				}
			}
		case '0' <= c && c <= '9':
			number := encoded[i:]
			if end := bytes.IndexAny(number, ",]} \t\r\n"); end >= 0 {
				number = number[:end]
			}
			i += len(number)
			if (len(number) > digits || bytes.ContainsAny(number, "eE")) &&
				(!holds(json.Number(number), 64) || digits == float32Digits && !holds(json.Number(number), 32)) {
				return true
			}
		}
	}
	return false
}

func rounded(t reflect.Type, value any) (path string, found bool) {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if isUnmarshaler(reflect.PointerTo(t)) {
		return "", false
	}
	switch value := value.(type) {
	case json.Number:
		kind := t.Kind()
		return "", kind == reflect.Float32 && !holds(value, 32) ||
			(kind == reflect.Float64 || kind == reflect.Interface) && !holds(value, 64)
	case []any:
		for i, item := range value {
			if path, found := roundedIn(t, strconv.Itoa(i), item); found {
				return path, true
			}
		}
	case map[string]any:
		for _, name := range slices.Sorted(maps.Keys(value)) {
			if path, found := roundedIn(t, name, value[name]); found {
				return path, true
			}
		}
	}
	return "", false
}

// roundedIn is rounded for a member or an item of t.
func roundedIn(t reflect.Type, name string, value any) (path string, found bool) {
	switch t.Kind() {
	case reflect.Interface:
	case reflect.Slice, reflect.Array, reflect.Map:
		t = t.Elem()
	case reflect.Struct:
		fields := fieldsOf(t)
		index := fields[name]
		for known, other := range fields {
			// encoding/json ignores case if no name matches exactly.
			if index == nil && strings.EqualFold(known, name) {
				index = other
			}
		}
		if index == nil {
			return "", false
		}
		t = t.FieldByIndex(index).Type
	default:
		return "", false
	}
	path, found = rounded(t, value)
	return "." + name + path, found
}

// holds reports whether the nearest float is the number, or prints as the number, as 0.1 does.
func holds(number json.Number, bits int) bool {
	nearest, err := strconv.ParseFloat(string(number), bits)
	if err != nil {
		return false
	}
	if strconv.FormatFloat(nearest, 'f', -1, bits) == string(number) {
		return true
	}
	if nearest == 0 {
		// big.Rat would compute any exponent.
		mantissa, _, _ := strings.Cut(strings.ToLower(string(number)), "e")
		return strings.Trim(mantissa, "-0.") == ""
	}
	exact, ok := new(big.Rat).SetString(string(number))
	printed, _ := new(big.Rat).SetString(strconv.FormatFloat(nearest, 'g', -1, bits))
	return ok && (exact.Cmp(printed) == 0 || exact.Cmp(new(big.Rat).SetFloat64(nearest)) == 0)
}
