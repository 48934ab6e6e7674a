// The load through etcd's Go client. The arguments are the kind of thing and the endpoint. Each line of input
// orders a size to grow to, or a number of operations. A line of output says that the order is carried out.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"sync"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/clientv3/concurrency"
	"google.golang.org/grpc/metadata"
)

const atOnce = 16

var ctx, kind = context.Background(), os.Args[1]
var done, release = make(chan bool), make(chan bool)

func must[Value any](value Value, err error) Value {
	if err != nil {
		panic(err)
	}
	return value
}

func connect() *clientv3.Client {
	client := must(clientv3.New(clientv3.Config{Endpoints: os.Args[2:]}))
	must(client.Get(ctx, "/ready"))
	return client
}

func add(client *clientv3.Client, number int) {
	switch kind {
	case "connections":
		connect()
	case "watches", "limit": // a stream creates its watches in turn, so there are several
		stream := metadata.AppendToOutgoingContext(ctx, "stream", fmt.Sprint(number%atOnce))
		answers := client.Watch(stream, fmt.Sprint("/w/", number), clientv3.WithCreatedNotify())
		created := <-answers
		must(0, created.Err())
		go func() {
			for answer := range answers {
				done <- must(true, answer.Err())
			}
			panic("a watch has ended")
		}()
	default:
		session := must(concurrency.NewSession(client, concurrency.WithTTL(10)))
		go func() { <-session.Done(); panic("a lease was lost") }()
		go func() {
			for lock := concurrency.NewMutex(session, "/lock"); kind == "waiters"; must(0, lock.Unlock(ctx)) {
				done <- must(true, lock.Lock(ctx))
				<-release
			}
		}()
	}
}

func main() {
	client, size := connect(), 0
	for input := json.NewDecoder(os.Stdin); ; {
		fmt.Println("{}")
		var order struct{ Size, Operations int }
		must(0, input.Decode(&order))
		for size < order.Size {
			var group sync.WaitGroup
			for end := size + atOnce; size < end && size < order.Size; size++ {
				group.Add(1)
				go func(number int) { add(client, number); group.Done() }(size)
			}
			group.Wait()
			for kind == "waiters" && must(client.Get(ctx, "/lock/", clientv3.WithPrefix(), clientv3.WithCountOnly())).Count < int64(size) {
			}
		}
		for ; order.Operations > 0; order.Operations-- {
			if kind == "waiters" { // ends the turn of the holder, once there is one
				<-done
				release <- true
			} else if must(client.Put(ctx, "/w/0", "value")); kind == "watches" || kind == "limit" {
				<-done
			}
		}
	}
}
