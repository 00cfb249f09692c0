package redisstore

import (
	"encoding"
	"reflect"
	"strconv"
)

// wordText formats a command's name or argument as go-redis sends it. ok is false unless word is a
// string, bytes or a number.
func wordText(word any) (text string, ok bool) {
	switch w := word.(type) {
	case string:
		return w, true
	case []byte:
		return string(w), true
	case encoding.BinaryMarshaler:
		return "", false
	}
	switch v := reflect.ValueOf(word); {
	case v.CanInt():
		return strconv.FormatInt(v.Int(), 10), true
	case v.CanUint():
		return strconv.FormatUint(v.Uint(), 10), true
	case v.CanFloat():
		return strconv.FormatFloat(v.Float(), 'f', -1, 64), true
	}
	return "", false
}
