package testenv

import (
	"os"
	"slices"
	"strings"
)

var officialImages = map[string]string{"redis": "redis:8.0-alpine", "postgres": "postgres:18-alpine"}

// BuiltImage is the image that test/containers/images/build.sh makes for a service.
func BuiltImage(service string) string { return "fenced-test/" + service + ":local" }

// Image chooses the image of "redis" or "postgres": that of its knob, else the built one if the
// engine has it, else the official one.
func Image(service string, engineHas func(image string) bool) string {
	if chosen := os.Getenv("FENCED_TEST_" + strings.ToUpper(service) + "_IMAGE"); chosen != "" {
		return chosen
	}
	if engineHas(BuiltImage(service)) {
		return BuiltImage(service)
	}
	return officialImages[service]
}

// Lacking returns those of "redis" and "postgres" that only a container can serve here.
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
