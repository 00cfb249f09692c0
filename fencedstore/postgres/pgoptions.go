package postgres

import (
	"fmt"
	"strings"

	"github.com/fenced-go/fenced/fencedstore"
)

// optionEscaper protects what the server would take for the end of a start-up option.
var optionEscaper = strings.NewReplacer(`\`, `\\`, " ", `\ `, "\t", "\\\t", "\n", "\\\n", "\v", "\\\v", "\f", "\\\f", "\r", "\\\r")

// MaxPGOptions is the longest text of [PGOptions], in bytes. It is the server's limit for the whole
// start-up message, so the client's other options and its user and database names count too.
const MaxPGOptions = 10000

// PGOptions returns text for the environment variable PGOPTIONS. With it, an unmodified client
// such as psql shows the fences to every protected table that it changes. Other tables and DDL are
// not fenced, and poolers refuse or drop the option. The text contains the secret holders.
//
// A text above [MaxPGOptions], or about 100 fences with short names, is a
// *[fencedstore.InvalidFenceError]. Other errors are those of the list in [Store.InTxMany].
func PGOptions(fs ...fencedstore.Fence) (string, error) {
	if _, err := newFences(fs); err != nil {
		return "", err
	}
	var shown strings.Builder // as fencedstore.guard writes it
	for _, f := range fs {
		fmt.Fprintf(&shown, "\n=%s\n:%d:%x;", strings.ReplaceAll(encodeResource(f.Resource), "\n", "\n "), f.ID, f.Holder)
	}
	text := "-c fencedstore.shown=" + optionEscaper.Replace(shown.String())
	if len(text) > MaxPGOptions {
		reason := fmt.Sprintf("of all fences has %d bytes, at most %d fit PGOPTIONS: call fencedstore.guard_many in the transaction instead", len(text), MaxPGOptions)
		return "", &fencedstore.InvalidFenceError{Field: "text", Reason: reason}
	}
	return text, nil
}
