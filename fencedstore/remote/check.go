package remote

import (
	"fmt"
	"net/netip"
	"strings"

	"github.com/fenced-go/fenced/internal/shorten"
)

// Finding is a warning about a client's settings.
type Finding struct {
	// Name identifies the check: "tls", "timeout" or "transport". The names are stable across
	// releases.
	Name string
	// Text states the finding, Advice what to do about it.
	Text, Advice string
}

// PlaintextFindings returns the warning for fences that go to host without TLS. host is a name or
// an IP address. A loopback host gets no warning.
func PlaintextFindings(host string) []Finding {
	if addr, err := netip.ParseAddr(host); (err == nil && addr.IsLoopback()) || strings.EqualFold(host, "localhost") {
		return nil
	}
	return []Finding{{
		Name:   "tls",
		Text:   fmt.Sprintf("fences go to %s without TLS, and whoever reads one can write as its holder", shorten.Text(host)),
		Advice: "use TLS, unless the network or a sidecar encrypts the traffic",
	}}
}
