package main

import (
	"context"
	"errors"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/internal/userinput"
)

// pageSize is how many locks are looked up in the store, and printed, at a time.
const pageSize = 1000

type lister struct {
	*servers
	prefix string
	asJSON bool
	watch  bool
}

func newList(s *servers) *cobra.Command {
	cmd := &cobra.Command{
		Use: "list [PREFIX]", Short: "List the locks that are held",
		Long: `List the locks that are held. The list is sorted by name only if the output is
a terminal.`,
		Args: optionalPrefix, ValidArgsFunction: s.completeName,
	}
	l := &lister{servers: s}
	interval := 2 * time.Second
	cmd.Flags().BoolVar(&l.asJSON, "json", false, "print one JSON object for each lock")
	cmd.Flags().Var((*userinput.Duration)(&interval), "interval", "time between two lists with --watch")
	cmd.Flags().BoolVarP(&l.watch, "watch", "w", false, "print the list repeatedly; on a terminal each list replaces the last, and in a pipe an empty line separates the lists")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if interval < 100*time.Millisecond {
			return errors.New("--interval must be at least 100ms")
		}
		l.prefix = strings.Join(args, "")
		return s.connectAndRead(cmd.Context(), func() error {
			err := l.list(cmd.Context())
			for l.watch && err == nil {
				err = printLines("")
				time.Sleep(interval)
				if err := l.list(cmd.Context()); err != nil { // --watch keeps going during an outage
					warnf("%s", describe(err))
				}
			}
			return err
		})
	}
	return cmd
}

func (l *lister) list(ctx context.Context) error {
	switch {
	case l.asJSON:
		return l.eachPage(ctx, func(page []lockView) error { return printJSON(page...) })
	case isTerminal(os.Stdout):
		return l.listSorted(ctx)
	}
	if err := printLines(streamTable.header()...); err != nil {
		return err
	}
	return l.eachPage(ctx, func(page []lockView) error { return printLines(streamTable.rows(page)...) })
}

func (l *lister) listSorted(ctx context.Context) error {
	var all []lockView
	err := l.eachPage(ctx, func(page []lockView) error {
		all = append(all, page...)
		return nil
	})
	slices.SortFunc(all, func(a, b lockView) int { return strings.Compare(a.Name, b.Name) })
	t := table{nameWidth: len("NAME"), width: terminalWidth(os.Stdout)}
	for _, v := range all {
		t.nameWidth = max(t.nameWidth, min(utf8.RuneCountInString(escape(v.Name)), 2*streamTable.nameWidth))
	}
	lines := append(t.header(), t.rows(all)...)
	if l.watch {
		return errors.Join(redraw(lines), err)
	}
	return errors.Join(printLines(lines...), err)
}

// eachPage lists the locks and calls show for each page of them. If the listing fails, eachPage
// shows the partial page before it returns the error.
func (l *lister) eachPage(ctx context.Context, show func([]lockView) error) error {
	var page []fencedlock.Status
	flush := func() error {
		views, err := l.withMarks(ctx, page)
		page = page[:0]
		return errors.Join(show(views), err)
	}
	for status, err := range l.locker.List(ctx, l.prefix) {
		if err != nil {
			return errors.Join(flush(), err)
		}
		page = append(page, status)
		if len(page) == pageSize {
			if err := flush(); err != nil {
				return err
			}
		}
	}
	return flush()
}

// completeName provides shell completion of lock names. It offers the held locks that it finds
// within two seconds.
func (s *servers) completeName(cmd *cobra.Command, args []string, prefix string) (names []string, _ cobra.ShellCompDirective) {
	ctx, cancel := context.WithTimeout(cmd.Context(), 2*time.Second)
	defer cancel()
	// During shell completion, cobra parses the flags twice, which duplicates --redis.
	s.redis.addrs = slices.Compact(s.redis.addrs)
	if len(args) == 0 && s.connectRedis(ctx) == nil {
		for status, err := range s.locker.List(ctx, prefix) {
			if err == nil && plainName.MatchString(status.Resource) {
				names = append(names, status.Resource)
			}
		}
	}
	return names, cobra.ShellCompDirectiveNoFileComp
}

// plainName matches lock names without shell metacharacters, which are safe to give to a completion
// script.
var plainName = regexp.MustCompile(`^[\pL\pN_./:@-]+$`)
