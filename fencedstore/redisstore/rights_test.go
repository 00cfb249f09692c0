package redisstore

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/internal/testenv"
)

// restrictedCluster returns a client whose ACL user has only the documented permissions (from
// doc.go and docs/redis.md), plus the rules in own.
func restrictedCluster(t *testing.T, nodes []*testenv.Redis, own string) *redis.ClusterClient {
	t.Helper()
	doc, err := os.ReadFile("doc.go")
	wantErr(t, err, nil)
	_, list, _ := strings.Cut(string(doc), "needs these commands:\n//\n")
	list, _, _ = strings.Cut(list, "\n//\n")
	user := strings.Fields("ACL SETUSER app on >secret ~fencedstore:* " + own)
	for _, command := range regexp.MustCompile(`[A-Z]{3,}( [A-Z]{3,})?`).FindAllString(list, -1) {
		user = append(user, "+"+strings.ReplaceAll(command, " ", "|"))
	}
	user = append(user, testenv.PrintedRights(t, "a Cluster")...)
	for _, n := range nodes {
		n.Do(t, user...)
	}
	return redis.NewClusterClient(&redis.ClusterOptions{Addrs: testenv.Addrs(nodes...), Username: "app", Password: "secret"})
}
