package dialect

import (
	"encoding/binary"
	"regexp"
	"testing"
)

func FuzzNumericText(f *testing.F) {
	for _, fields := range [][]uint16{{0, 0, 0, 2}, {2, 0, 0x4000, 2, 12, 5000}, {1, 0xFFFE, 0, 8, 7}, {1, 3, 0, 0, 1}, {0, 0, 0xC000, 0}, {3, 0, 0, 0}} {
		raw, _ := binary.Append(nil, binary.BigEndian, fields)
		f.Add(raw)
	}
	number := regexp.MustCompile(`^(NaN|-?Infinity|-?\d+(\.\d+)?)$`)
	f.Fuzz(func(t *testing.T, raw []byte) {
		if text, err := numericText(raw); err == nil && !number.MatchString(text) {
			t.Errorf("%x became %.80q", raw, text)
		}
	})
}
