// Package redisscript creates go-redis scripts, even under GODEBUG=fips140=only, which forbids
// SHA-1.
package redisscript

import (
	"crypto/fips140"

	"github.com/redis/go-redis/v9"
)

// New is [redis.NewScript]. The SHA-1 only names the script, and is not used for security.
func New(source string) (script *redis.Script) {
	fips140.WithoutEnforcement(func() { script = redis.NewScript(source) })
	return script
}
