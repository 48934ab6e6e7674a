// A program with etcd's own Go client: slow_program PLAN.json. plan.py explains the plan and the orders.
//
// It writes, watches, keeps two leases and a lock, and contends for another lock. Its notebook has the form
// of tests/lab/records.py.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/clientv3/concurrency"
)

const base = "/slow"

type fields = map[string]interface{}

var plan struct {
	Name, Directory, Password string
	Endpoints                       []string
	FirstRevision                   int64   `json:"first_revision"`
	PatienceSeconds                 float64 `json:"patience_seconds"`
	PauseSeconds                    float64 `json:"pause_seconds"`
}

var (
	client          *clientv3.Client
	notebook        *os.File
	numbers, heard  int64
	patience, pause time.Duration
	running, stop   = context.WithCancel(context.Background())
)

func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// now returns CLOCK_MONOTONIC, as Python's time.monotonic() does.
func now() float64 {
	var at syscall.Timespec
	syscall.Syscall(syscall.SYS_CLOCK_GETTIME, 1, uintptr(unsafe.Pointer(&at)), 0)
	return float64(at.Nano()) / 1e9
}

func add(number int64, what string, values fields) {
	line, err := json.Marshal([]interface{}{number, what, values})
	check(err)
	_, err = notebook.Write(append(line, '\n'))
	check(err)
}

func begin(what string, values fields) int64 {
	number := atomic.AddInt64(&numbers, 1)
	add(number, what, values)
	return number
}

// ask makes a call with the plan's timeout, and writes down what comes of it. The call fills in its answer.
func ask(kind, key, value string, call func(context.Context, fields) error) bool {
	number := begin("call", fields{"kind": kind, "key": key, "value": value, "called": now()})
	limited, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	answer := fields{}
	if err := call(limited, answer); err != nil {
		name := "OutcomeUnknown"
		if errors.Is(err, context.DeadlineExceeded) {
			name = "DeadlineExceeded"
		}
		add(number, "failure", fields{"error": name, "applied": "maybe", "message": err.Error()})
		return false
	}
	answer["returned"] = now()
	add(number, "answer", answer)
	return true
}

// rest pauses, and returns whether the trial goes on.
func rest(duration time.Duration) bool {
	select {
	case <-running.Done():
		return false
	case <-time.After(duration):
		return true
	}
}

func unique() string { return fmt.Sprintf("%s.%d", plan.Name, atomic.AddInt64(&numbers, 1)) }

func put(kind, key string, options ...clientv3.OpOption) bool {
	value := unique()
	return ask(kind, key, value, func(limited context.Context, answer fields) error {
		done, err := client.Put(limited, key, value, options...)
		if err == nil {
			answer["revision"] = done.Header.Revision
		}
		return err
	})
}

func write() {
	key := base + "/k/a/0"
	put("put", key)
	ask("get", key, "", func(limited context.Context, answer fields) error {
		found, err := client.Get(limited, key)
		if err == nil {
			records := [][]interface{}{}
			for _, kv := range found.Kvs {
				records = append(records, []interface{}{
					key, string(kv.Value), kv.CreateRevision, kv.ModRevision, kv.Version, kv.Lease,
				})
			}
			answer["revision"], answer["records"] = found.Header.Revision, records
		}
		return err
	})
}

func grant(name string) (lease clientv3.LeaseID, isGranted bool) {
	isGranted = ask("lease", name, "", func(limited context.Context, _ fields) error {
		granted, err := client.Grant(limited, int64(plan.PatienceSeconds+0.999))
		if err == nil {
			lease = granted.ID
		}
		return err
	})
	return
}

// hold writes down a hold, and keeps it while `stays` says so and for at most so many looks. etcd's client
// may notice a loss late, so the hold is claimed only up to a read that finds its key.
func hold(kind, name, key string, token int64, called float64, looks int, stays func() bool) bool {
	since := now()
	number := begin("hold", fields{
		"kind": kind, "name": name, "token": token, "called": called, "acquired": since,
	})
	isHeld := true
	for ; isHeld && looks != 0 && running.Err() == nil; looks-- {
		isHeld = stays()
	}
	if until := now(); isHeld {
		ask("confirm", key, "", func(limited context.Context, _ fields) error {
			found, err := client.Get(limited, key)
			if isHeld = err != nil || len(found.Kvs) > 0; isHeld && err == nil {
				add(number, "claim", fields{"since": since, "until": until})
			}
			return err
		})
	}
	add(number, map[bool]string{true: "given_up", false: "lost"}[isHeld], fields{"at": now()})
	return isHeld
}

// withSession renews a new lease through a stream.
func withSession(name string, use func(session *concurrency.Session, stays func() bool)) {
	if lease, isGranted := grant(name); isGranted {
		session, err := concurrency.NewSession(client, concurrency.WithLease(lease))
		check(err)
		defer session.Orphan()
		use(session, func() bool {
			select {
			case <-session.Done():
				return false
			case <-time.After(time.Second / 2):
				return true
			}
		})
	}
}

func keepLeaseByStream() {
	called, key := now(), base+"/leased/stream-"+unique()
	withSession(key, func(session *concurrency.Session, stays func() bool) {
		if put("register", key, clientv3.WithLease(session.Lease())) {
			hold("lease", key, key, int64(session.Lease()), called, -1, stays)
		}
	})
}

// keepLeaseByCalls makes a call for each renewal, as Patroni does. It renews three times in a TTL.
func keepLeaseByCalls() {
	called, key := now(), base+"/leased/calls-"+unique()
	lease, isGranted := grant(key)
	if !isGranted || !put("register", key, clientv3.WithLease(lease)) {
		return
	}
	asked := called
	hold("lease", key, key, int64(lease), called, -1, func() bool {
		rest(patience/3 - time.Duration((now()-asked)*1e9))
		renewed := asked
		for isRenewed := false; !isRenewed; {
			if asked = now(); asked > renewed+plan.PatienceSeconds {
				return false
			}
			isRenewed = ask("renew", key, "", func(limited context.Context, _ fields) error {
				_, err := client.KeepAliveOnce(limited, lease)
				return err
			})
			if !isRenewed {
				time.Sleep(pause)
			}
		}
		return true
	})
}

func lock(kind, name string, looks int) {
	called := now()
	withSession(name, func(session *concurrency.Session, stays func() bool) {
		mutex, token := concurrency.NewMutex(session, name), int64(0)
		isTaken := ask(kind, name, "", func(limited context.Context, _ fields) error {
			if kind == "lock" { // it waits for other programs
				limited = context.Background()
			}
			return mutex.Lock(limited)
		}) && ask("token", name, "", func(limited context.Context, _ fields) error {
			found, err := client.Get(limited, mutex.Key())
			if err == nil && len(found.Kvs) == 0 {
				return errors.New("the key of the lock is gone")
			} else if err == nil {
				token = found.Kvs[0].CreateRevision
			}
			return err
		})
		if isTaken && hold("lock", name, mutex.Key(), token, called, looks, stays) {
			ask("unlock", name, "", func(limited context.Context, _ fields) error {
				return mutex.Unlock(limited)
			})
		}
	})
}

func follow(number int64) {
	prefix, from := clientv3.WithPrefix(), clientv3.WithRev(plan.FirstRevision)
	answers := client.Watch(context.Background(), base+"/k/", prefix, from, clientv3.WithCreatedNotify())
	for answer := range answers {
		check(answer.Err())
		if answer.Created {
			add(number, "registered", fields{"revision": answer.Header.Revision, "at": now()})
		}
		events := [][]interface{}{}
		for place, event := range answer.Events {
			kv := event.Kv
			events = append(events, []interface{}{
				eventTypes[int(event.Type)], string(kv.Key), string(kv.Value),
				kv.CreateRevision, kv.ModRevision, kv.Version, kv.Lease, nil,
			})
			if place+1 == len(answer.Events) || answer.Events[place+1].Kv.ModRevision != kv.ModRevision {
				add(number, "batch", fields{"revision": kv.ModRevision, "events": events, "at": now()})
				atomic.StoreInt64(&heard, kv.ModRevision)
				events = nil
			}
		}
	}
	check(errors.New("the watch has ended"))
}

var eventTypes = [2]int{0, 1} // of Assent's protocol, for a put and a delete

func waitForOrder(name string) int64 {
	for ; ; time.Sleep(time.Second / 5) {
		orders := map[string]int64{}
		if text, err := os.ReadFile(plan.Directory + "/orders.json"); err == nil {
			check(json.Unmarshal(text, &orders))
		}
		if value, isGiven := orders[name]; isGiven {
			return value
		}
	}
}

func answer(done string) { check(os.WriteFile(plan.Directory+"/"+plan.Name+"."+done, nil, 0o644)) }

func connect() {
	for ; ; time.Sleep(time.Second / 10) { // until a node has answered it, a new proxy reports an outage
		if answer, err := http.Post("http://"+plan.Endpoints[0]+"/v3/maintenance/status", "", nil); err == nil {
			answer.Body.Close()
			if answer.StatusCode != http.StatusServiceUnavailable {
				break
			}
		}
	}
	config := clientv3.Config{Endpoints: plan.Endpoints, DialTimeout: patience}
	if plan.Password != "" {
		config.Username, config.Password = "app", plan.Password
	}
	for !ask("connect", "", "", func(context.Context, fields) (err error) {
		client, err = clientv3.New(config)
		return
	}) {
		time.Sleep(pause)
	}
}

func main() {
	text, err := os.ReadFile(os.Args[1])
	check(err)
	check(json.Unmarshal(text, &plan))
	patience, pause = time.Duration(plan.PatienceSeconds*1e9), time.Duration(plan.PauseSeconds*1e9)
	path := plan.Directory + "/0001-" + plan.Name + ".history"
	notebook, err = os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	check(err)
	connect()
	watch := begin("watch", fields{
		"key": base + "/k/", "range_end": base + "/k0", "path": "",
		"start_revision": plan.FirstRevision, "name": "the watch " + plan.Name + ".0",
	})
	go follow(watch)
	keepLock := func() { lock("free lock", base+"/lock/"+unique(), -1) }
	contend := func() { lock("lock", base+"/lock/0", 1) }
	var writers sync.WaitGroup
	for _, step := range []func(){write, keepLeaseByStream, keepLeaseByCalls, keepLock, contend} {
		writers.Add(1)
		go func(step func()) {
			defer writers.Done()
			for step(); rest(pause); {
				step()
			}
		}(step)
	}
	waitForOrder("stop")
	stop()
	writers.Wait()
	answer("written")
	for last := waitForOrder("last_revision"); atomic.LoadInt64(&heard) < last; {
		time.Sleep(time.Second / 10)
	}
	add(watch, "heard_out", fields{})
	answer("heard")
	time.Sleep(time.Hour)
}
