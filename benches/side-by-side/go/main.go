// Command load is the client process for etcd, NATS and Valkey: load SYSTEM. It runs one load, on the commands that
// bench.side-by-side.load describes.
package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"log"
	"math"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

type store interface {
	put(key string, value []byte)
	get(key string) []byte
}

type queue interface {
	enqueue(job []byte)
	// work runs until ctx ends. Each worker waits for a job's acknowledgement before it starts the next.
	work(ctx context.Context, workers int, handle func(job []byte))
}

const (
	backlogPerWorker = 4
	mixedPuts        = 5  // percent of the mixed workload
	bucketsPerE      = 50 // latency resolution: 2%
)

var (
	background = context.Background()
	epoch      = time.Now()
	payloads   [1024][128]byte // incompressible; key i holds payload i mod 1,024
	latencies  [1000]atomic.Int64
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func payload(i int) []byte { return payloads[i%len(payloads)][:] }

func record(began time.Duration) {
	micros := max(1, (time.Since(epoch) - began).Microseconds())
	latencies[int(math.Log(float64(micros))*bucketsPerE)].Add(1)
}

func parallel(n int, body func(i int)) {
	var all sync.WaitGroup
	for i := range n {
		all.Go(func() { body(i) })
	}
	all.Wait()
}

func jobs(ctx context.Context, q queue, workers int) {
	backlog := make(chan struct{}, backlogPerWorker*workers)
	working, stop := context.WithCancel(background)
	go func() {
		parallel(cap(backlog), func(int) {
			for ctx.Err() == nil {
				backlog <- struct{}{}
				job := bytes.Clone(payload(rand.Int()))
				binary.BigEndian.PutUint64(job, uint64(time.Since(epoch)))
				q.enqueue(job)
			}
		})
		for len(backlog) > 0 {
			time.Sleep(time.Millisecond)
		}
		stop()
	}()
	q.work(working, workers, func(job []byte) {
		record(time.Duration(binary.BigEndian.Uint64(job)))
		<-backlog
	})
}

func run(ctx context.Context, clients []store, workload string, n, keyCount int) {
	if workload == "jobs" {
		jobs(ctx, clients[0].(queue), n)
		return
	}
	key := func(i int) string { return fmt.Sprint("k", 10_000_000+i) }
	parallel(n, func(slot int) {
		s := clients[slot%len(clients)]
		for i := slot; workload == "fill" && i < keyCount; i += n {
			s.put(key(i), payload(i))
		}
		for workload != "fill" && ctx.Err() == nil {
			i, began := rand.IntN(keyCount), time.Since(epoch)
			if workload != "get" && (workload != "mixed" || rand.IntN(100) < mixedPuts) {
				s.put(key(i), payload(i))
			} else if !bytes.Equal(s.get(key(i)), payload(i)) {
				log.Fatal("Wrong value for ", key(i))
			}
			record(began)
		}
	})
}

func main() {
	random := rand.NewChaCha8([32]byte{})
	for i := range payloads {
		must(random.Read(payloads[i][:]))
	}
	var running sync.WaitGroup
	ctx, stop := context.WithCancel(background)
	defer stop()
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		words := strings.Fields(lines.Text())
		number := func(i int) int { return must(strconv.Atoi(words[i])) }
		var answer []int64
		switch words[0] {
		case "start":
			connect := systems[os.Args[1]](words[5:])
			clients := make([]store, number(4))
			for i := range clients {
				clients[i] = connect()
			}
			running.Go(func() { run(ctx, clients, words[1], number(2), number(3)) })
		case "stop":
			stop()
			running.Wait()
		case "read":
			for i := range latencies {
				answer = append(answer, latencies[i].Swap(0))
			}
		}
		fmt.Println(answer)
	}
}
