package redisstore

import (
	"encoding"
	"reflect"
	"strconv"
)

// wordText returns a word of a command as go-redis sends it, if it is text or a number.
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
