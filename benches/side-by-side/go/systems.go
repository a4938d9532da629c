package main

import (
	"context"
	"log"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/redis/go-redis/v9"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// Each system prepares its cluster, and returns a function that opens a client. The leader's address comes first.
var systems = map[string]func(addresses []string) func() store{
	"etcd": func(a []string) func() store {
		return func() store { return etcd{must(clientv3.NewFromURL(a[0]))} }
	},
	"nats":        prepareNATS,
	"valkey":      func(a []string) func() store { return prepareValkey(a[0], true) },
	"valkey-pool": func(a []string) func() store { return prepareValkey(a[0], false) },
}

type etcd struct{ *clientv3.Client }

func (e etcd) put(key string, value []byte) { must(e.Put(background, key, string(value))) }
func (e etcd) get(key string) []byte        { return must(e.Get(background, key)).Kvs[0].Value }

type jetStream struct {
	kv       jetstream.KeyValue
	producer jetstream.JetStream
	consumer jetstream.Consumer
}

// eventually retries while the cluster is forming.
func eventually[T any](create func(context.Context) (T, error)) T {
	for attempt := 0; ; attempt++ {
		ctx, cancel := context.WithTimeout(background, 3*time.Second)
		value, err := create(ctx)
		cancel()
		if err == nil || attempt == 30 {
			return must(value, err)
		}
		time.Sleep(500 * time.Millisecond)
	}
}

// NATS has a leader for each stream and consumer. Every request goes straight to the right one.
func prepareNATS(addresses []string) func() store {
	byName := map[string]string{}
	for _, address := range addresses {
		connection := must(nats.Connect(address))
		byName[connection.ConnectedServerName()] = address
		connection.Close()
	}
	connect := func(address string) jetstream.JetStream {
		return must(jetstream.New(must(nats.Connect(address)), jetstream.WithDefaultTimeout(time.Minute)))
	}
	js := connect(addresses[0])
	eventually(func(ctx context.Context) (jetstream.KeyValue, error) {
		return js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "kv", Replicas: 3})
	})
	stream := must(js.CreateStream(background,
		jetstream.StreamConfig{Name: "jobs", Replicas: 3, Retention: jetstream.WorkQueuePolicy}))
	workers := must(stream.CreateConsumer(background, jetstream.ConsumerConfig{Durable: "workers", MaxAckPending: -1}))
	kvLeader := byName[must(js.Stream(background, "KV_kv")).CachedInfo().Cluster.Leader]
	producer := connect(byName[must(stream.Info(background)).Cluster.Leader])
	consumer := must(connect(byName[must(workers.Info(background)).Cluster.Leader]).Consumer(background, "jobs", "workers"))
	return func() store { return jetStream{must(connect(kvLeader).KeyValue(background, "kv")), producer, consumer} }
}

func (j jetStream) put(key string, value []byte) { must(j.kv.Put(background, key, value)) }
func (j jetStream) get(key string) []byte        { return must(j.kv.Get(background, key)).Value() }
func (j jetStream) enqueue(job []byte)           { must(j.producer.Publish(background, "jobs", job)) }

func (j jetStream) work(ctx context.Context, workers int, handle func([]byte)) {
	ready := make(chan jetstream.Msg)
	consuming := must(j.consumer.Consume(func(job jetstream.Msg) { ready <- job }))
	context.AfterFunc(ctx, func() { consuming.Stop(); close(ready) })
	parallel(workers, func(int) {
		for job := range ready {
			handle(job.Data())
			check(job.DoubleAck(background))
		}
	})
}

// With pipelines, concurrent calls share one round trip and one WAITAOF, as they share a batch in Quorate's client.
// Reads have their own, so that they never wait for a WAITAOF.
// Without, each call takes a pooled connection, which is faster over a slow link: no call waits for another's reply.
type valkey struct {
	*redis.Client
	reads, writes chan call
}

type call struct {
	durable bool
	add     func(redis.Pipeliner)
	done    chan struct{}
}

func prepareValkey(address string, pipelined bool) func() store {
	err := connectValkey(address, false).XGroupCreateMkStream(background, "jobs", "workers", "0").Err()
	if !redis.HasErrorPrefix(err, "BUSYGROUP") {
		check(err)
	}
	return func() store { return connectValkey(address, pipelined) }
}

func connectValkey(address string, pipelined bool) valkey {
	options := redis.Options{Addr: address, PoolSize: 2048, Protocol: 2, ReadTimeout: time.Minute}
	v := valkey{Client: redis.NewClient(&options)}
	if pipelined {
		v.reads = v.startPipeline()
		v.writes = v.startPipeline()
	}
	return v
}

func (v valkey) startPipeline() chan call {
	calls := make(chan call, 8192)
	go func() {
		for first := range calls {
			batch := []call{first}
			for len(calls) > 0 {
				batch = append(batch, <-calls)
			}
			v.send(batch...)
		}
	}()
	return calls
}

func (v valkey) send(batch ...call) {
	pipe, durable := v.Pipeline(), false
	for _, c := range batch {
		c.add(pipe)
		durable = durable || c.durable
	}
	if durable {
		// Synced on two of three servers. Without the WAIT, a lone WAITAOF takes a second or more.
		pipe.Do(background, "WAIT", 1, 0)
		pipe.Do(background, "WAITAOF", 1, 1, 0)
	}
	must(pipe.Exec(background))
	for _, c := range batch {
		close(c.done)
	}
}

func (v valkey) do(durable bool, add func(redis.Pipeliner)) {
	c := call{durable, add, make(chan struct{})}
	switch {
	case v.writes == nil:
		v.send(c)
	case durable:
		v.writes <- c
	default:
		v.reads <- c
	}
	<-c.done
}

func (v valkey) put(key string, value []byte) {
	v.do(true, func(p redis.Pipeliner) { p.Set(background, key, value, 0) })
}

func (v valkey) get(key string) []byte {
	var found *redis.StringCmd
	v.do(false, func(p redis.Pipeliner) { found = p.Get(background, key) })
	return must(found.Bytes())
}

func (v valkey) enqueue(job []byte) {
	v.do(true, func(p redis.Pipeliner) { p.XAdd(background, &redis.XAddArgs{Stream: "jobs", Values: []any{"v", job}}) })
}

func (v valkey) fetch(ctx context.Context, count int, deliver func(redis.XMessage)) {
	request := redis.XReadGroupArgs{
		Group: "workers", Consumer: "bench", Streams: []string{"jobs", ">"}, Count: int64(count), Block: 100 * time.Millisecond,
	}
	for ctx.Err() == nil {
		streams, err := v.XReadGroup(background, &request).Result()
		if err != nil && err != redis.Nil {
			log.Fatal(err)
		}
		for _, stream := range streams {
			for _, job := range stream.Messages {
				deliver(job)
			}
		}
	}
}

func (v valkey) work(ctx context.Context, workers int, handle func([]byte)) {
	finish := func(job redis.XMessage) {
		handle([]byte(job.Values["v"].(string)))
		v.do(true, func(p redis.Pipeliner) {
			p.XAck(background, "jobs", "workers", job.ID)
			p.XDel(background, "jobs", job.ID)
		})
	}
	ready := make(chan redis.XMessage, workers)
	go func() {
		v.fetch(ctx, workers, func(job redis.XMessage) { ready <- job })
		close(ready)
	}()
	parallel(workers, func(int) {
		for job := range ready {
			finish(job)
		}
	})
}
