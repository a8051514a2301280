// Sizes sends large requests with etcd's Go client to a running cluster of either store, and prints one JSON line.
//
//	sizes figures URL,URL,URL PID,PID,PID   the CPU time that those processes take for each kind of work
//	sizes lists URL,URL,URL                 eight clients list 200 MB each at once, beside a writer
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	rounds    = 5
	msPerTick = 10
)

var ctx = context.Background()

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func connect(urls ...string) *clientv3.Client {
	return must(clientv3.New(clientv3.Config{Endpoints: urls, Logger: zap.NewNop()}))
}

func fill(client *clientv3.Client, stem string, count, bytes int) {
	value := strings.Repeat("v", bytes)
	each := min(125, 1_000_000/bytes)
	for from := 0; from < count; from += each {
		var puts []clientv3.Op
		for at := from; at < from+each; at++ {
			puts = append(puts, clientv3.OpPut(fmt.Sprintf("%s%07d", stem, at), value))
		}
		must(client.Txn(ctx).Then(puts...).Commit())
	}
}

func cpuMs(pids []string) (ms float64) {
	for _, pid := range pids {
		stat := string(must(os.ReadFile("/proc/" + pid + "/stat")))
		for _, ticks := range strings.Fields(stat[strings.LastIndex(stat, ")")+1:])[11:13] {
			ms += msPerTick * must(strconv.ParseFloat(ticks, 64))
		}
	}
	return ms
}

// cost includes the second after the work, in which the nodes store it.
func cost(pids []string, count int, work func()) map[string]float64 {
	time.Sleep(2 * time.Second)
	before, began := cpuMs(pids), time.Now()
	for range count {
		work()
	}
	took := time.Since(began)
	time.Sleep(time.Second)
	return map[string]float64{"cpuMs": (cpuMs(pids) - before) / float64(count), "ms": took.Seconds() * 1000 / float64(count)}
}

func expect(what string, found, wanted int64) {
	if found != wanted {
		log.Fatalf("%s: %d instead of %d", what, found, wanted)
	}
}

func figures(urls, pids []string) any {
	client := connect(urls[0])
	found := map[string]any{}
	fill(client, "range/", 50_000, 256)
	list := func() {
		expect("keys", int64(len(must(client.Get(ctx, "range/", clientv3.WithPrefix())).Kvs)), 50_000)
	}
	list()
	found["a range of 50,000 keys"] = cost(pids, 2*rounds, list)
	for _, stem := range []string{"warm/", "delete/"} {
		fill(client, stem, 100_000, 256)
		found["a delete of 100,000 keys"] = cost(pids, 1, func() {
			expect("deleted", must(client.Delete(ctx, stem, clientv3.WithPrefix())).Deleted, 100_000)
		})
	}
	for at := range 10_000 {
		<-client.Watch(ctx, fmt.Sprintf("service/%d/", at), clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	}
	put := func() { must(client.Put(ctx, "unwatched", "v")) }
	cost(pids, 2_000, put)
	found["a put beside 10,000 idle watchers"] = cost(pids, 1_000*rounds, put)
	return found
}

func lists(urls []string) any {
	writer := connect(urls...)
	fill(writer, "large/", 2_000, 100_000)
	fill(writer, "small/", 200_000, 1_000)
	var longest time.Duration
	for stem, count := range map[string]int64{"large/": 2_000, "small/": 200_000} {
		var readers sync.WaitGroup
		for range 8 {
			readers.Go(func() {
				expect("keys", int64(len(must(connect(urls[0]).Get(ctx, stem, clientv3.WithPrefix())).Kvs)), count)
			})
		}
		done := make(chan struct{})
		go func() { readers.Wait(); close(done) }()
		for isDone := false; !isDone; {
			began := time.Now()
			must(writer.Put(ctx, "beside", "v"))
			longest = max(longest, time.Since(began))
			select {
			case <-done:
				isDone = true
			case <-time.After(10 * time.Millisecond):
			}
		}
	}
	return map[string]int64{"longestPutMs": longest.Milliseconds()}
}

func main() {
	var found any
	switch {
	case len(os.Args) == 4 && os.Args[1] == "figures":
		found = figures(strings.Split(os.Args[2], ","), strings.Split(os.Args[3], ","))
	case len(os.Args) == 3 && os.Args[1] == "lists":
		found = lists(strings.Split(os.Args[2], ","))
	default:
		log.Fatal("usage: sizes figures URLS PIDS | sizes lists URLS")
	}
	fmt.Println(string(must(json.Marshal(found))))
}
