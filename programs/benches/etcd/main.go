// Takes and frees locks in etcd, and prints what `lockc bench --json` would.
//
// Arguments: ADDRESS,ADDRESS,ADDRESS CONNECTIONS TASKS WARM_UP SECONDS own|shared. Each connection
// goes to the leader and has one lease, which its TASKS goroutines share. With `own`, each has a
// lock of its own. With `shared`, all wait for one by etcd's lock API, and only the grants count.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"sort"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/etcdserver/api/v3lock/v3lockpb"
)

func main() {
	leader := findLeader(strings.Split(os.Args[1], ","))
	connections, tasks := count(os.Args[2]), count(os.Args[3])
	warmUp, span := seconds(os.Args[4]), seconds(os.Args[5])
	results := make(chan []time.Duration)
	begin := make(chan time.Time)
	for n := 0; n < connections; n++ {
		client := connect(leader)
		// It needs no renewal, and does not expire during a later measurement.
		lease, err := client.Grant(context.Background(), 24*60*60)
		check(err)
		for m := 0; m < tasks; m++ {
			// As long as the names of `lockc bench`.
			key := fmt.Sprintf("etcd-bench/%037d/%d/%d", os.Getpid(), n, m)
			go func() {
				from := <-begin
				if os.Args[6] == "shared" {
					results <- contend(client, lease.ID, from, from.Add(span))
				} else {
					results <- call(client, lease.ID, key, from, from.Add(span))
				}
			}()
		}
	}
	from := time.Now().Add(warmUp)
	for n := 0; n < connections*tasks; n++ {
		begin <- from
	}
	var latencies []time.Duration
	for n := 0; n < connections*tasks; n++ {
		latencies = append(latencies, <-results...)
	}
	report(latencies, span)
}

func findLeader(addresses []string) string {
	client := connect(addresses[0])
	defer client.Close()
	for _, address := range addresses {
		status, err := client.Status(context.Background(), address)
		check(err)
		if status.Leader == status.Header.MemberId {
			return address
		}
	}
	log.Fatal("no member leads")
	return ""
}

func connect(address string) *clientv3.Client {
	client, err := clientv3.New(clientv3.Config{
		Endpoints:   []string{address},
		DialTimeout: 10 * time.Second,
	})
	check(err)
	return client
}

// Returns the latencies of the calls that were answered between `from` and `until`.
func call(
	client *clientv3.Client, lease clientv3.LeaseID, key string, from, until time.Time,
) (latencies []time.Duration) {
	asked := time.Now()
	ifCreatedAt := func(revision int64, then clientv3.Op) int64 {
		created := clientv3.Compare(clientv3.CreateRevision(key), "=", revision)
		reply, err := client.Txn(context.Background()).If(created).Then(then).Commit()
		check(err)
		if !reply.Succeeded {
			log.Fatalf("%s has another holder", key)
		}
		answered := time.Now()
		if answered.After(from) && answered.Before(until) {
			latencies = append(latencies, answered.Sub(asked))
		}
		asked = answered
		return reply.Header.Revision
	}
	for asked.Before(until) {
		token := ifCreatedAt(0, clientv3.OpPut(key, "", clientv3.WithLease(lease)))
		ifCreatedAt(token, clientv3.OpDelete(key))
	}
	return latencies
}

// Returns the waits for the grants between `from` and `until`.
func contend(
	client *clientv3.Client, lease clientv3.LeaseID, from, until time.Time,
) (waits []time.Duration) {
	locks := v3lockpb.NewLockClient(client.ActiveConnection())
	name := []byte(fmt.Sprintf("etcd-bench/%037d", os.Getpid()))
	request := &v3lockpb.LockRequest{Name: name, Lease: int64(lease)}
	for asked := time.Now(); asked.Before(until); asked = time.Now() {
		held, err := locks.Lock(context.Background(), request)
		check(err)
		if granted := time.Now(); granted.After(from) && granted.Before(until) {
			waits = append(waits, granted.Sub(asked))
		}
		_, err = locks.Unlock(context.Background(), &v3lockpb.UnlockRequest{Key: held.Key})
		check(err)
	}
	return waits
}

func report(latencies []time.Duration, span time.Duration) {
	sort.Slice(latencies, func(a, b int) bool { return latencies[a] < latencies[b] })
	micros := func(percent int) int64 {
		if len(latencies) == 0 {
			return 0
		}
		return latencies[(len(latencies)-1)*percent/100].Microseconds()
	}
	check(json.NewEncoder(os.Stdout).Encode(map[string]any{
		"calls_per_second": float64(len(latencies)) / span.Seconds(),
		"latency_us":       map[string]int64{"p50": micros(50), "p99": micros(99), "max": micros(100)},
	}))
}

func count(text string) int {
	value, err := strconv.Atoi(text)
	check(err)
	return value
}

func seconds(text string) time.Duration {
	value, err := strconv.ParseFloat(text, 64)
	check(err)
	return time.Duration(value * float64(time.Second))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
