package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"regexp"
	"strings"

	"github.com/spf13/cobra"

	"github.com/fenced-go/fenced/cmd/fenced/internal/explain"
	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/phrase"
)

// replaceOptionNames turns the library's option names and advice into their command-line
// equivalents. It matches only exported names and shared constants, so it keeps working when the
// library's messages are reworded.
var replaceOptionNames = strings.NewReplacer(
	"AcquireOptions.KeepFor", "--keep-for",
	"AcquireOptions.Label", "--label",
	"Options.TTL", "--ttl",
	"Options.Prefix", "--prefix",
	"Options.Lossy", "--quorum-lossy",
	"Options.NodesPersist", "--quorum-persist",
	"Options.Legacy.Servers", "--legacy-redis",
	"Options.Legacy", "--legacy-key",
	"Options.ClaimTimeout", fencedlock.DefaultClaimTimeout.String(),
	"NewQuorum", "--quorum",
	phrase.CheckEviction, "fenced check",
	phrase.NotClaimedCauses, "was the database restored?",
	phrase.MigrateUpOr, "",
	context.DeadlineExceeded.Error(), "no answer in time",
).Replace

// goErrorPrefixes matches prefixes like "fencedlock:" that name a Go package or type in an error
// message.
var goErrorPrefixes = regexp.MustCompile(`(^|[:;] |\(|but )(?:(?:fencedlock|fencedstore|postgres|mysql|migrate|redis|strconv\.\w+|` +
	patternOf(phrase.Store) + "|" + patternOf(phrase.Once) + `): )+`)

// patternOf converts a format string of package phrase into a regular expression that matches the
// formatted text.
func patternOf(format string) string {
	const keyOfRun = `"run/\S+"`
	return strings.NewReplacer("%d", `\d+`, "%T", `\S+`, "%q", keyOfRun).Replace(regexp.QuoteMeta(format))
}

// rewordForCLI rewrites a library message for an operator: on one line, without Go package
// prefixes, and with flags in place of option names.
func rewordForCLI(text string) string {
	return replaceOptionNames(goErrorPrefixes.ReplaceAllString(oneLine(text), "$1"))
}

// describe formats err for an operator, with passwords redacted. It appends a remedy if the cause
// is known.
func describe(err error) string {
	var remedy string
	_, isNetwork := errors.AsType[*net.OpError](err)
	switch {
	// The messages of these errors already include a remedy.
	case errors.Is(err, postgres.ErrRights), errors.Is(err, postgres.ErrSchema), errors.Is(err, fencedlock.ErrConfig):
	case errors.Is(err, fencedlock.ErrFenceMismatch):
		remedy = "fenced status shows the current fence"
	case isNetwork, errors.Is(err, explain.ErrRedisUnusable):
		remedy = explain.Remedy(err, checkConnection)
	default:
		remedy = explain.Remedy(err, "")
	}
	text := rewordForCLI(explain.Text(err))
	if remedy != "" {
		text += "; " + remedy
	}
	return secrets.Redact(text)
}

func pointToHelp(cmd *cobra.Command, err error) error {
	return fmt.Errorf("%w; see %s --help", err, cmd.CommandPath())
}

func oneName(cmd *cobra.Command, args []string) error {
	if len(args) != 1 {
		return fmt.Errorf("give the name of one lock: %s", cmd.UseLine())
	}
	warnOfStrayCharacters("NAME", args[0])
	return nil
}

// optionalPrefix validates the optional PREFIX argument. It warns about * and ?, which users may
// mistake for wildcards, but allows them because a lock's name may contain them.
func optionalPrefix(cmd *cobra.Command, args []string) error {
	if len(args) > 1 {
		return fmt.Errorf("give at most one prefix: %s", cmd.UseLine())
	}
	if prefix := strings.Join(args, ""); strings.ContainsAny(prefix, "*?") {
		warnf("%q is taken as the beginning of a name, not as a pattern: leave out * and ?", prefix)
	}
	return nil
}
