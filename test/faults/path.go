package faults

import "fmt"

// Client is the library through which a worker reaches its store.
type Client string

// The clients of a [Path].
const (
	PgxPool    Client = "pgx pool"
	SQLOnPgx   Client = "database/sql on pgx"
	SQLOnPQ    Client = "database/sql on lib/pq"
	SQLOnMySQL Client = "database/sql on MySQL"
	S3         Client = "S3"
)

// Call is how a worker takes its locks.
type Call string

// The calls of a [Path].
const (
	CallAcquire Call = "Acquire"
	CallDo      Call = "Do"
	CallDoMany  Call = "DoMany"
	CallNested  Call = "nested Do"
	CallDoTx    Call = "DoTx"
	CallElect   Call = "Elect"
	NoLock      Call = "no lock" // a protected table must refuse the write
)

// Method is how a worker sends a write.
type Method string

// The methods of a [Path].
const (
	Statement     Method = "statement" // outside a transaction
	Transaction   Method = "transaction"
	Batch         Method = "batch"
	RepoStatement Method = "statement of a Repo"
	RepoTx        Method = "transaction of a Repo"
	Put           Method = "Put"
)

// Path is the way that a write takes through the library.
type Path struct {
	Client Client `json:"client"`
	Call   Call   `json:"call"`
	Method Method `json:"method"`
}

func (p Path) String() string { return fmt.Sprintf("%s, %s, %s", p.Client, p.Call, p.Method) }

// CoveredBy reports whether a write with this result shows that the path works. A write
// under a lock must be done, and a write without a lock must be refused.
func (p Path) CoveredBy(result Result) bool {
	if p.Call == NoLock {
		return result == Refused
	}
	return result == Done
}
