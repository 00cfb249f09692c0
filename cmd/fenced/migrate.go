package main

import (
	"context"
	"database/sql"
	"errors"
	"os"

	"github.com/jackc/pgx/v5/stdlib"
	"github.com/spf13/cobra"

	"github.com/fenced-go/fenced/migrations"
	"github.com/fenced-go/fenced/migrations/migrate"
)

func newMigrate(s *servers) *cobra.Command {
	cmd := &cobra.Command{
		Use: "migrate", Short: "Install or show the database schema", Args: cobra.NoArgs,
		// cobra would exit with 0, and a deployment would go on without its schema.
		RunE: func(*cobra.Command, []string) error { return errors.New("usage: fenced migrate up|status|sql") },
	}
	cmd.AddCommand(
		newMigrationSteps(s, "up", "Apply the pending migrations", migrate.Up),
		newMigrationSteps(s, "status", "List the migrations, applied or pending", migrate.Status),
		newMigrationScript(),
	)
	return cmd
}

func newMigrationScript() *cobra.Command {
	cmd := &cobra.Command{Use: "sql", Short: "Print the migrations as one up-only script", Args: cobra.NoArgs}
	annotate := cmd.Flags().Bool("sql-migrate", false, "add the annotations that rubenv/sql-migrate needs")
	cmd.RunE = func(*cobra.Command, []string) error {
		script := migrations.UpSQL
		if *annotate {
			script = migrations.SQLMigrateScript
		}
		_, err := os.Stdout.WriteString(script())
		return err
	}
	return cmd
}

type migrationView struct {
	Version int64  `json:"version"`
	File    string `json:"file"`
	State   string `json:"state"`
}

// newMigrationSteps returns a command that calls do and prints its steps.
func newMigrationSteps(s *servers, use, short string, do func(context.Context, *sql.DB) ([]migrate.Step, error)) *cobra.Command {
	cmd := &cobra.Command{Use: use, Short: short, Args: cobra.NoArgs}
	asJSON := cmd.Flags().Bool("json", false, "print one JSON object for each migration")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if err := s.connectPostgres(cmd.Context()); err != nil {
			return err
		}
		db := stdlib.OpenDBFromPool(s.pool)
		defer func() { _ = db.Close() }()
		steps, err := do(cmd.Context(), db)
		if len(steps) == 0 && err == nil && !*asJSON {
			return printLines("The schema is up to date.")
		}
		for _, step := range steps {
			view := migrationView{step.Version, step.File, "applied"}
			if step.AppliedAt.IsZero() {
				view.State = "pending"
			}
			if *asJSON {
				err = errors.Join(err, printJSON(view))
			} else {
				err = errors.Join(err, printLines(field(view.State, view.File)))
			}
		}
		return err
	}
	return cmd
}
