// Contends for a lock through etcd's own Go client: contender ENDPOINT LOCK LEASE.
//
// Prints "holds" once it has the lock, or "failed" and the reason. A line of input makes it release the lock.
package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strconv"
	"time"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/clientv3/concurrency"
)

func check(err error) {
	if err != nil {
		fmt.Println("failed:", err)
		os.Exit(1)
	}
}

func main() {
	lease, err := strconv.ParseInt(os.Args[3], 10, 64)
	check(err)
	client, err := clientv3.New(clientv3.Config{Endpoints: os.Args[1:2], DialTimeout: 30 * time.Second})
	check(err)
	session, err := concurrency.NewSession(client, concurrency.WithLease(clientv3.LeaseID(lease)))
	check(err)
	mutex := concurrency.NewMutex(session, os.Args[2])
	check(mutex.Lock(context.Background()))
	fmt.Println("holds")
	bufio.NewReader(os.Stdin).ReadString('\n')
	check(mutex.Unlock(context.Background()))
}
