package telemetry_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/fenced-go/fenced/internal/testenv"
)

const shipped = "../../contrib/otelfence/"

// monitor is a Prometheus server with otelfence's unmodified alert rules, and a Pushgateway.
type monitor struct {
	url, pushgateway string
	targets          string // directory with one file per scrape target
	started          time.Time
}

func newMonitor(t *testing.T) *monitor {
	t.Helper()
	rules, err := filepath.Abs(shipped + "alerts.yaml")
	must(t, err)
	m := &monitor{pushgateway: testenv.NewPushgateway(t), targets: t.TempDir(), started: time.Now()}
	m.url = testenv.NewPrometheus(t, fmt.Sprintf(`
global: {scrape_interval: 2s, evaluation_interval: 2s}
rule_files: [%q]
scrape_configs:
  - {job_name: services, file_sd_configs: [{files: [%q], refresh_interval: 2s}]}
  - {job_name: pushgateway, honor_labels: true, static_configs: [{targets: [%q]}]}
`, rules, m.targets+"/*.json", m.pushgateway))
	testenv.Eventually(t, within, "Prometheus is ready", func() bool { return m.get(t, "/-/ready", nil) == nil })
	return m
}

func (m *monitor) deploy(t *testing.T, s service) *testenv.Child {
	t.Helper()
	p := serviceRole.Start(t, s)
	target := fmt.Sprintf(`[{"targets": [%q], "labels": {"job": %q}}]`, awaitOutput(t, p, `metrics at (\S+)\n`)[1], s.Job)
	must(t, os.WriteFile(filepath.Join(m.targets, strconv.Itoa(p.Pid())+".json"), []byte(target), 0o600))
	return p
}

// get calls the HTTP API at path. If data is not nil, it receives the response's "data" field.
func (m *monitor) get(t *testing.T, path string, data any) error {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, m.url+path, nil)
	must(t, err)
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	answer := struct {
		Data  any
		Error string
	}{Data: data}
	if data != nil {
		err = json.NewDecoder(resp.Body).Decode(&answer)
	}
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s: %s", path, resp.Status, answer.Error)
	}
	return err
}

type series struct {
	Metric map[string]string
	Values [][2]any // [time, value] pairs, set by range queries
}

func (m *monitor) query(t *testing.T, expr string) []series {
	t.Helper()
	var data struct{ Result []series }
	must(t, m.get(t, "/api/v1/query?query="+url.QueryEscape(expr), &data))
	return data.Result
}

// history evaluates expr as a range query over the whole test, as a dashboard panel would.
func (m *monitor) history(t *testing.T, expr string) []series {
	t.Helper()
	args := url.Values{"query": {expr}, "start": {m.started.Format(time.RFC3339)}, "end": {time.Now().Format(time.RFC3339)}, "step": {"2s"}}
	var data struct{ Result []series }
	must(t, m.get(t, "/api/v1/query_range?"+args.Encode(), &data))
	return data.Result
}

// await polls until expr has a result or, if present is false, until it has none. It polls less
// often than testenv.Eventually, which would keep Prometheus busy for minutes.
func (m *monitor) await(t *testing.T, limit time.Duration, expr string, present bool) {
	t.Helper()
	deadline := time.After(limit)
	for tick := time.Tick(500 * time.Millisecond); len(m.query(t, expr)) > 0 != present; {
		select {
		case <-tick:
		case <-deadline:
			t.Fatalf("not within %v: the presence of %s is %t; the alerts are %v", limit, expr, present, m.query(t, "ALERTS"))
		}
	}
}

func firing(alert, job string) string {
	return fmt.Sprintf(`ALERTS{alertstate="firing", alertname=%q, job=%q}`, alert, job)
}
