// Fills, thins out and saves a large store through etcd's Go client.
//
// The only argument is a job in JSON. The program prints one line of JSON when the job is done.
package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/clientv3"
)

const (
	attempts = 20 // of one request
	patience = 30 * time.Second
	stride   = 7919 // a prime: the keys are not written in their order
)

type job struct {
	Work, File                        string
	Endpoints                         []string
	Keys, Count, Callers, Group, Size int
}

type result struct {
	Seconds   float64 `json:"seconds"`
	LongestMs float64 `json:"longest_ms"`
	Errors    int     `json:"errors"`
	Revision  int64   `json:"revision"`
}

var (
	outcome result
	mutex   sync.Mutex
)

func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func key(number int) string { return fmt.Sprintf("/registry/pods/%08d", number) }

// insist repeats a request that fails, as a program does, and counts the failures.
func insist(request func(context.Context) (int64, error)) {
	begun := time.Now()
	for failures := 0; ; failures++ {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		revision, err := request(ctx)
		cancel()
		if err != nil && failures < attempts {
			time.Sleep(200 * time.Millisecond)
			continue
		}
		check(err)
		mutex.Lock()
		defer mutex.Unlock()
		outcome.Errors += failures
		if took := time.Since(begun).Seconds() * 1000; took > outcome.LongestMs {
			outcome.LongestMs = took
		}
		if revision > outcome.Revision {
			outcome.Revision = revision
		}
		return
	}
}

// inGroups lets the callers work off the numbers below Count, a group at a time.
func (j job) inGroups(request func(ctx context.Context, first, end int) (int64, error)) {
	var taken int64
	var callers sync.WaitGroup
	for caller := 0; caller < j.Callers; caller++ {
		callers.Add(1)
		go func() {
			defer callers.Done()
			for {
				end := int(atomic.AddInt64(&taken, int64(j.Group)))
				first := end - j.Group
				if first >= j.Count {
					return
				}
				if end > j.Count {
					end = j.Count
				}
				insist(func(ctx context.Context) (int64, error) { return request(ctx, first, end) })
			}
		}()
	}
	callers.Wait()
}

func (j job) put(client *clientv3.Client) {
	noise := make([]byte, 2*j.Size)
	_, err := rand.Read(noise)
	check(err)
	value := func(number int) string { return string(noise[number%j.Size:][:j.Size]) }
	j.inGroups(func(ctx context.Context, first, end int) (int64, error) {
		if end-first == 1 {
			answer, err := client.Put(ctx, key(first*stride%j.Keys), value(first))
			if err != nil {
				return 0, err
			}
			return answer.Header.Revision, nil
		}
		var puts []clientv3.Op
		for number := first; number < end; number++ {
			puts = append(puts, clientv3.OpPut(key(number*stride%j.Keys), value(number)))
		}
		answer, err := client.Txn(ctx).Then(puts...).Commit()
		if err != nil {
			return 0, err
		}
		return answer.Header.Revision, nil
	})
}

func (j job) deleteAndCompact(client *clientv3.Client) {
	j.inGroups(func(ctx context.Context, first, end int) (int64, error) {
		answer, err := client.Delete(ctx, key(first), clientv3.WithRange(key(end)))
		if err != nil {
			return 0, err
		}
		return answer.Header.Revision, nil
	})
	insist(func(ctx context.Context) (int64, error) {
		answer, err := client.Put(ctx, "/last", "") // a compaction keeps the change of its own revision
		if err == nil {
			_, err = client.Compact(ctx, answer.Header.Revision)
		}
		return 0, err
	})
}

func (j job) save(client *clientv3.Client) {
	stream, err := client.Snapshot(context.Background())
	check(err)
	file, err := os.Create(j.File)
	check(err)
	_, err = io.Copy(file, stream)
	check(err)
	check(file.Sync())
}

func main() {
	var j job
	check(json.Unmarshal([]byte(os.Args[1]), &j))
	client, err := clientv3.New(clientv3.Config{Endpoints: j.Endpoints, DialTimeout: patience})
	check(err)
	begun := time.Now()
	switch j.Work {
	case "put":
		j.put(client)
	case "delete":
		j.deleteAndCompact(client)
	case "save":
		j.save(client)
	default:
		check(fmt.Errorf("unknown work: %s", j.Work))
	}
	outcome.Seconds = time.Since(begun).Seconds()
	check(json.NewEncoder(os.Stdout).Encode(outcome))
}
