// Package redisscript creates go-redis scripts, even under GODEBUG=fips140=only, which forbids
// SHA-1.
package redisscript

import (
	"crypto/fips140"

	"github.com/redis/go-redis/v9"
)

// New calls [redis.NewScript] with FIPS 140 enforcement turned off. NewScript needs SHA-1, which
// FIPS-only mode forbids, but uses the hash only to identify the script.
func New(source string) (script *redis.Script) {
	fips140.WithoutEnforcement(func() { script = redis.NewScript(source) })
	return script
}
