package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// watcher knows the newest revision that its watch has delivered.
type watcher struct {
	mutex    sync.Mutex
	advanced sync.Cond
	revision int64
	isOver   bool
}

// watch returns once the store has created the watch.
func watch(ctx context.Context, client *clientv3.Client, key string) *watcher {
	w := &watcher{}
	w.advanced.L = &w.mutex
	answers := client.Watch(ctx, key, clientv3.WithCreatedNotify())
	<-answers
	go func() {
		for isOpen := true; isOpen; w.advanced.Broadcast() {
			var answer clientv3.WatchResponse
			answer, isOpen = <-answers
			w.mutex.Lock()
			for _, event := range answer.Events {
				w.revision = event.Kv.ModRevision
			}
			w.isOver = !isOpen
			w.mutex.Unlock()
		}
	}()
	return w
}

func (w *watcher) await(revision int64) error {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	for w.revision < revision {
		if w.isOver {
			return fmt.Errorf("a watch ended before revision %d", revision)
		}
		w.advanced.Wait()
	}
	return nil
}

// measureWatched spreads the watchers over so many keys. A put counts once every watcher of its key has the event.
func measureWatched(ctx context.Context, s settings, keys int, all, writers []client, value []byte) (rate, error) {
	length := time.Duration(s.seconds * float64(time.Second))
	ctx, cancel := context.WithTimeout(ctx, 2*length+startMax)
	defer cancel()
	watchers := make([][]*watcher, keys)
	for i := range s.watchers {
		watchers[i%keys] = append(watchers[i%keys], watch(ctx, all[i%len(all)].(*etcdClient).client, keyOf(i%keys)))
	}
	return measure(ctx, length, writers, func(ctx context.Context, c client) error {
		key := rand.IntN(keys)
		answer, err := c.(*etcdClient).client.Put(ctx, keyOf(key), string(value))
		for _, each := range watchers[key] {
			if err == nil {
				err = each.await(answer.Header.Revision)
			}
		}
		return err
	})
}
