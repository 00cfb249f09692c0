package faults_test

import (
	"fmt"
	"testing"

	"github.com/fenced-go/fenced/internal/testenv"
)

// Any node may be harmed at any time, so that now and then there is no majority,
// and now and then one that has forgotten.
//
// This test is not parallel. A node gets a fifth of the short lease to answer, and beside other
// stacks the workers can miss that for longer than recoverWithin.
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
