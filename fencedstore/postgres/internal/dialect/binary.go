package dialect

import (
	"encoding/binary"
	"errors"
	"fmt"
	"strconv"

	"github.com/jackc/pgx/v5/pgtype"
)

// binaryToText writes binary values as the server's text, for common types that the driver reads
// as text.
var binaryToText = map[uint32]func(raw []byte) (string, error){pgtype.UUIDOID: uuidText, pgtype.NumericOID: numericText}

var errMalformed = errors.New("malformed binary value")

func uuidText(raw []byte) (string, error) {
	if len(raw) != 16 {
		return "", errMalformed
	}
	return fmt.Sprintf("%x-%x-%x-%x-%x", raw[:4], raw[4:6], raw[6:8], raw[8:10], raw[10:]), nil
}

// numericText keeps the value's scale, as the server does. A binary numeric is four 16-bit fields
// (the count of digits, the power of the first digit, the sign, the scale) and then digits in base 10,000.
func numericText(raw []byte) (string, error) {
	field := func(i int) int { return int(binary.BigEndian.Uint16(raw[2*i:])) }
	if len(raw) < 8 || len(raw) != 8+2*field(0) {
		return "", errMalformed
	}
	count, power, scale := field(0), int(int16(field(1))), field(3)
	var text []byte
	switch field(2) {
	case 0:
	case 0x4000:
		text = append(text, '-')
	case 0xC000:
		return "NaN", nil
	case 0xD000:
		return "Infinity", nil
	case 0xF000:
		return "-Infinity", nil
	default:
		return "", errMalformed
	}
	digit := func(p int) int { // of 10,000 to the power of p
		if i := power - p; i >= 0 && i < count {
			return field(4 + i)
		}
		return 0
	}
	top := max(power, 0)
	text = strconv.AppendInt(text, int64(digit(top)), 10)
	for p := top - 1; p >= 0; p-- {
		text = fmt.Appendf(text, "%04d", digit(p))
	}
	if scale == 0 {
		return string(text), nil
	}
	text = append(text, '.')
	end := len(text) + scale
	for p := -1; len(text) < end; p-- {
		text = fmt.Appendf(text, "%04d", digit(p))
	}
	return string(text[:end]), nil
}
