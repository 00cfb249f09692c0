package fencedlock_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

// demoTicket returns a Locker and a ticket for resources.
func demoTicket(resources ...string) (locker *fencedlock.Locker, ticket fencedlock.Ticket, stop func()) {
	locker, _, stop = demoSet()
	set, err := locker.AcquireMany(context.Background(), resources, nil)
	if err == nil {
		ticket, err = set.HandOver(context.Background(), time.Minute)
	}
	if err != nil {
		panic(err)
	}
	return locker, ticket, stop
}

func ExampleHandOver() {
	locker, _, stop := demoSet()
	defer stop()
	queue := make(chan string, 1)
	err := locker.Do(context.Background(), "order/7", nil, func(ctx context.Context, _ fencedstore.Fence) error {
		return fencedlock.HandOver(ctx, 10*time.Minute, func(_ context.Context, ticket fencedlock.Ticket) error {
			queue <- ticket.Text()
			return nil
		})
	})
	fmt.Println(err)
	fmt.Println(fencedlock.ParseTicket(<-queue))
	// Output:
	// <nil>
	// ticket for "order/7" <nil>
}

func ExampleLock_HandOver() {
	locker, _, stop := demoSet()
	defer stop()
	enqueue := func(context.Context, string) error { return errors.New("the queue is full") }
	submit := func(ctx context.Context) error {
		lock, err := locker.Acquire(ctx, "order/7", nil)
		if err != nil {
			return err
		}
		defer func() { _ = lock.Release(ctx) }() // does nothing after a hand-over
		ticket, err := lock.HandOver(ctx, 10*time.Minute)
		if err != nil {
			return err
		}
		if err := enqueue(ctx, ticket.Text()); err != nil {
			return errors.Join(err, locker.Discard(ctx, ticket))
		}
		return nil
	}
	fmt.Println(submit(context.Background()))
	// Output: the queue is full
}

func ExampleLockSet_HandOver() {
	_, set, stop := demoSet()
	defer stop()
	fmt.Println(set.HandOver(context.Background(), 10*time.Minute))
	// Output: ticket for "account/1" and 1 more <nil>
}

func ExampleLocker_DoTicket() {
	locker, ticket, stop := demoTicket("order/7")
	defer stop()
	ctx := context.Background()
	for _, result := range []error{errors.New("the carrier is down"), nil} { // the queue tries twice
		err := locker.DoTicket(ctx, ticket, nil, func(context.Context, []fencedstore.Fence) error { return result })
		status, _ := locker.Inspect(ctx, "order/7")
		fmt.Printf("error: %v, locked: %v\n", err, status.Held)
	}
	// Output:
	// error: the carrier is down, locked: true
	// error: <nil>, locked: false
}

func ExampleLocker_Accept() {
	locker, ticket, stop := demoTicket("order/7")
	defer stop()
	lock, err := locker.Accept(context.Background(), ticket, nil)
	if err != nil {
		panic(err)
	}
	fmt.Println(lock.Fence().Resource, lock.Release(context.Background()))
	// Output: order/7 <nil>
}

func ExampleLocker_AcceptMany() {
	locker, ticket, stop := demoTicket("stock", "orders")
	defer stop()
	set, err := locker.AcceptMany(context.Background(), ticket, nil)
	if err != nil {
		panic(err)
	}
	fmt.Println(len(set.Fences()), set.Release(context.Background()))
	// Output: 2 <nil>
}

func ExampleLocker_AcceptDo() {
	locker, ticket, stop := demoTicket("order/7")
	defer stop()
	for range 2 { // the message is delivered twice
		fmt.Println(locker.AcceptDo(context.Background(), ticket, nil, func(_ context.Context, f fencedstore.Fence) error {
			fmt.Println("working on", f.Resource)
			return nil
		}))
	}
	// Output:
	// working on order/7
	// <nil>
	// fencedlock: the ticket for "order/7" is gone: used, expired, released by force or lost
}

func ExampleLocker_AcceptDoMany() {
	locker, ticket, stop := demoTicket("stock", "orders")
	defer stop()
	fmt.Println(locker.AcceptDoMany(context.Background(), ticket, nil, func(_ context.Context, fences []fencedstore.Fence) error {
		fmt.Println(fences[0].Resource, fences[1].Resource)
		return nil
	}))
	// Output:
	// orders stock
	// <nil>
}

func ExampleLocker_Discard() {
	locker, ticket, stop := demoTicket("order/7")
	defer stop()
	fmt.Println(locker.Discard(context.Background(), ticket))
	fmt.Println(errors.Is(locker.Discard(context.Background(), ticket), fencedlock.ErrTicketGone))
	// Output:
	// <nil>
	// true
}

func ExampleParseTicket() {
	_, ticket, stop := demoTicket("order/7")
	defer stop()
	fmt.Println(fencedlock.ParseTicket(ticket.Text() + "\n"))
	_, err := fencedlock.ParseTicket(ticket.Text()[:40])
	fmt.Println(errors.Is(err, fencedlock.ErrInvalidArgument))
	// Output:
	// ticket for "order/7" <nil>
	// true
}

func ExampleTicket_Text() {
	_, ticket, stop := demoTicket("order/7")
	defer stop()
	fmt.Println(len(ticket.Text()), "bytes, printed as:", ticket)
	// Output: 76 bytes, printed as: ticket for "order/7"
}

func ExampleTicket_Resources() {
	_, ticket, stop := demoTicket("stock", "orders")
	defer stop()
	fmt.Println(ticket.Resources())
	// Output: [orders stock]
}

func ExampleTicket_Value() {
	_, ticket, stop := demoTicket("order/7")
	defer stop()
	stored, err := ticket.Value() // as in db.Exec("INSERT INTO outbox VALUES ($1)", ticket)
	fmt.Println(stored == ticket.Text(), err)
	// Output: true <nil>
}

func ExampleTicket_Scan() {
	_, sent, stop := demoTicket("order/7")
	defer stop()
	var ticket fencedlock.Ticket
	err := ticket.Scan(sent.Text()) // as in row.Scan(&ticket)
	fmt.Println(ticket, err)
	// Output: ticket for "order/7" <nil>
}
