package main

import (
	"context"
	"errors"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/internal/userinput"
)

// pageSize is how many locks are looked up in the store, and printed, at a time.
const pageSize = 1000

func newStatus(s *servers) *cobra.Command {
	cmd := &cobra.Command{
		Use: "status NAME", Short: "Show who holds a lock, beside the database's mark",
		Args: cobra.ExactArgs(1), ValidArgsFunction: s.completeName,
	}
	asJSON := cmd.Flags().Bool("json", false, "print JSON")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return s.connectAndRead(cmd.Context(), func() error {
			view, err := s.inspect(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			if *asJSON {
				return printJSON(view)
			}
			return printLines(view.details()...)
		})
	}
	return cmd
}

type lister struct {
	*servers
	prefix string
	asJSON bool
}

func newList(s *servers) *cobra.Command {
	cmd := &cobra.Command{
		Use: "list [PREFIX]", Short: "List the held locks, in no order",
		Args: cobra.MaximumNArgs(1), ValidArgsFunction: s.completeName,
	}
	l, interval := &lister{servers: s}, 2*time.Second
	cmd.Flags().BoolVar(&l.asJSON, "json", false, "print one JSON object for each lock")
	cmd.Flags().Var((*userinput.Duration)(&interval), "interval", "pause between the listings of --watch")
	watch := cmd.Flags().BoolP("watch", "w", false, "list again and again, with an empty line in between")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if interval < 100*time.Millisecond {
			return errors.New("--interval must be at least 100ms")
		}
		l.prefix = strings.Join(args, "")
		return s.connectAndRead(cmd.Context(), func() error {
			err := l.list(cmd.Context())
			for *watch && err == nil {
				err = printLines("")
				<-time.After(interval)
				if err := l.list(cmd.Context()); err != nil { // a watch outlasts an outage
					warnf("%v", err)
				}
			}
			return err
		})
	}
	return cmd
}

func (l *lister) list(ctx context.Context) error {
	if !l.asJSON {
		if err := printLines(tableHeader); err != nil {
			return err
		}
	}
	var page []fencedlock.Status
	for status, err := range l.locker.List(ctx, l.prefix) {
		if err != nil {
			return errors.Join(l.print(ctx, page), err)
		}
		if page = append(page, status); len(page) == pageSize {
			if err := l.print(ctx, page); err != nil {
				return err
			}
			page = page[:0]
		}
	}
	return l.print(ctx, page)
}

func (l *lister) print(ctx context.Context, page []fencedlock.Status) error {
	views, err := l.withMarks(ctx, page)
	if err != nil {
		return err
	}
	if l.asJSON {
		return printJSON(views...)
	}
	var lines []string
	for _, v := range views {
		lines = append(lines, v.row()...)
	}
	return printLines(lines...)
}

// completeName offers the held locks that it finds within two seconds.
func (s *servers) completeName(cmd *cobra.Command, args []string, prefix string) (names []string, _ cobra.ShellCompDirective) {
	ctx, cancel := context.WithTimeout(cmd.Context(), 2*time.Second)
	defer cancel()
	s.redis.addrs = slices.Compact(s.redis.addrs) // cobra parses flags twice when it completes
	if len(args) == 0 && s.connectRedis(ctx) == nil {
		for status, err := range s.locker.List(ctx, prefix) {
			if err == nil && plainName.MatchString(status.Resource) {
				names = append(names, status.Resource)
			}
		}
	}
	return names, cobra.ShellCompDirectiveNoFileComp
}

// plainName matches names that no shell's completion script can take for code.
var plainName = regexp.MustCompile(`^[\pL\pN_./:@-]+$`)
