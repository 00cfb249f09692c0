package otelfence_test

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/internal/testenv"
)

type dashboardQuery struct{ Expr, Interval string }

// rateQueries returns the dashboard's queries that have a rate, with their variables filled in.
func rateQueries(t *testing.T) (queries []dashboardQuery) {
	t.Helper()
	var dashboard struct {
		Panels []struct{ Targets []dashboardQuery }
	}
	file, err := os.ReadFile("dashboard.json")
	if err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(file, &dashboard); err != nil {
		t.Fatal(err)
	}
	variables := strings.NewReplacer("$__rate_interval", "2m", "$job", ".*", "$group", ".*")
	for _, panel := range dashboard.Panels {
		for _, target := range panel.Targets {
			if strings.Contains(target.Expr, "rate(") {
				queries = append(queries, dashboardQuery{variables.Replace(target.Expr), target.Interval})
			}
		}
	}
	return queries
}

// With one scrape a minute, Grafana's default window is too short for rate(). So each query must
// set its own interval to 1m. Setting it on the panel is not enough.
func TestDashboardsRatesAllowOneScrapeAMinute(t *testing.T) {
	for _, query := range rateQueries(t) {
		if query.Interval != "1m" {
			t.Errorf("%.80s: got the interval %q, want 1m", query.Expr, query.Interval)
		}
	}
}

// A histogram's series appears only with its first event, which rate() alone misses. The
// dashboard's queries must count that event too.
func TestDashboardCountsTheFirstSampleOfASeries(t *testing.T) {
	var tests []object
	for _, target := range rateQueries(t) {
		query := target.Expr
		name, outcome := regexp.MustCompile(`rate\((\w+)`).FindStringSubmatch(query)[1], "error"
		if strings.HasPrefix(query, "histogram_quantile") {
			_, query, _ = strings.Cut(strings.TrimSuffix(query, ")"), ",")
			outcome = "acquired"
		}
		for _, c := range []struct {
			name, values, up string
			want             int // events in 20 minutes
		}{
			{"a first event", "_x8 3x12", "1x20", 3},
			{"a process that is scraped once", "_x8 3 stale", "_x8 1 stale", 3},
			{"a run that pushes", "_x8 3x12", "_x20", 3},
			{"later events", "_x8 3x2 5x9", "1x20", 5},
			{"a failed scrape", "0 0 0 0 0 0 3x2 stale 3x10", "1x8 0 1x10", 3},
		} {
			tests = append(tests, object{
				"name": name + ": " + c.name, "interval": "1m",
				"input_series": []object{
					{"series": fmt.Sprintf(`%s{job="j", instance="i", fenced_outcome=%q}`, name, outcome), "values": c.values},
					{"series": `up{job="j", instance="i"}`, "values": c.up},
				},
				"promql_expr_test": []object{{
					"expr": fmt.Sprintf("round(60 * sum_over_time(sum(%s)[20m:1m]))", query), "eval_time": "20m",
					"exp_samples": []object{{"labels": "{}", "value": c.want}},
				}},
			})
		}
	}
	runQueryTests(t, tests...)
}

func TestManualsQueryGivesTheShareOfCallsTurnedAway(t *testing.T) {
	page, err := os.ReadFile("../../docs/operating.md")
	if err != nil {
		t.Fatal(err)
	}
	_, query, _ := strings.Cut(string(page), "```promql\n")
	query, _, _ = strings.Cut(query, "```")
	const series = `fenced_lock_wait_duration_seconds_count{job="j", fenced_group="g", fenced_outcome=%q}`
	runQueryTests(t, object{
		"interval": "1m",
		"input_series": []object{
			{"series": fmt.Sprintf(series, "held"), "values": "0+180x10"},
			{"series": fmt.Sprintf(series, "acquired"), "values": "0+60x10"},
		},
		"promql_expr_test": []object{{
			"expr": "round(100 * " + query + ")", "eval_time": "10m",
			"exp_samples": []object{{"labels": `{job="j", fenced_group="g"}`, "value": 75}},
		}},
	})
}

type object = map[string]any

// runQueryTests runs unit tests in the format of promtool.
func runQueryTests(t *testing.T, tests ...object) {
	t.Helper()
	if _, err := exec.LookPath("promtool"); err != nil {
		testenv.Missing(t, "promtool", err.Error())
	}
	text, err := json.Marshal(object{"tests": tests}) // promtool reads YAML, which includes JSON
	if err != nil || len(tests) == 0 {
		t.Fatalf("got %d tests, %v; want at least 1 and no error", len(tests), err)
	}
	file := filepath.Join(t.TempDir(), "tests.yaml")
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.CommandContext(t.Context(), "promtool", "test", "rules", file).CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}
