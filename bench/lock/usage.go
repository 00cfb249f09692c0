package main

import (
	"context"
	"os"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"
)

func cpuTime() time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

func serverCPU(ctx context.Context, rdb *redis.Client) time.Duration {
	var sum float64
	for line := range strings.Lines(rdb.Info(ctx, "cpu").Val()) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), ":")
		if name == "used_cpu_sys" || name == "used_cpu_user" {
			v, _ := strconv.ParseFloat(value, 64)
			sum += v
		}
	}
	return time.Duration(sum * float64(time.Second))
}

// scriptsRun returns how many scripts the server has run since its statistics were reset.
func scriptsRun(ctx context.Context, rdb *redis.Client) (int64, error) {
	stats, err := rdb.Info(ctx, "commandstats").Result()
	var sum int64
	for _, match := range scriptCalls.FindAllStringSubmatch(stats, -1) {
		calls, _ := strconv.ParseInt(match[1], 10, 64)
		sum += calls
	}
	return sum, err
}

var scriptCalls = regexp.MustCompile(`cmdstat_eval\w*:calls=(\d+)`)

func resident() int64 {
	text, _ := os.ReadFile("/proc/self/statm")
	if f := strings.Fields(string(text)); len(f) > 1 {
		pages, _ := strconv.ParseInt(f[1], 10, 64)
		return pages * int64(os.Getpagesize())
	}
	return 0
}
