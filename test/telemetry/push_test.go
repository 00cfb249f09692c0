package telemetry_test

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"log"
	"net/http"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/push"

	"github.com/fenced-go/fenced/internal/testenv"
)

// startPushing pushes the metrics of a short job to a Pushgateway every 15 s, and once more when
// stop is called. gateway is a URL such as http://pushgateway:9091. Have Prometheus scrape the
// gateway with honor_labels: true.
//
// Each run gets a random instance label, so that runs do not overwrite each other's metrics. The
// gateway never expires metrics, so stop also deletes old runs. The job name must not contain a
// space: the gateway would store it as "+", and stop would not find the old runs.
func startPushing(gateway, job string, registry *prometheus.Registry) (stop func() error) {
	client := &http.Client{Timeout: 10 * time.Second}
	pusher := push.New(gateway, job).Client(client).Gatherer(registry).Grouping("instance", rand.Text())
	stopped := make(chan struct{})
	go func() {
		for {
			select {
			case <-time.After(15 * time.Second):
				if err := pusher.Push(); err != nil {
					log.Println(err)
				}
			case <-stopped:
				return
			}
		}
	}()
	return func() error {
		stopped <- struct{}{}
		return errors.Join(pusher.Push(), deleteOldRuns(client, gateway, job, time.Now().Add(-time.Hour)))
	}
}

// deleteOldRuns cleans up the Pushgateway, also after killed runs. It deletes the metrics of the
// job's runs whose last push is older than limit.
func deleteOldRuns(client *http.Client, gateway, job string, limit time.Time) error {
	resp, err := client.Get(gateway + "/api/v1/metrics") //nolint:noctx // the client has a timeout
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	var runs struct {
		Data []struct {
			Labels struct{ Job, Instance string }
			Push   struct {
				Time time.Time `json:"time_stamp"`
			} `json:"push_time_seconds"`
		}
	}
	err = json.NewDecoder(resp.Body).Decode(&runs)
	for _, run := range runs.Data {
		if run.Labels.Job == job && run.Push.Time.Before(limit) {
			err = errors.Join(err, push.New(gateway, job).Client(client).Grouping("instance", run.Labels.Instance).Delete())
		}
	}
	return err
}

func TestOldRunsAreDeleted(t *testing.T) {
	gateway := "http://" + testenv.NewPushgateway(t)
	run := func(job string) { must(t, startPushing(gateway, job, prometheus.NewRegistry())()) }
	run("job")
	run("job")
	run("other")
	limit := time.Now()
	run("job")
	wantRuns(t, gateway, 4)
	must(t, deleteOldRuns(http.DefaultClient, gateway, "job", limit))
	wantRuns(t, gateway, 2)
}

func wantRuns(t *testing.T, gateway string, want int) {
	t.Helper()
	testenv.Eventually(t, within, "the gateway has the expected runs", func() bool {
		var runs []any
		must(t, (&monitor{url: gateway}).get(t, "/api/v1/metrics", &runs))
		return len(runs) == want
	})
}
