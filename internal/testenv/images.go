package testenv

import (
	"os"
	"slices"
	"strings"
)

var officialImages = map[string]string{"redis": "redis:8.0-alpine", "postgres": "postgres:18-alpine"}

// BuiltImage is the image that test/containers/images/build.sh makes for a service.
func BuiltImage(service string) string { return "fenced-test/" + service + ":local" }

// Image returns the container image for service, which is "redis" or "postgres". In order of
// preference, the image is:
//
//   - the value of FENCED_TEST_REDIS_IMAGE or FENCED_TEST_POSTGRES_IMAGE
//   - [BuiltImage], if engineHas reports that the container engine has it
//   - the official image
func Image(service string, engineHas func(image string) bool) string {
	if chosen := os.Getenv("FENCED_TEST_" + strings.ToUpper(service) + "_IMAGE"); chosen != "" {
		return chosen
	}
	if engineHas(BuiltImage(service)) {
		return BuiltImage(service)
	}
	return officialImages[service]
}

// Lacking returns the services, out of "postgres" and "redis", that need a container on this
// machine. A service needs a container if it has neither a local binary nor a URL that
// FENCED_TEST_MODE allows.
func Lacking() (services []string) {
	for service, find := range map[string]func() (string, error){"redis": redisBinary, "postgres": postgresBin} {
		_, err := find()
		isLocal := Allowed("local") && err == nil
		isGiven := Allowed("url") && os.Getenv("FENCED_TEST_"+strings.ToUpper(service)+"_URL") != ""
		if !isLocal && !isGiven {
			services = append(services, service)
		}
	}
	slices.Sort(services)
	return services
}
