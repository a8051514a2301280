// Command recipes runs the locks, elections and software transactions of etcd's Go client against the
// endpoints that it is given, and fails if one of them breaks its promise.
package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"
)

const workers, rounds, accounts = 8, 25, 5

func main() {
	client, err := clientv3.New(clientv3.Config{Endpoints: strings.Split(os.Args[1], ","), Logger: zap.NewNop()})
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	for _, recipe := range []func(context.Context, *clientv3.Client) error{mutex, election, transfers} {
		if err == nil {
			err = recipe(ctx, client)
		}
	}
	if err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
	fmt.Printf("Mutex, Election and STM: %d workers, %d rounds each\n", workers, rounds)
}

// together runs work in every round of every worker, each with a session of its own.
func together(client *clientv3.Client, work func(session *concurrency.Session, number int) error) error {
	var group errgroup.Group
	for worker := range workers {
		group.Go(func() error {
			session, err := concurrency.NewSession(client, concurrency.WithTTL(10))
			if err != nil {
				return err
			}
			defer session.Close()
			for round := 0; round < rounds && err == nil; round++ {
				err = work(session, worker*rounds+round)
			}
			return err
		})
	}
	return group.Wait()
}

func mutex(ctx context.Context, client *clientv3.Client) error {
	var holders, fence atomic.Int64
	return together(client, func(session *concurrency.Session, _ int) error {
		lock := concurrency.NewMutex(session, "recipes/lock")
		if err := lock.Lock(ctx); err != nil {
			return err
		}
		count := holders.Add(1)
		own, err := client.Get(ctx, lock.Key())
		if err != nil {
			return err
		}
		if number := own.Kvs[0].CreateRevision; count != 1 || fence.Swap(number) >= number {
			return fmt.Errorf("%d holders, or the number %d did not rise", count, number)
		}
		holders.Add(-1)
		return lock.Unlock(ctx)
	})
}

func election(ctx context.Context, client *clientv3.Client) error {
	return together(client, func(session *concurrency.Session, number int) error {
		election, name := concurrency.NewElection(session, "recipes/election"), strconv.Itoa(number)
		if err := election.Campaign(ctx, name); err != nil {
			return err
		}
		observing, stop := context.WithCancel(ctx)
		defer stop()
		if leader := <-election.Observe(observing); len(leader.Kvs) != 1 || string(leader.Kvs[0].Value) != name {
			return fmt.Errorf("%s was elected, but the leader is %v", name, leader.Kvs)
		}
		return election.Resign(ctx)
	})
}

func transfers(ctx context.Context, client *clientv3.Client) error {
	return together(client, func(_ *concurrency.Session, number int) error {
		_, err := concurrency.NewSTM(client, func(stm concurrency.STM) error {
			total := 0
			for at := range accounts {
				key := fmt.Sprintf("recipes/account/%d", (number+at)%accounts)
				balance, _ := strconv.Atoi(stm.Get(key))
				total += balance
				if at < 2 {
					stm.Put(key, strconv.Itoa(balance+number*(1-2*at)))
				}
			}
			if total != 0 {
				return fmt.Errorf("the balances add up to %d", total)
			}
			return nil
		}, concurrency.WithAbortContext(ctx))
		return err
	})
}
