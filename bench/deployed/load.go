// The load through etcd's own Go client. own_load.py is the same through Assent's client.
//
// The only argument is a job in JSON. The program prints a line once its callers are in full swing. For each
// line of input it then prints what was completed since the line before. It stops at the end of its input.
package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/clientv3/concurrency"
)

const (
	patience   = 90 * time.Second // for the start, and for the last events
	keysInFill = 64               // of one transaction
)

// job has the fields of Load in rows.py, and says where the cluster is.
type job struct {
	Work, Prefix, Certificates, User                              string
	Endpoints                                                     []string
	Callers, Keys, Watchers, Rate, Contenders, Limit, Connections int
	ValueBytes                                                    int `json:"value_bytes"`
}

// window is what happened between two lines of input.
type window struct {
	Seconds float64   `json:"seconds"`
	TookMs  []float64 `json:"took_ms"`
	Events  int64     `json:"events"`
	Errors  int       `json:"errors"`
	Error   string    `json:"error"`
}

type load struct {
	job
	clients   []*clientv3.Client
	value     string
	revisions []int64 // of each key; only the caller that owns a key uses its revision
	mutex     sync.Mutex
	current   window
	completed int64
	events    int64
	stopping  int32
}

var ctx = context.Background()

func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func waitUntil(what string, holds func() bool) {
	for deadline := time.Now().Add(patience); !holds(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			check(errors.New("waited in vain for " + what))
		}
	}
}

// together runs a function for each number below count, all at once.
func together(count int, function func(int)) *sync.WaitGroup {
	group := new(sync.WaitGroup)
	group.Add(count)
	for number := 0; number < count; number++ {
		go func(number int) {
			defer group.Done()
			function(number)
		}(number)
	}
	return group
}

func (l *load) connect() {
	// The client would leave out a server that is not there yet, for a second or more.
	for _, endpoint := range l.Endpoints {
		waitUntil(endpoint, func() bool {
			connection, err := net.DialTimeout("tcp", endpoint, time.Second)
			return err == nil && connection.Close() == nil
		})
	}
	own, err := tls.LoadX509KeyPair(l.Certificates+"/"+l.User+".pem", l.Certificates+"/"+l.User+"-key.pem")
	check(err)
	authority, err := os.ReadFile(l.Certificates + "/ca.pem")
	check(err)
	secure := &tls.Config{Certificates: []tls.Certificate{own}, RootCAs: x509.NewCertPool()}
	secure.RootCAs.AppendCertsFromPEM(authority)
	var urls []string
	for _, endpoint := range l.Endpoints {
		urls = append(urls, "https://"+endpoint)
	}
	for len(l.clients) < l.Connections {
		client, err := clientv3.New(clientv3.Config{Endpoints: urls, TLS: secure})
		check(err)
		l.clients = append(l.clients, client)
		waitUntil("a leader", func() bool {
			attempt, cancel := context.WithTimeout(ctx, patience/10)
			defer cancel()
			_, err := client.Get(attempt, l.Prefix)
			return err == nil
		})
	}
}

func (l *load) client(number int) *clientv3.Client { return l.clients[number%len(l.clients)] }

func (l *load) key(number int) string { return fmt.Sprintf("%sdefault/object-%06d", l.Prefix, number) }

func (l *load) fill() {
	l.revisions = make([]int64, l.Keys)
	const fillers = 4
	together(fillers, func(filler int) {
		for first := filler * keysInFill; first < l.Keys; first += fillers * keysInFill {
			var puts []clientv3.Op
			for number := first; number < first+keysInFill && number < l.Keys; number++ {
				puts = append(puts, clientv3.OpPut(l.key(number), l.value))
			}
			answer, err := l.client(filler).Txn(ctx).Then(puts...).Commit()
			check(err)
			for offset := range puts {
				l.revisions[first+offset] = answer.Header.Revision
			}
		}
	}).Wait()
}

func (l *load) watch(number int) {
	answers := l.client(number).Watch(
		ctx, l.Prefix, clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithCreatedNotify())
	created := <-answers
	check(created.Err())
	go func() {
		for answer := range answers {
			check(answer.Err())
			atomic.AddInt64(&l.events, int64(len(answer.Events)))
		}
	}()
}

// update changes a key as Kubernetes changes an object.
func (l *load) update(client *clientv3.Client, number int) error {
	key := l.key(number)
	unchanged := clientv3.Compare(clientv3.ModRevision(key), "=", l.revisions[number])
	answer, err := client.Txn(ctx).If(unchanged).Then(clientv3.OpPut(key, l.value)).Else(clientv3.OpGet(key)).Commit()
	if err != nil {
		return err
	}
	if !answer.Succeeded {
		l.revisions[number] = answer.Responses[0].GetResponseRange().Kvs[0].ModRevision
		return errors.New("a compare failed")
	}
	l.revisions[number] = answer.Header.Revision
	return nil
}

func (l *load) read(client *clientv3.Client, key string, count int, options ...clientv3.OpOption) error {
	answer, err := client.Get(ctx, key, options...)
	if err == nil && (len(answer.Kvs) != count || len(answer.Kvs[count-1].Value) != l.ValueBytes) {
		return errors.New("a read lacks keys or bytes")
	}
	return err
}

// register is a service that announces itself and leaves.
func (l *load) register(client *clientv3.Client, number int) error {
	lease, err := client.Grant(ctx, 60)
	if err == nil {
		_, err = client.Put(ctx, l.key(number), l.value, clientv3.WithLease(lease.ID))
	}
	if err == nil {
		_, err = client.Revoke(ctx, lease.ID)
	}
	return err
}

func (l *load) operate(client *clientv3.Client, lock *concurrency.Mutex, number int) (err error) {
	switch l.Work {
	case "put":
		_, err = client.Put(ctx, l.key(number), l.value)
	case "get":
		err = l.read(client, l.key(number), 1)
	case "update":
		err = l.update(client, number)
	case "list":
		err = l.read(client, l.Prefix, l.Limit, clientv3.WithPrefix(), clientv3.WithLimit(int64(l.Limit)))
	case "lease":
		err = l.register(client, number)
	case "lock":
		if err = lock.Lock(ctx); err == nil {
			err = lock.Unlock(ctx)
		}
	default:
		check(errors.New("unknown work: " + l.Work))
	}
	return err
}

func (l *load) call(caller int, begun time.Time) {
	client := l.client(caller)
	var lock *concurrency.Mutex
	if l.Work == "lock" {
		session, err := concurrency.NewSession(client)
		check(err)
		defer session.Close()
		lock = concurrency.NewMutex(session, fmt.Sprintf("%slock-%d", l.Prefix, caller/l.Contenders))
	}
	for turn, number := caller, caller; atomic.LoadInt32(&l.stopping) == 0; turn += l.Callers {
		if l.Rate > 0 {
			time.Sleep(time.Until(begun.Add(time.Duration(turn) * time.Second / time.Duration(l.Rate))))
		}
		asked := time.Now()
		err := l.operate(client, lock, number)
		l.record(time.Since(asked), err)
		if err != nil {
			time.Sleep(50 * time.Millisecond) // as a program does that is refused
		}
		if number += l.Callers; number >= l.Keys {
			number = caller
		}
	}
}

func (l *load) record(took time.Duration, err error) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	if err != nil {
		l.current.Errors++
		l.current.Error = err.Error()
		return
	}
	l.current.TookMs = append(l.current.TookMs, float64(took.Microseconds())/1000)
	atomic.AddInt64(&l.completed, 1)
}

func (l *load) report() {
	since, eventsBefore := time.Now(), int64(0)
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		l.mutex.Lock()
		ended, now, events := l.current, time.Now(), atomic.LoadInt64(&l.events)
		l.current = window{}
		l.mutex.Unlock()
		ended.Seconds, ended.Events = now.Sub(since).Seconds(), events-eventsBefore
		since, eventsBefore = now, events
		check(json.NewEncoder(os.Stdout).Encode(ended))
	}
}

func main() {
	l := new(load)
	check(json.Unmarshal([]byte(os.Args[1]), &l.job))
	value := make([]byte, l.ValueBytes)
	_, err := rand.Read(value)
	check(err)
	l.value = string(value)
	l.connect()
	l.fill()
	together(l.Watchers, l.watch).Wait()
	begun := time.Now()
	callers := together(l.Callers, func(caller int) { l.call(caller, begun) })
	waitUntil("the first answers", func() bool { return atomic.LoadInt64(&l.completed) >= int64(l.Callers) })
	fmt.Println("{}")
	l.report()
	atomic.StoreInt32(&l.stopping, 1)
	callers.Wait()
	waitUntil("all events", func() bool { return atomic.LoadInt64(&l.events) >= l.completed*int64(l.Watchers) })
}
