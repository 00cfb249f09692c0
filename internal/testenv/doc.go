// Package testenv provides real servers for tests, and injects faults. A test can pause, kill and
// restart a server, and make the network lose replies, delay traffic or reset connections.
//
// A server comes from the first of these providers that is available:
//
//	url     the address in FENCED_TEST_REDIS_URL, FENCED_TEST_POSTGRES_URL,
//	        FENCED_TEST_MYSQL_URL or FENCED_TEST_S3_URL
//	local   a server binary of this machine, run as a child process
//	docker  a container; only in a test binary that imports test/containers
//
// Set FENCED_TEST_MODE to a provider's name to use only that provider. If no provider is available,
// the test is skipped with a message that says what to set or install. FENCED_TEST_REQUIRE turns
// the skip into a failure. docs/internals/testing.md lists all environment variables.
//
// # Servers and databases
//
// [NewRedis], [NewPostgres], [NewMySQL] and [NewS3] start a server for one test. The MySQL helpers
// also work with MariaDB. NewPostgres and NewMySQL never use the provider url.
//
// [Database] and [MySQLDatabase] create an empty database on a server that all tests in the binary
// share. For Postgres, a database costs a tenth as much as a new server. A package that uses a
// shared server must call [Main] from its TestMain.
//
// Each of these servers is behind a [Proxy], which injects network faults and keeps its address
// when the server restarts. [NewPgBouncer] puts a connection pooler in front of Postgres.
//
// # Child processes
//
// A [Role] runs the test binary as a child process. The test can exchange messages with the child,
// and pause or kill it. [RunTest] runs one test in a child and returns the result. [StopChild]
// reruns the current test in a child, and pauses the child partway through. [Start] runs any other
// program.
//
// # Safety
//
// The package uses only 127.0.0.1, unless an environment variable names another address.
//
// The Redis server at FENCED_TEST_REDIS_URL must be empty when the tests begin, because the package
// runs FLUSHALL on it after use. The package refuses a server with keys in any database. Apart from
// this flush, it deletes only data that the tests created.
//
// # Concurrency
//
// The package is safe for concurrent use, except where noted. A function that takes a [testing.TB]
// may fail or skip the test, so it must be called from the test's goroutine.
package testenv
