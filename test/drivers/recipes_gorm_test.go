package drivers_test

import (
	"context"
	"database/sql"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	gormpg "gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/fenced-go/fenced/internal/testenv"
)

// runGORM runs queries whose results depend on how GORM has configured its driver.
func runGORM(ctx context.Context, g *gorm.DB) (seen transcript) {
	g = g.Session(&gorm.Session{Context: ctx, Logger: logger.Discard})
	seen.note("migrate", g.AutoMigrate(&Event{})) // the table exists, so GORM reads its columns
	seen.note("create", g.Create(&Event{1, noon, noon}).Error)
	var event Event
	err := g.First(&event).Error
	seen.note("first", err, event, event.Wall.Sub(noon))
	var query, name string
	err = g.Raw("SELECT current_query() WHERE 1 = ?", 1).Scan(&query).Error
	seen.note("protocol", err, query)
	err = g.Raw("SHOW application_name").Scan(&name).Error
	seen.note("option", err, name)
	seen.note("pay", payGORM(g, 1))
	seen.note("duplicate", g.Create(&Event{ID: 1}).Error)
	return seen
}

func openUsualGORM(t *testing.T, dialector gorm.Dialector) *gorm.DB {
	t.Helper()
	g, err := gorm.Open(dialector)
	check(t, err)
	db, err := g.DB()
	check(t, err)
	closeAtEnd(t, db)
	return g
}

func TestRecipeForGORMChangesNothing(t *testing.T) {
	t.Parallel()
	comparison[*gorm.DB]{
		usual: func(t *testing.T, url string) *gorm.DB {
			t.Helper()
			return openUsualGORM(t, gormpg.Open(url))
		},
		recipe: func(t *testing.T, url string) (*gorm.DB, *sql.DB) {
			t.Helper()
			db := openWrapped(t, "pgx", url)
			g, err := gorm.Open(gormpg.New(gormpg.Config{Conn: db}))
			check(t, err)
			return g, db
		},
		program: runGORM,
		want:    []string{"migrate: [], <nil>", "pay: [], <nil>", "*pgconn.PgError"},
	}.run(t)
}

// keywordDSN converts url to the key=value form that GORM's manual uses.
func keywordDSN(t *testing.T, url string) string {
	t.Helper()
	c, err := pgx.ParseConfig(url)
	check(t, err)
	return fmt.Sprintf("host=%s port=%d user=%s password='%s' dbname=%s sslmode=disable", c.Host, c.Port, c.User, c.Password, c.Database)
}

var nameShop = stdlib.OptionBeforeConnect(func(_ context.Context, config *pgx.ConnConfig) error {
	config.RuntimeParams["application_name"] = "shop"
	return nil
})

// gormSetUps lists settings that GORM ignores when it is given an existing sql.DB. If a setting
// takes effect, the query results contain the text in the want field.
var gormSetUps = map[string]struct {
	config   gormpg.Config
	param    string
	keywords bool
	want     string
}{
	"none":                 {want: "WHERE 1 = $1"},
	"TimeZone in a URL":    {param: shanghai, want: " 0s]"},
	"TimeZone as keyword":  {param: shanghai, keywords: true, want: " 0s]"},
	"timezone, not last":   {param: "timezone=Asia/Shanghai&connect_timeout=30", want: " 0s]"},
	"PreferSimpleProtocol": {config: gormpg.Config{PreferSimpleProtocol: true}, param: shanghai, want: "'1'"},
	"OptionOpenDB":         {config: gormpg.Config{OptionOpenDB: []stdlib.OptionOpenDB{nameShop}}, param: shanghai, want: "option: [shop]"},
	"DriverName of lib/pq": {config: gormpg.Config{DriverName: "postgres"}, param: shanghai, want: "*pq.Error"},
	"DriverName of pgx":    {config: gormpg.Config{DriverName: "pgx"}, param: shanghai, want: " 8h0m0s]"},
}

func TestExampleForGORMChangesNothing(t *testing.T) {
	t.Parallel()
	for name, setUp := range gormSetUps {
		configFor := func(t *testing.T, url string) gormpg.Config {
			t.Helper()
			config := setUp.config
			config.DSN = withParam(url, setUp.param)
			if setUp.keywords {
				config.DSN = keywordDSN(t, url) + " " + setUp.param
			}
			return config
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			comparison[*gorm.DB]{
				usual: func(t *testing.T, url string) *gorm.DB {
					t.Helper()
					return openUsualGORM(t, gormpg.New(configFor(t, url)))
				},
				recipe: func(t *testing.T, url string) (*gorm.DB, *sql.DB) {
					t.Helper()
					g, db, err := openGuardedGORM(configFor(t, url))
					check(t, err)
					closeAtEnd(t, db)
					return g, db
				},
				program: runGORM,
				want:    []string{"migrate: [], <nil>", "pay: [], <nil>", setUp.want},
			}.run(t)
		})
	}
}

// Since v1.6.0, GORM's Postgres driver shifts times if it is given an existing sql.DB whose DSN
// sets TimeZone. This test confirms that version, which the comment of openGuardedGORM cites.
func TestThreeCallsForGORMOnEachVersionOfItsDriver(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	for version, shift := range map[string]string{"v1.5.7": "0s", "v1.5.11": "0s", "v1.6.0": "8h0m0s", "v1.6.3": "8h0m0s"} {
		dir := t.TempDir()
		replace := "\nreplace gorm.io/driver/postgres => gorm.io/driver/postgres " + version + "\n"
		check(t, os.WriteFile(dir+"/go.mod", []byte(read(t, "../go.mod")+replace), 0o600))
		check(t, os.WriteFile(dir+"/go.sum", []byte(read(t, "../go.sum")), 0o600))
		dsn := withParam(database(t), shanghai)
		out, err := exec.CommandContext(t.Context(), "go", "run", "-mod=mod", "-modfile", dir+"/go.mod", "./gormsettings", dsn).CombinedOutput()
		if want := "shift: " + shift + ", same simple protocol: true\n"; err != nil || !strings.HasSuffix(string(out), want) {
			t.Errorf("%s: got %v and %q, want %q", version, err, out, want)
		}
	}
}
