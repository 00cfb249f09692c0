// Package phrase has the parts of the library's messages that the command rewords for operators.
// Both use these constants, so a new wording reaches both.
package phrase

const (
	// NotClaimedCauses ends the text of a NotClaimedError.
	NotClaimedCauses = "the store is missing from the lock's Options.Stores or AcquireOptions.Stores, or has lost data in a restore or failover"
	// Empty is the Reason of the error for an empty resource.
	Empty = "is empty"
	// MigrateUpOr precedes the command that installs a schema.
	MigrateUpOr = "migrate.Up or "
	// CheckEviction names the call that explains a missing right to evict.
	CheckEviction = "Store.CheckEviction"
)

// These formats name where an error comes from. A colon and the error follow.
const (
	// Store takes the index of one of a lock's stores, and the store.
	Store = "store %d (%T)"
	// Once takes the key of a RunOnce.
	Once = "once %q"
)
