package postgres

import (
	"fmt"
	"strings"

	"github.com/fenced-go/fenced/fencedstore"
)

// optionEscaper protects what the server would take for the end of a start-up option.
var optionEscaper = strings.NewReplacer(`\`, `\\`, " ", `\ `, "\t", "\\\t", "\n", "\\\n", "\v", "\\\v", "\f", "\\\f", "\r", "\\\r")

// PGOptions returns text for the environment variable PGOPTIONS. With it, an unmodified client
// such as psql shows the fences to every protected table that it changes. Other tables and DDL are
// not fenced, and poolers refuse or drop the option. The text contains the secret holders.
func PGOptions(fs ...fencedstore.Fence) (string, error) {
	if _, err := newFences(fs); err != nil {
		return "", err
	}
	var shown strings.Builder // as fencedstore.guard writes it
	for _, f := range fs {
		fmt.Fprintf(&shown, "\n=%s\n:%d:%x;", strings.ReplaceAll(encodeResource(f.Resource), "\n", "\n "), f.ID, f.Holder)
	}
	return "-c fencedstore.shown=" + optionEscaper.Replace(shown.String()), nil
}
