// Loads three members of etcd, and prints what was measured, as the clients of the references do.
// Each client has a connection to the member that leads, and puts and deletes a key of its own.
//
// Arguments: ADDRESS,ADDRESS,ADDRESS CLIENTS WARM_UP SECONDS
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
)

type measurements struct {
	Calls  int     `json:"calls_with_warm_up"`
	Rate   float64 `json:"calls_per_second"`
	P50us  float64 `json:"p50_us"`
	P99us  float64 `json:"p99_us"`
	P999us float64 `json:"p999_us"`
}

// What one client measured.
type seen struct {
	calls     int
	latencies []time.Duration // without those of the warm-up
}

func main() {
	addresses := strings.Split(os.Args[1], ",")
	clients, err := strconv.Atoi(os.Args[2])
	check(err)
	leader := findLeader(addresses)
	connections := make([]*clientv3.Client, clients)
	for n := range connections {
		connections[n] = connect(leader)
	}
	from := time.Now().Add(seconds(os.Args[3]))
	until := from.Add(seconds(os.Args[4]))
	results := make(chan seen)
	for n, client := range connections {
		go func(client *clientv3.Client, key string) {
			results <- call(client, key, from, until)
		}(client, fmt.Sprintf("etcd-bench/%d", n))
	}
	var all seen
	for range connections {
		one := <-results
		all.calls += one.calls
		all.latencies = append(all.latencies, one.latencies...)
	}
	check(json.NewEncoder(os.Stdout).Encode(summary(all, until.Sub(from))))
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

func call(client *clientv3.Client, key string, from, until time.Time) seen {
	var all seen
	asked := time.Now()
	for asked.Before(until) {
		var err error
		if all.calls%2 == 0 {
			_, err = client.Put(context.Background(), key, "")
		} else {
			_, err = client.Delete(context.Background(), key)
		}
		check(err)
		answered := time.Now()
		all.calls++
		if !asked.Before(from) {
			all.latencies = append(all.latencies, answered.Sub(asked))
		}
		asked = answered
	}
	return all
}

func summary(all seen, span time.Duration) measurements {
	latencies := all.latencies
	sort.Slice(latencies, func(a, b int) bool { return latencies[a] < latencies[b] })
	micros := func(quantile float64) float64 {
		if len(latencies) == 0 {
			return 0
		}
		at := int(quantile * float64(len(latencies)))
		return float64(latencies[at].Nanoseconds()) / 1e3
	}
	rate := float64(len(latencies)) / span.Seconds()
	return measurements{all.calls, rate, micros(0.5), micros(0.99), micros(0.999)}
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
