package telemetry_test

import (
	"encoding/json"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// checkDashboard sends each query of the dashboard to Prometheus. Grafana is not run.
func checkDashboard(t *testing.T, m *monitor) {
	t.Helper()
	var dashboard struct {
		Templating struct {
			List []struct{ Name, Type, Query, AllValue string }
		}
		Panels []struct {
			Title, Type string
			Targets     []struct{ Expr string }
		}
	}
	file, err := os.ReadFile(shipped + "dashboard.json")
	must(t, err)
	must(t, json.Unmarshal(file, &dashboard))

	all := []string{"$__rate_interval", "1m"}
	for _, v := range dashboard.Templating.List {
		if v.Type != "query" {
			continue
		}
		call := regexp.MustCompile(`^label_values\((\w+), (\w+)\)$`).FindStringSubmatch(v.Query)
		if call == nil {
			t.Fatalf("the variable %s has the query %s", v.Name, v.Query)
		}
		var values []string
		must(t, m.get(t, "/api/v1/label/"+call[2]+"/values?"+url.Values{"match[]": {call[1]}}.Encode(), &values))
		if want := map[string]string{"job": "healthy", "group": group}[v.Name]; !slices.Contains(values, want) {
			t.Errorf("the variable %s offers %q, want %q among them", v.Name, values, want)
		}
		all = append(all, "$"+v.Name, v.AllValue)
	}
	if len(dashboard.Panels) == 0 {
		t.Error("there is no panel")
	}
	for _, panel := range dashboard.Panels {
		if panel.Type != "row" && len(panel.Targets) == 0 {
			t.Errorf("%s has no query", panel.Title)
		}
		for _, target := range panel.Targets {
			if panel.Title == "Acquires" {
				expr := strings.NewReplacer(slices.Concat([]string{"$job", "cron"}, all)...).Replace(target.Expr)
				if len(m.history(t, expr+" > 0")) == 0 {
					t.Errorf("%s shows no run of a job that pushes", panel.Title)
				}
			}
			for _, chosen := range [][]string{nil, {"$group", group}} {
				expr := strings.NewReplacer(slices.Concat(chosen, all)...).Replace(target.Expr)
				if !slices.ContainsFunc(m.history(t, expr), hasNumber) {
					t.Errorf("%s shows nothing for %s", panel.Title, expr)
				}
			}
		}
	}
}

func hasNumber(s series) bool {
	return slices.ContainsFunc(s.Values, func(sample [2]any) bool { return sample[1] != "NaN" })
}
