package main

import (
	"errors"

	"github.com/spf13/cobra"
)

func newStatus(s *servers) *cobra.Command {
	cmd := &cobra.Command{
		Use: "status NAME", Short: "Show who holds a lock, the database's mark, and how the last run ended",
		Args: oneName, ValidArgsFunction: s.completeName,
	}
	asJSON := cmd.Flags().Bool("json", false, "print JSON")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return s.connectAndRead(cmd.Context(), func() error {
			status, err := s.locker.Inspect(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			view, err := s.withDetails(cmd.Context(), status)
			if *asJSON {
				return errors.Join(printJSON(view), err)
			}
			return errors.Join(printLines(view.details()...), err)
		})
	}
	return cmd
}
