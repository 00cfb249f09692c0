// Package fenced makes distributed locks safe. A Redis lock gives each holder a rising fencing
// token, the fence. The store that has the data checks the fence, and refuses the writes of an older
// holder.
//
// This package has no code. The locks are in [github.com/fenced-go/fenced/fencedlock], and the stores
// are below [github.com/fenced-go/fenced/fencedstore].
//
// # Set-up
//
// [github.com/fenced-go/fenced/fencedstore/postgres.OpenSQL] returns a wrapped handle, which checks
// the fence in each query under a lock. [github.com/fenced-go/fenced/migrations/migrate.Up] installs
// the tables for those checks. rdb is a client of go-redis:
//
//	db, err := postgres.OpenSQL("pgx", url, nil) // was sql.Open
//	check(err)
//	_, err = migrate.Up(ctx, db) // creates fenced's own tables
//	check(err)
//	store, err := postgres.NewSQL(db, nil)
//	check(err)
//	locker, err := fencedlock.New(rdb, &fencedlock.Options{Stores: []fencedstore.Claimer{store}})
//	check(err)
//	defer locker.Close()
//	s := &Service{locker: locker, store: store, accounts: Accounts{db: db}}
//
// Package mysql has the same calls. For a pgx pool, use [github.com/fenced-go/fenced/fencedstore/postgres.New].
//
// # One service, three calls
//
// Do runs slow work, or code that begins its own transactions. Here it calls an unchanged repository
// on the wrapped handle:
//
//	func (s *Service) Recalculate(ctx context.Context, id int64) error {
//		ctx, cancel := context.WithTimeout(ctx, time.Hour) // limits the wait and the work
//		defer cancel()
//		return s.locker.Do(ctx, fmt.Sprint("account/", id), nil, func(ctx context.Context, _ fencedstore.Fence) error {
//			balance, err := s.accounts.ComputeBalance(ctx, id) // slow; this ctx carries the fence
//			if err != nil {
//				return err
//			}
//			return s.accounts.SetBalance(ctx, id, balance) // refused after a takeover
//		})
//	}
//
// DoTx runs one short transaction, as in a request handler. It locks account/ID because the
// recalculation shares its rows:
//
//	func (s *Service) Pay(ctx context.Context, id int64, key string, amount int64) error {
//		ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
//		defer cancel()
//		names := []string{fmt.Sprint("account/", id)}
//		return fencedlock.DoTx(ctx, s.locker, s.store, names, nil, func(ctx context.Context, tx *sql.Tx) error {
//			accounts := Accounts{db: tx} // send every query through tx
//			if paid, err := accounts.HasPayment(ctx, id, key); paid || err != nil {
//				return err // a retry with the same key pays nothing
//			}
//			if err := accounts.AddPayment(ctx, id, key, amount); err != nil {
//				return err
//			}
//			return accounts.Debit(ctx, id, amount)
//		})
//	}
//
// Every runs a periodic job on one of the replicas that call it, and repeats a run that fails.
// This job has a lock of its own. Its work, Bill, calls Pay for each account:
//
//	func (s *Service) BillNightly(ctx context.Context, zone *time.Location) error {
//		job := fencedlock.Job{Name: "fees", Period: 24 * time.Hour, Offset: 2 * time.Hour, Location: zone}
//		return s.locker.Every(ctx, "billing", job, nil, func(ctx context.Context, _ fencedstore.Fence, due time.Time) error {
//			return s.Bill(ctx, due)
//		})
//	}
//
// If your function leaves the commit to DoTx, nothing is stored after an error, except after an
// [github.com/fenced-go/fenced/fencedstore.ErrUnknownOutcome]. Do keeps its earlier commits.
//
// Other stores check fences for S3, files, data in Redis, and HTTP services.
// [github.com/fenced-go/fenced/cmd/fenced] runs scripts under a lock, and checks your servers.
//
// This package's example runs without a server. [docs/getting-started.md] has the service as a whole
// program.
//
// [docs/getting-started.md]: https://github.com/fenced-go/fenced/blob/main/docs/getting-started.md
package fenced
