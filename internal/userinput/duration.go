package userinput

import (
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
)

// Duration is a time.Duration for flags. It also accepts days, as in "7d", and gives a helpful
// error if the unit is missing.
type Duration time.Duration

// Set implements flag.Value.
func (d *Duration) Set(text string) error {
	text = unquote(text)
	parsed, err := time.ParseDuration(text)
	if err == nil {
		*d = Duration(parsed)
		return nil
	}
	digits, isDays := strings.CutSuffix(text, "d")
	n, err := strconv.ParseFloat(digits, 64)
	switch length := n * float64(24*time.Hour); {
	case err == nil && !isDays:
		return fmt.Errorf("the unit is missing: write %ss for seconds", text)
	case err == nil && math.Abs(length) < math.MaxInt64:
		*d = Duration(length)
		return nil
	}
	return errors.New("write a duration such as 500ms, 30s, 1h30m or 7d")
}

// String implements flag.Value.
func (d *Duration) String() string {
	if *d == 0 {
		return "0" // pflag omits a default of "0" from --help
	}
	return time.Duration(*d).String()
}

// Type implements pflag.Value.
func (*Duration) Type() string { return "duration" }
