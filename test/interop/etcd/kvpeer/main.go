// Kvpeer is what Cairn's kv bench is measured beside, and with: the load of `cairn debug bench kv --beside`. Where $BENCH_NODES
// names the nodes of a Cairn cluster it loads those over HTTP; otherwise it starts a three-node etcd on loopback, its fsyncs
// on, and loads that by etcd's own client. Keys, values, clients and clocks are the same code. It prints one JSON line.
//
//	kvpeer [-seconds 3] [-bytes 256] [-via leader|spread] [-kills 0] [-conns 8] [-lean] [-keys 0] [-etcd PATH] [-dir DIR]
//	       [-endpoints URL,URL,URL] [-watchers 0] [-nodes 3] [-tls]
//
// With -endpoints it loads the running nodes of either store by etcd's own client, as root if $BENCH_PASSWORD is set.
//
// With -lean the clients of either store write the bytes of their protocol themselves, a connection each: on two cores net/http
// and clientv3 take as much of them as the stores do.
//
// Behind etcd's figures stands `floor1`: one client's puts at a program that does nothing but flush them at a majority of the disks.
//
// With -keys it is the other side of `cairn debug bench sync`: so many values are written, then a member of etcd that lost its disk
// is given the whole store again. Flags default to $BENCH_SECONDS, $BENCH_BYTES, $BENCH_VIA, $BENCH_KILLS and $BENCH_KEYS. An operation that fails ends the run without numbers.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"
)

type settings struct {
	seconds   float64
	bytes     int
	spread    bool
	kills     int
	conns     int
	keys      int
	etcd      string
	dir       string
	only      string
	lean      bool
	endpoints string
	watchers  int
	nodes     int
	tls       bool
}

func (s settings) wants(name string) bool {
	return s.only == "" || slices.Contains(strings.Split(s.only, ","), name)
}

// client is one user of a cluster, with a connection of its own or a share of one.
type client interface {
	put(ctx context.Context, key string, value []byte) error
	// read is linearizable, and fails where the key is not there.
	read(ctx context.Context, key string) error
}

// cluster hands out clients. At the leader, or client i at node i modulo 3; alone, where no other one will be at work beside it.
type cluster interface {
	client(i int, alone bool) (client, error)
	name() string
	close()
}

// result has the keys of `cairn debug bench kv --json`.
type result struct {
	Peer     string    `json:"peer"`
	Put1     rate      `json:"put1"`
	Put64    rate      `json:"put64"`
	Read1    rate      `json:"read1"`
	Read64   rate      `json:"read64"`
	KilledMs []float64 `json:"killedMs"`
	// With -watchers: one client's puts of a key that all watch, and many clients' puts of keys with one watcher each.
	WatchOne  *rate `json:"watchOne,omitempty"`
	WatchEach *rate `json:"watchEach,omitempty"`
	// What one client's puts could be at most on these disks.
	Floor1 *rate `json:"floor1,omitempty"`
}

func main() {
	var s settings
	flag.Float64Var(&s.seconds, "seconds", float64(asked("BENCH_SECONDS", 3)), "how long each of the four is measured, behind a warm-up half as long")
	flag.IntVar(&s.bytes, "bytes", asked("BENCH_BYTES", 256), "bytes of each value")
	via := flag.String("via", os.Getenv("BENCH_VIA"), "leader: every client asks the leader; spread: clients are spread over the nodes")
	flag.IntVar(&s.kills, "kills", asked("BENCH_KILLS", 0), "times that etcd's leader is killed, after the load")
	flag.IntVar(&s.conns, "conns", 8, "connections that the clients of etcd share, which was its best here; 0: one each")
	flag.IntVar(&s.keys, "keys", asked("BENCH_KEYS", 0), "values in the store that a member copies whole; 0: puts and reads are measured")
	flag.StringVar(&s.etcd, "etcd", os.Getenv("ETCD"), "the etcd to start; one beside this program or in $PATH by default")
	flag.StringVar(&s.dir, "dir", "", "folder of etcd's data; a temporary one by default")
	flag.BoolVar(&s.lean, "lean", false, "clients that write the bytes of their protocol to a socket themselves, for both stores, instead of net/http and clientv3")
	flag.StringVar(&s.only, "only", "", "some of put1, put64, read1, read64, watchOne, watchEach, with commas; all by default")
	flag.StringVar(&s.endpoints, "endpoints", "", "the etcd ports of the running nodes, with commas")
	flag.IntVar(&s.watchers, "watchers", 0, "watchers in two more measurements, through clientv3")
	flag.IntVar(&s.nodes, "nodes", 3, "members of the etcd that it starts")
	flag.BoolVar(&s.tls, "tls", false, "TLS for clientv3, and between the members of the etcd that it starts")
	flag.Parse()
	s.spread = *via == "spread"
	if s.seconds <= 0 || s.bytes < 1 || s.nodes < 1 || flag.NArg() > 0 || ((s.watchers > 0 || s.tls) && (s.lean || os.Getenv("BENCH_NODES") != "")) {
		fmt.Fprintln(os.Stderr, "usage: kvpeer [flags]")
		os.Exit(2)
	}
	line, err := run(s)
	if err != nil {
		fmt.Fprintln(os.Stderr, "kvpeer:", err)
		if errors.Is(err, errNoEtcd) {
			os.Exit(2)
		}
		os.Exit(1)
	}
	if err := json.NewEncoder(os.Stdout).Encode(line); err != nil {
		os.Exit(1)
	}
}

// asked is what `cairn debug bench kv` put into the environment, or the default.
func asked(name string, otherwise int) int {
	if value, err := strconv.Atoi(os.Getenv(name)); err == nil && value >= 0 {
		return value
	}
	return otherwise
}

func run(s settings) (any, error) {
	ctx := context.Background()
	if nodes := strings.Fields(os.Getenv("BENCH_NODES")); len(nodes) > 0 {
		return load(ctx, s, &cairn{nodes: nodes, spread: s.spread, lean: s.lean})
	}
	if s.endpoints != "" {
		running := &etcd{settings: s, version: "API at " + s.endpoints}
		for url := range strings.SplitSeq(s.endpoints, ",") {
			running.nodes = append(running.nodes, &etcdNode{client: url})
		}
		return load(ctx, s, running)
	}
	etcd, err := startEtcd(ctx, s)
	if err != nil {
		return nil, err
	}
	defer etcd.close()
	if s.keys > 0 {
		return copyWhole(ctx, s, etcd)
	}
	line, err := load(ctx, s, etcd)
	if err == nil && s.only == "" {
		var most rate
		most, err = floor(ctx, s)
		line.Floor1 = &most
	}
	for i := 0; err == nil && i < s.kills; i++ {
		var took time.Duration
		if took, err = etcd.killLeader(ctx); err == nil {
			line.KilledMs = append(line.KilledMs, millis(took))
		}
	}
	return line, err
}
