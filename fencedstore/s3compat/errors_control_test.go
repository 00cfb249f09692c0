package s3compat

import (
	"errors"
	"net/url"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

func TestErrorEndsANameAtItsFirstControlCharacter(t *testing.T) {
	t.Parallel()
	const name = "shop\rTOKEN=sesame"
	// The folder must keep the whole name, or the store would lose its marks.
	key := register.Segment(name)
	if want := register.Escape(name); key != want {
		t.Errorf("got the folder %q, want %q", key, want)
	}
	cause := &url.Error{Op: "Get", URL: "http://127.0.0.1/" + url.PathEscape(key), Err: errors.New("refused")}
	for _, err := range []*Error{{Key: key, Err: cause}, {Bucket: name, Key: name, resource: name, Err: cause.Err}} {
		if got := err.Error(); strings.Contains(got, "sesame") || !strings.HasSuffix(got, "refused") {
			t.Errorf("got %q, want the cause, and no text after the control character", got)
		}
	}
}
