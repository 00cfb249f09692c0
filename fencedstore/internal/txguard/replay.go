package txguard

import (
	"reflect"
	"strings"
	"time"
)

// copyForReplay copies a statement that a restart may replay. By then the statement's call has
// returned, and the caller may have reused the memory of sql and args.
func copyForReplay(sql string, args []any) Statement {
	unshare(reflect.ValueOf(&args).Elem(), maxArgDepth)
	return Statement{strings.Clone(sql), args}
}

// maxArgDepth stops the copy of an argument that refers to itself. It is enough for a
// *sql.NullString in pgx.NamedArgs.
const maxArgDepth = 7

// unshare replaces the memory that v refers to with a copy. It keeps all types, because a driver
// encodes an argument by its type. v must be settable.
func unshare(v reflect.Value, depth int) {
	if depth == 0 || v.IsZero() {
		return
	}
	switch v.Kind() {
	case reflect.String:
		v.SetString(strings.Clone(v.String()))
	case reflect.Interface:
		v.Set(copyValue(v.Elem(), depth-1))
	case reflect.Pointer:
		if !hasPrivateState(v.Type().Elem()) {
			v.Set(copyValue(v.Elem(), depth-1).Addr())
		}
	case reflect.Slice:
		v.Set(reflect.AppendSlice(reflect.MakeSlice(v.Type(), 0, v.Len()), v))
		fallthrough
	case reflect.Array:
		for i := range v.Len() {
			unshare(v.Index(i), depth-1)
		}
	case reflect.Map:
		copied := reflect.MakeMapWithSize(v.Type(), v.Len())
		for key, value := range v.Seq2() {
			copied.SetMapIndex(copyValue(key, depth-1), copyValue(value, depth-1))
		}
		v.Set(copied)
	case reflect.Struct:
		for _, field := range v.Fields() {
			if field.CanSet() {
				unshare(field, depth-1)
			}
		}
	default: // numbers refer to no memory, and functions and channels cannot be copied
	}
}

func copyValue(v reflect.Value, depth int) reflect.Value {
	copied := reflect.New(v.Type()).Elem()
	copied.Set(v)
	unshare(copied, depth)
	return copied
}

// hasPrivateState reports whether a value of type t may be unsafe to copy, as a mutex is.
func hasPrivateState(t reflect.Type) bool {
	if t.Kind() != reflect.Struct || t == reflect.TypeFor[time.Time]() {
		return false
	}
	for field := range t.Fields() {
		if !field.IsExported() || hasPrivateState(field.Type) {
			return true
		}
	}
	return false
}
