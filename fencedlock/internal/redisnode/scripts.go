package redisnode

import (
	"embed"
	"strings"

	"github.com/fenced-go/fenced/internal/redisscript"
)

//go:embed scripts/*.lua
var scriptFiles embed.FS

// script is a Lua script and its SHA-1 digest. Both are strings, stored as any so that using them
// as command arguments does not allocate.
type script struct {
	sha, source any
}

// Each script's header lists its keys, arguments and replies.
//
// Some scripts begin their writes with a seemingly redundant PEXPIRE, so that they still work when
// Redis is at maxmemory. Redis rejects a script only if its first write needs memory, and PEXPIRE
// needs none.
var (
	// acquireScript handles an acquire according to the lock's state:
	//   - Free: the first live waiter, or else the caller, gets the lock and a new fence.
	//   - Held by another: the caller may join the queue.
	//   - Held by the caller: the lease is extended, and the fence raised to at least MinFence.
	acquireScript = loadScript("acquire")
	// renewScript extends a lease if the lock's value is unchanged.
	renewScript = loadScript("renew")
	// releaseScript grants the lock to the first live waiter, or deletes the lock if nobody waits.
	releaseScript = loadScript("release")
	// keepScript makes a released lock expire when its KeepFor ends, instead of deleting it. To
	// stop delayed renewals, it also appends a space to the lock's value, which a renewal must
	// match exactly.
	keepScript = loadScript("keep")
	// forceScript replaces a lock's holder, and saves the old value in Keys.Forced.
	forceScript = loadScript("force")
	// whyScript reads Keys.Forced to tell whether a lost lock was taken by force.
	whyScript = loadScript("why")
	// inspectScript reads the lock, the counter and the queue's length.
	inspectScript = loadScript("inspect")
	// proposeScript is a quorum node's vote. It accepts a fence above the node's counter, unless
	// the lock is held by another owner or reserved for an earlier waiter.
	proposeScript = loadScript("propose")
	// withdrawScript deletes the caller's lock on a quorum node, and wakes the first waiter. The
	// caller gives the highest fence to delete, so a delayed call cannot delete a newer lock.
	withdrawScript = loadScript("withdraw")
	// mendScript copies a held lock to a quorum node that has none. It never lowers the node's
	// fence counter.
	mendScript = loadScript("mend")
	// passScript passes a lock from one holder to another, with a higher fence. It fails if the old
	// holder has lost the lock, because a hand-over promises that nobody else held the lock in
	// between.
	passScript = loadScript("pass")
	// legacyScript is an idempotent SET NX PX on the key of another lock library.
	legacyScript = loadScript("legacy")
	// registerScript records a quorum's members on a node, and returns the eight newest records.
	registerScript = loadScript("register")
)

var scriptNamesByText = map[string]string{}

// ScriptName returns the name of the script with the given digest or source, or "".
func ScriptName(text string) string { return scriptNamesByText[text] }

// loadScript reads a script and expands its includes:
//
//   - grant.lua issues fences, and gives the lock to the first live waiter with a short lease.
//   - waiters.lua sorts a quorum node's waiters by when they began to wait ("ticket" in Lua),
//     and reserves a free lock for the first of them.
//   - below.lua compares two fences exactly, although Lua's numbers are doubles.
func loadScript(name string) *script {
	source := readScript(name)
	for _, include := range []string{"grant", "waiters", "below"} {
		source = strings.Replace(source, "-- include "+include+".lua\n", readScript(include), 1)
	}
	sha := redisscript.New(source).Hash()
	scriptNamesByText[sha] = name
	scriptNamesByText[source] = name
	return &script{sha: sha, source: source}
}

func readScript(name string) string {
	source, err := scriptFiles.ReadFile("scripts/" + name + ".lua")
	if err != nil {
		panic(err) // the files are embedded
	}
	return string(source)
}
