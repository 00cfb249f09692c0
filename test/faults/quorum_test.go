package faults_test

import (
	"fmt"
	"testing"

	"github.com/fenced-go/fenced/internal/testenv"
)

// Faults hit the nodes independently, so at times a majority is down, or has lost its data.
//
// This test is not parallel. A node has only a fifth of the short TTL to reply. Under the load of
// other tests, requests can keep timing out for longer than recoverWithin.
func TestFaultsOnAQuorumAndPostgres(t *testing.T) {
	const size = 5
	r := newFaultRun(t)
	postgres := testenv.NewPostgres(t)
	db := r.withPostgres(postgres)
	for i := range size {
		lane := fmt.Sprint("redis ", i)
		node := testenv.NewRedis(t)
		r.harm(processFaults(t, lane, node)...)
		r.harm(memoryFaults(t, lane, node, nil, r.resources)...)
		r.harm(networkFaults("way to "+lane, node.Proxy)...)
		r.setup.Redis = append(r.setup.Redis, node.Addr())
	}
	r.setup.Quorum = true
	r.crew(nil)
	r.run()
	r.judge(journal(t, postgres, db))
}
