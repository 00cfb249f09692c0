// Package phrase has the parts of the library's error messages that cmd/fenced finds and rewords
// for operators. Sharing the constants keeps the command in sync when a message changes.
package phrase

const (
	// NotClaimedCauses ends the text of a NotClaimedError.
	NotClaimedCauses = "the store is missing from the lock's Options.Stores or AcquireOptions.Stores, or has lost data in a restore or failover"
	// Empty is the InvalidFenceError.Reason for an empty resource name.
	Empty = "is empty"
	// MigrateUpOr is part of the advice "run migrate.Up or `fenced migrate up`". cmd/fenced strips
	// it from error messages, because an operator cannot call a Go function.
	MigrateUpOr = "migrate.Up or "
	// CheckEviction is the method that error messages recommend when the database role lacks
	// permission to evict older holders.
	CheckEviction = "Store.CheckEviction"
)

// These formats name where an error comes from. A colon and the error follow.
const (
	// Store names one of a lock's stores. Its arguments are the store's index and the store.
	Store = "store %d (%T)"
	// Once is the prefix for errors from RunOnce. The %q stands for the call's key.
	Once = "once %q"
)
