// Repeats each call of etcd's API, with one caller and with two, and prints the median milliseconds as JSON.
//
// The arguments are the directory of the certificates, a user, and the URLs of the servers.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"os"
	"sort"
	"time"

	v3 "go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/clientv3/concurrency"
)

var ctx, _ = context.WithTimeout(context.Background(), 5*time.Minute)

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T { check(err); return value }

func connect() *v3.Client {
	pool, certs := x509.NewCertPool(), os.Args[1]
	pool.AppendCertsFromPEM(must(os.ReadFile(certs + "/ca.pem")))
	pair := must(tls.LoadX509KeyPair(certs+"/"+os.Args[2]+".pem", certs+"/"+os.Args[2]+"-key.pem"))
	return must(v3.New(v3.Config{Endpoints: os.Args[3:], TLS: &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: pool}}))
}

type call struct {
	name string
	run  func()
}

func calls(path string) []call {
	c, n := connect(), 0
	lease, session := must(c.Grant(ctx, 600)).ID, must(concurrency.NewSession(c))
	events := c.Watch(ctx, path+"watched", v3.WithCreatedNotify())
	<-events
	watch := func(key string, options ...v3.OpOption) {
		short, cancel := context.WithCancel(ctx)
		first := <-c.Watch(short, key, options...)
		check(first.Err())
		cancel()
	}
	return []call{
		{"put", func() { must(c.Put(ctx, path+"a", "1")) }},
		{"get", func() { must(c.Get(ctx, path+"a")) }},
		{"serializable get", func() { must(c.Get(ctx, path+"a", v3.WithSerializable())) }},
		{"put and get", func() { must(c.Put(ctx, path+"a", "1")); must(c.Get(ctx, path+"a")) }},
		{"put and serializable get", func() { must(c.Put(ctx, path+"a", "1")); must(c.Get(ctx, path+"a", v3.WithSerializable())) }},
		{"put and delete a prefix", func() { must(c.Put(ctx, path+"d/1", "1")); must(c.Delete(ctx, path+"d/", v3.WithPrefix())) }},
		{"transaction that reads", func() { must(c.Txn(ctx).Then(v3.OpGet(path + "a")).Commit()) }},
		{"grant and revoke", func() { must(c.Revoke(ctx, must(c.Grant(ctx, 30)).ID)) }},
		{"renew a lease", func() { must(c.KeepAliveOnce(ctx, lease)) }},
		{"time to live", func() { must(c.TimeToLive(ctx, lease)) }},
		{"put and its event", func() { must(c.Put(ctx, path+"watched", "1")); <-events }},
		{"request progress", func() { check(c.RequestProgress(ctx)); <-events }},
		{"begin a watch", func() { n++; watch(fmt.Sprint(path, n, "/"), v3.WithPrefix(), v3.WithCreatedNotify()) }},
		{"put and watch its past", func() { watch(path+"p/", v3.WithPrefix(), v3.WithRev(must(c.Put(ctx, path+"p/1", "1")).Header.Revision)) }},
		{"free lock", func() { m := concurrency.NewMutex(session, path+"lock"); check(m.Lock(ctx)); check(m.Unlock(ctx)) }},
		{"open and close a session", func() { check(must(concurrency.NewSession(c)).Close()) }},
		{"list members", func() { must(c.MemberList(ctx)) }},
		{"list alarms", func() { must(c.AlarmList(ctx)) }},
		{"status", func() { must(c.Status(ctx, c.Endpoints()[0])) }},
		{"connect and get", func() { other := connect(); must(other.Get(ctx, path+"a")); other.Close() }},
	}
}

func median(run func()) float64 {
	var took []float64
	for began := time.Now(); len(took) < 7 || time.Since(began) < 400*time.Millisecond; {
		start := time.Now()
		run()
		took = append(took, time.Since(start).Seconds()*1000)
	}
	sort.Float64s(took)
	return took[len(took)/2]
}

func main() {
	one, two, beside := calls("/registry/one/"), calls("/registry/two/"), make(chan float64)
	for i, each := range one {
		alone := median(each.run)
		go func() { beside <- median(two[i].run) }()
		both := (median(each.run) + <-beside) / 2
		fmt.Println(string(must(json.Marshal([]any{each.name, alone, both}))))
	}
}
