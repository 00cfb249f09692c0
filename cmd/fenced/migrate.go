package main

import (
	"context"
	"errors"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/fenced-go/fenced/migrations"
	mysqlmigrations "github.com/fenced-go/fenced/migrations/mysql"
)

func newMigrate(s *servers) *cobra.Command {
	cmd := &cobra.Command{
		Use: "migrate", Short: "Install or show the database schema", Args: cobra.NoArgs,
		Long: `Install or show the database schema.

On Postgres, default privileges do not apply to the schema fencedstore. So let
the role of your backups read that schema, or its pg_dump fails: see "Backups"
in docs/postgres.md.`,
		// Fail if the subcommand is missing. By default cobra exits with 0, and a deployment script
		// would continue without the schema.
		RunE: func(*cobra.Command, []string) error { return errors.New("usage: fenced migrate up|status|sql") },
	}
	cmd.AddCommand(
		newMigrationSteps(s, "up", "Apply the pending migrations", applyMigrations),
		newMigrationSteps(s, "status", "List the migrations, applied or pending", readMigrations),
		newMigrationScript(s),
	)
	return cmd
}

func readMigrations(ctx context.Context, db database) (steps []migrationView, err error) {
	err = withReadTimeout(ctx, func(ctx context.Context) error {
		steps, err = db.migrationStatus(ctx)
		return err
	})
	return steps, err
}

func applyMigrations(ctx context.Context, db database) ([]migrationView, error) {
	return db.migrateUp(ctx)
}

func newMigrationScript(s *servers) *cobra.Command {
	cmd := &cobra.Command{
		Use: "sql", Short: "Print all migrations as one SQL script, without their Down parts", Args: cobra.NoArgs,
		Long: `Print all migrations as one SQL script, without their Down parts.

Your tool must not split the script for Postgres at its semicolons. For goose,
see "Installing the schema" in docs/postgres.md.`,
	}
	annotate := cmd.Flags().Bool("sql-migrate", false, "add the annotations that rubenv/sql-migrate needs")
	dialect := cmd.Flags().String("dialect", "", "`name` of the SQL dialect: postgres, mysql or mariadb (default mysql with --mysql, otherwise postgres)")
	cmd.RunE = func(*cobra.Command, []string) error {
		script := migrations.UpSQL
		annotated := migrations.SQLMigrateScript
		switch name := strings.ToLower(strings.TrimSpace(*dialect)); {
		case name == "" && s.mysqlURL != "" && s.postgresURL != "":
			return errTwoDatabases
		case name == "mysql", name == "mariadb", name == "" && s.mysqlURL != "":
			script = mysqlmigrations.UpSQL
			annotated = mysqlmigrations.SQLMigrateScript
		case name != "" && name != "postgres" && name != "postgresql":
			return errors.New("--dialect must be postgres, mysql or mariadb")
		}
		if *annotate {
			script = annotated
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

func newMigrationView(version int64, file string, applied bool) migrationView {
	if applied {
		return migrationView{version, file, "applied"}
	}
	return migrationView{version, file, "pending"}
}

func newMigrationSteps(s *servers, use, short string, do func(context.Context, database) ([]migrationView, error)) *cobra.Command {
	cmd := &cobra.Command{Use: use, Short: short, Args: cobra.NoArgs}
	asJSON := cmd.Flags().Bool("json", false, "print one JSON object for each migration")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if err := s.connectDatabase(cmd.Context()); err != nil {
			return err
		}
		steps, err := do(cmd.Context(), s.db)
		if len(steps) == 0 && err == nil && !*asJSON {
			return printLines("The schema is up to date.")
		}
		for _, view := range steps {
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
