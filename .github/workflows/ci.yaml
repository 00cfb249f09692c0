name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 4 * * 1" # clients and advisories change without a commit

permissions:
  contents: read

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(github.event_name == 'schedule' && '["clients"]' || '["packages", "system"]') }}
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the release checks build the released commits
          persist-credentials: false
      - uses: actions/setup-go@v7
        id: go
        with:
          go-version: "1.27.x"
          cache: false # it would keep the runner's caches, and the tests run as root
      - uses: actions/cache@v6
        with:
          path: |
            bin
            ${{ runner.temp }}/cache/go-build
            ${{ runner.temp }}/cache/go-mod
            ${{ runner.temp }}/cache/golangci-lint
            ${{ runner.temp }}/cache/fenced-testenv/versitygw-*
          key: ci-${{ matrix.part }}-${{ steps.go.outputs.go-version }}-${{ hashFiles('**/go.sum', 'Makefile', '.ci/run', '.golangci.yaml', 'internal/testenv/local_s3.go') }}
          restore-keys: ci-${{ matrix.part }}-${{ steps.go.outputs.go-version }}-
      # The runner has MySQL 8.0 and Postgres 16, which the suites have never met. Without MySQL,
      # install.sh takes Ubuntu's MariaDB 10.11. Ubuntu has no Postgres 15.
      - name: Replace the runner's servers
        run: |
          export DEBIAN_FRONTEND=noninteractive
          sudo -E apt-get purge -y 'mysql-server*' 'mysql-client*' postgresql-16 postgresql-client-16
          sudo rm -rf /usr/lib/postgresql/16
          sudo /usr/share/postgresql-common/pgdg/apt.postgresql.org.sh -y
          sudo -E apt-get install -y --no-install-recommends postgresql-15
          sudo rm /etc/apt/sources.list.d/pgdg.* # the other packages come from Ubuntu
          sudo env "PATH=$PATH" "XDG_CACHE_HOME=$RUNNER_TEMP/cache" "GOMODCACHE=$RUNNER_TEMP/cache/go-mod" internal/testenv/install.sh
          test "$(ls /usr/lib/postgresql)" = 15
          /usr/sbin/mariadbd --version | grep -F ' 10.11.'
          redis-server --version | grep -F ' v=7.0.'
      # Root installs the other servers, and builds the images.
      - run: sudo env "PATH=$PATH" "XDG_CACHE_HOME=$RUNNER_TEMP/cache" "GOMODCACHE=$RUNNER_TEMP/cache/go-mod" .ci/run ${{ matrix.part }}
      - run: sudo chown -R "$USER" bin "$RUNNER_TEMP/cache" # the runner saves the cache

  vulnerabilities:
    if: github.event_name == 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-go@v7
        with:
          go-version: "1.27.x"
          check-latest: true # an older patch has advisories of its own
      - run: make vulncheck
