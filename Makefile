# Targets with a text after ## are listed by `make help`.
.DEFAULT_GOAL := help
.PHONY: help demo check test test-full flakes compat model lint outdated vulncheck cross fmt bench bench-job bench-lock bench-quorum bench-postgres bench-mysql bench-s3 bench-stores compare load faults sabotage soak cover fuzz

# A go.work above the clone would hide our modules, or change their versions.
export GOWORK := off

SUITES ?= short
SOAK ?= 60s
FUZZTIME ?= 30s
SABOTAGE ?= Sabotage
FAULTS ?= 60s
SEED ?=
LINT_VERSION := v2.16.0
LINT := bin/golangci-lint-$(LINT_VERSION)
GOVULNCHECK_VERSION := v1.11.0
GOTESTSUM_VERSION := v1.13.0
GOTESTSUM := bin/gotestsum-$(GOTESTSUM_VERSION)
# The tools, the linter, the tests and internal/testenv/install.sh build the standard library with the same
# flags, so they share the build cache, as do all clones. Nobody debugs these builds, and the linter vets the code.
BUILD_FLAGS := -trimpath -vet=off -gcflags=all=-dwarf=false
# Most libraries take longer to compile than the tests spend in them, so they are not optimized. That matters
# most for go-redis: each package that imports it would inline its commands into thousands of method wrappers.
# The patterns all and std cannot replace these lists, because std misses the packages that only tests import.
UNOPTIMIZED := github.com/... k8s.io/... go.etcd.io/... google.golang.org/... ariga.io/...
OPTIMIZED := github.com/fenced-go/... github.com/aws/... github.com/jackc/... github.com/yuin/... github.com/anishathalye/...
TEST_FLAGS := $(BUILD_FLAGS) $(foreach pattern,$(UNOPTIMIZED),'-gcflags=$(pattern)=-dwarf=false -N -l')
TEST_FLAGS += $(foreach pattern,$(OPTIMIZED),-gcflags=$(pattern)=-dwarf=false)
INSTALL_TOOL := GOBIN="$(CURDIR)/bin" GOFLAGS="$(BUILD_FLAGS) '-gcflags=github.com/...=-dwarf=false -N -l'" go install

help: ## list the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / {printf "%-16s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

demo: ## run the billing example: a stalled worker wakes up and is refused
	go run ./examples/billing

check: $(LINT) $(GOTESTSUM) ## lint and test, with the race detector, what has changed since BASE=main; check the conventions and the sabotage rows
	@LINTER="$(CURDIR)/$(LINT)" $(MAKE) -s test RACE=1 SUITES=changed

test: $(GOTESTSUM) ## test every package on real servers, without the slow tests; installs the servers where possible; RACE=1, SUITES=...
	@GOFLAGS="$$(go env GOFLAGS) $(TEST_FLAGS)" GOTESTSUM="$(CURDIR)/$(GOTESTSUM)" test/run.sh $(SUITES)

test-full: export FENCED_TEST_REQUIRE = all
test-full: export FENCED_TEST_FULL = 1
test-full: ## all of .ci/run at full size, then other versions, more seeds, sabotage, fuzzing and bench smoke runs
	.ci/run
	$(MAKE) test SUITES='real_timeouts cron rehearse incidents newest_servers debian13 pgpool mysql_versions ceph client_versions seeds sabotage bench'
	$(MAKE) fuzz
	QUICK=1 ONCE=1 $(MAKE) bench compare
	QUICK=1 $(MAKE) load

flakes: ## repeat the short tests ROUNDS=20 times, with GOMAXPROCS from 2 to 16, and every third time beside busy loops
	@$(MAKE) -s test SUITES=flakes

compat: ## run the Postgres guard on every driver and ORM
	go test -C test -shuffle=on ./drivers

model: ## explore the protocols exhaustively; what is wrong is shown step by step
	go test -C test -count=1 -v ./model

faults: ## harm the whole system at random for FAULTS=60s a stack, from SEED if given
	FENCED_TEST_FAULTS=$(FAULTS) FENCED_TEST_SEED=$(SEED) go test -C test -count=1 -timeout 0 -v -run '^Test(Container)?Faults' ./faults

sabotage: ## remove each piece that protects, and see that a test fails
	FENCED_TEST_SABOTAGE=1 go test -C test -count=1 -parallel 2 -timeout 60m -v -run '$(SABOTAGE)' ./sabotage

# The linter compiles the packages that it checks. With the flags of RACE=1, it shares those builds with the tests.
lint: export GOFLAGS := $(shell go env GOFLAGS) $(TEST_FLAGS) -race
lint: $(LINT) ## run the linters, pinned; the first time builds them (3 min)
	$(LINT) run --allow-parallel-runners ./...
	$(LINT) fmt --diff ./...
	set -e; for module in bench test examples/gocron contrib/*/; do (cd $$module && "$(CURDIR)/$(LINT)" run --allow-parallel-runners ./...); done

outdated: ## list the clients and peers that have a newer version than the tested one
	@set -e; for module in . contrib/*/ examples/gocron test bench; do \
		direct=$$(go list -C $$module -m -f '{{if not (or .Main .Indirect .Replace)}}{{.Path}}{{end}}' all); \
		go list -C $$module -m -u -f "{{if .Update}}$$module: {{.}}{{end}}" $$direct; \
	done

vulncheck: ## look for known vulnerabilities in the required versions
	set -e; for module in . contrib/*/; do (cd $$module && go run golang.org/x/vuln/cmd/govulncheck@$(GOVULNCHECK_VERSION) ./...); done

fmt: $(LINT) ## format the code
	$(LINT) fmt ./...

cross: ## vet every package for Windows, macOS and 32-bit Linux
	GOOS=windows go vet ./...
	GOOS=darwin go vet ./...
	GOOS=linux GOARCH=arm go vet ./...

$(LINT):
	$(INSTALL_TOOL) github.com/golangci/golangci-lint/v2/cmd/golangci-lint@$(LINT_VERSION)
	mv bin/golangci-lint $(LINT)

$(GOTESTSUM):
	$(INSTALL_TOOL) gotest.tools/gotestsum@$(GOTESTSUM_VERSION)
	mv bin/gotestsum $(GOTESTSUM)

bench: bench-job bench-lock bench-quorum bench-postgres bench-mysql bench-s3 bench-stores ## compare with peers and with bare Redis, Postgres, MySQL and S3; QUICK=1 for a look

bench-job: ## acquire, claim, guarded statements and release, against plain and advisory locks; SETTING=local, remote, overload or periodic for one
	cd bench && go run ./job

bench-lock: ## free names, one name that many want, and many held, against bare scripts and other libraries
	cd bench && go run ./lock

bench-quorum: ## acquire and release on five servers, some of them frozen, against redsync
	cd bench && go run ./quorum

bench-postgres: ## guarded writes against bare ones
	cd bench && go run ./postgres

bench-mysql: ## guarded writes on MariaDB or MySQL against bare ones
	cd bench && go run ./mysql

bench-s3: ## fenced objects against bare ones
	cd bench && go run ./s3

bench-stores: ## fenced files, HTTP requests and Redis writes against bare ones
	cd bench && go run ./stores

compare: ## count what is lost under each lock when holders are paused; QUICK=1 for a look, UPDATE=1 writes docs/internals/benchmarks.md
	cd bench && go run ./compare -svg $(if $(UPDATE),../docs/compare.svg -readme ../docs/internals/benchmarks.md,compare.svg)

load: ## keep the machine busy for a minute: latencies, no error, nothing that grows; QUICK=1 for ten seconds
	cd bench && go run ./load

soak: ## run every test in a stress_test.go for SOAK=60s
	@set -e; for file in $$(find . -name '*stress_test.go'); do \
		tests=$$(sed -n 's/^func \(Test[A-Za-z0-9_]*\)(.*/\1/p' $$file | paste -sd '|'); \
		FENCED_TEST_SOAK=$(SOAK) go test -C $$(dirname $$file) -race -count=1 -timeout 60m -v -run "^($$tests)\$$"; \
	done

cover: ## measure the coverage of the public packages
	go test -count=1 -coverpkg=./fencedlock/...,./fencedstore/...,./migrations/... -coverprofile=coverage.out ./...
	go tool cover -func=coverage.out | tail -1

fuzz: ## run each fuzz test for FUZZTIME=30s
	.ci/fuzz $(FUZZTIME)
