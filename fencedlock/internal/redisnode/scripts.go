package redisnode

import (
	"embed"
	"strings"

	"github.com/fenced-go/fenced/internal/embedded"
	"github.com/fenced-go/fenced/internal/redisscript"
)

//go:embed scripts/*.lua
var scriptFiles embed.FS

// script is a Lua script and its SHA-1 digest. Both are strings, stored as any so that using them
// as command arguments does not allocate.
type script struct {
	sha, source any
}

// Each script's header describes its job, keys, arguments and replies. Start with acquire.lua.
var (
	acquireScript  = loadScript("acquire")
	renewScript    = loadScript("renew")
	releaseScript  = loadScript("release")
	keepScript     = loadScript("keep")
	forceScript    = loadScript("force")
	whyScript      = loadScript("why")
	inspectScript  = loadScript("inspect")
	proposeScript  = loadScript("propose")
	withdrawScript = loadScript("withdraw")
	mendScript     = loadScript("mend")
	passScript     = loadScript("pass")
	legacyScript   = loadScript("legacy")
	registerScript = loadScript("register")
)

var scriptNamesByText = map[string]string{}

// ScriptName returns the name of the script with the given digest or source, or "".
func ScriptName(text string) string { return scriptNamesByText[text] }

// includes has the files that each script includes, directly or through an earlier one in its list.
var includes = map[string][]string{
	"acquire":  {"grant", "below"},
	"release":  {"grant", "below"},
	"propose":  {"waiters", "below"},
	"withdraw": {"waiters", "below"},
	"mend":     {"below"},
	"pass":     {"below"},
	"legacy":   {"below"},
}

// loadScript reads a script, and replaces each line "-- include NAME.lua" with that file.
func loadScript(name string) *script {
	source := readScript(name)
	for _, include := range includes[name] {
		before, after := embedded.Cut(name+".lua", source, "-- include "+include+".lua\n")
		source = before + readScript(include) + after
	}
	source = blankComments(source)
	sha := redisscript.New(source).Hash()
	scriptNamesByText[sha] = name
	scriptNamesByText[source] = name
	return &script{sha: sha, source: source}
}

// blankComments empties each line that has only a comment. If Redis has not cached a script, as
// after a failover, every command of a batch carries the source, so its size matters.
func blankComments(source string) string {
	lines := strings.Split(source, "\n")
	for i, line := range lines {
		if strings.HasPrefix(strings.TrimSpace(line), "--") {
			lines[i] = ""
		}
	}
	return strings.Join(lines, "\n")
}

func readScript(name string) string { return embedded.Read(scriptFiles, "scripts/"+name+".lua") }
