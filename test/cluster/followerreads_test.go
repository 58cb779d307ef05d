package cluster

import (
	"context"
	"encoding/xml"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/s3sign"
)

// s3Client runs on a node and uses that node's S3 door, so it still reaches it when the node is cut off.
type s3Client struct {
	*machine
	key  s3sign.Signer
	http *http.Transport
}

func newS3Client(m *machine, key s3sign.Signer) *s3Client {
	return &s3Client{m, key, &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return m.dial(ctx, "127.0.0.1:7421") }}}
}

func (c *s3Client) do(ctx context.Context, method, path, body string) (resp *http.Response, text string, err error) {
	req, err := http.NewRequestWithContext(ctx, method, "http://127.0.0.1:7421"+path, strings.NewReader(body))
	if err == nil {
		err = c.key.S3(req)
	}
	if err == nil {
		resp, err = c.http.RoundTrip(req)
	}
	if err != nil {
		return nil, "", err
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode >= http.StatusMultipleChoices && resp.StatusCode != http.StatusNotFound {
		err = fmt.Errorf("%s: %s", resp.Status, data)
	}
	return resp, string(data), err
}

func (c *s3Client) must(method, path, body string) string {
	c.t.Helper()
	resp, text, err := c.do(c.t.Context(), method, path, body)
	if err != nil || resp.StatusCode == http.StatusNotFound {
		c.t.Fatalf("%s %s at %s: %v %s", method, path, c.host, err, text)
	}
	return text
}

// sizeReads are the requests that tell the size of an object; -1 if it does not exist.
var sizeReads = []string{"GET", "HEAD", "list"}

func (c *s3Client) size(ctx context.Context, how, key string) (int64, error) {
	if how != "list" {
		resp, _, err := c.do(ctx, how, "/shop/"+key, "")
		if err != nil || resp.StatusCode == http.StatusNotFound {
			return -1, err
		}
		return resp.ContentLength, nil
	}
	_, text, err := c.do(ctx, "GET", "/shop?prefix="+key, "")
	var list struct {
		Sizes []int64 `xml:"Contents>Size"`
	}
	if err == nil {
		err = xml.Unmarshal([]byte(text), &list)
	}
	return append(list.Sizes, -1)[0], err
}

const (
	readsByNode   = `strake_follower_reads_total{by="node"}`
	readsByLeader = `strake_follower_reads_total{by="leader"}`
)

// readsAlone waits until the node answers all kinds of read of an object without the leader.
func (c *s3Client) readsAlone(key, want string) {
	c.t.Helper()
	c.until(c.host+" reads "+key+" alone", func() string {
		before := c.counts(readsByNode)
		if got := c.must("GET", "/shop/"+key, ""); got != want {
			c.t.Fatalf("%s has %d bytes at %s, other than the %d written", key, len(got), c.host, len(want))
		}
		c.hasSize(key, len(want))
		if n := int(c.counts(readsByNode) - before); n < 1+len(sizeReads) {
			return fmt.Sprint("only ", n, " requests")
		}
		return ""
	})
}

func (c *s3Client) hasSize(key string, want int) {
	c.t.Helper()
	for _, how := range sizeReads {
		if got, err := c.size(c.t.Context(), how, key); err != nil || got != int64(want) {
			c.t.Fatalf("%s of %s at %s: %d bytes, %v; want %d", how, key, c.host, got, err, want)
		}
	}
}

// TestFollowerReads: voters and learners answer reads from their own metadata, and never with something outdated.
func TestFollowerReads(t *testing.T) {
	harness.Tool(t, "curl")
	s := newStorm(t, 4)
	for _, m := range s.nodes {
		m.config(doors + noWriteBack)
	}
	first, learner := s.nodes[0], s.nodes[3]
	first.start()
	first.run("cluster", "init")
	first.refused("this cluster has none", "cluster", "learners", first.host)
	s.nodes[1].join(first)
	s.nodes[2].join(first)
	first.safe()
	learner.join(first)
	leader := s.voters(3, s.nodes...)
	leader.serving(s.nodes...)
	leader.refused("is a voter", "cluster", "learners", first.host)
	leader.run("cluster", "learners", learner.host)
	leader.prints(`"learner": true`, "cluster", "status", "--json")
	leader.serving(s.nodes...)
	learner.hasNoKeys()

	leader.run("user", "create", "ann", "--policy", "readwrite")
	key := told[api.AccessKey](leader, "access-key", "create", "ann")
	at := map[*machine]*s3Client{}
	for _, m := range s.nodes {
		at[m] = newS3Client(m, s3sign.Signer{ID: key.ID, Secret: key.Secret})
	}
	followers := slices.DeleteFunc(slices.Clone(s.nodes), func(m *machine) bool { return m == leader })
	at[leader].must("PUT", "/shop", "")

	t.Log("objects in the inode, in the journal and in a segment")
	for _, size := range []int{100, 4 << 10, 1 << 20} {
		data, err := os.ReadFile(s.file(size))
		if err != nil {
			t.Fatal(err)
		}
		name := fmt.Sprint(size, "-bytes")
		at[followers[0]].must("PUT", "/shop/"+name, string(data))
		for _, m := range followers {
			at[m].readsAlone(name, string(data))
		}
	}

	t.Log("what a mount has written, and nobody has synced")
	dir := followers[0].mountOn("main")
	for _, name := range []string{"100-bytes", "new/under/lease"} {
		path := filepath.Join(dir, "shop", name)
		if err := os.MkdirAll(filepath.Dir(path), 0o777); err != nil {
			t.Fatal(err)
		}
		for i, how := range sizeReads {
			if err := os.WriteFile(path, make([]byte, 200+i), 0o666); err != nil {
				t.Fatal(err)
			}
			if got, err := at[learner].size(t.Context(), how, name); err != nil || got != int64(200+i) {
				t.Fatalf("%s of %s: %d bytes, %v; want %d", how, name, got, err, 200+i)
			}
		}
	}
	followers[0].run("umount", dir)

	t.Log("histories")
	registers := startRegisters(s, at)
	for _, harm := range []func(follower *machine){
		func(m *machine) {
			s.link(m, "down")
			registers.progress(m)
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if size, err := at[m].size(ctx, "HEAD", "4096-bytes"); err == nil {
				t.Errorf("%s is cut off, and says that an object has %d bytes", m.host, size)
			}
			s.link(m, "up")
		},
		func(m *machine) { s.signal(m, syscall.SIGSTOP); registers.progress(m); s.signal(m, syscall.SIGCONT) },
		func(*machine) { s.link(leader, "down"); registers.progress(leader); s.link(leader, "up") },
		func(*machine) {
			s.signal(leader, syscall.SIGSTOP)
			registers.progress(leader)
			s.signal(leader, syscall.SIGCONT)
		},
		(*machine).moveLeader,
	} {
		leader = s.voters(3, s.nodes...)
		harm(s.nodes[(slices.Index(s.nodes, leader)+1)%3])
		registers.progress(nil)
	}
	registers.explain()

	t.Log("a revoked key")
	leader = s.voters(3, s.nodes...)
	at[learner].readsAlone("1048576-bytes", at[leader].must("GET", "/shop/1048576-bytes", ""))
	leader.run("access-key", "delete", key.ID)
	for _, c := range at {
		if _, err := c.size(t.Context(), "GET", "4096-bytes"); err == nil || !strings.Contains(err.Error(), "403") {
			t.Errorf("a deleted key at %s: %v", c.host, err)
		}
	}

	t.Log("a learner takes a vote, and a former voter learns for a while")
	former := s.nodes[(slices.Index(s.nodes, leader)+1)%3]
	names := []string{"cluster", "voters"}
	for _, m := range s.nodes {
		if m != former {
			names = append(names, m.host)
		}
	}
	leader.run(names...)
	leader.run("cluster", "learners", former.host)
	leader.prints(`"learner": true`, "cluster", "status", "--json")
	former.hasNoKeys()
	learner.moveLeader()
	learner.run("cluster", "learners", "--none")
	s.until("the metadata is removed", func() string {
		if _, err := os.Stat(filepath.Join(former.data, "raft")); err == nil {
			return "it is there"
		}
		return ""
	})
}

// registers are objects that each node writes, deletes and reads. A value is known by its size.
type registers struct {
	s         *storm
	histories []*history
	steps     map[*machine]*atomic.Int64 // that succeeded
	stop      context.CancelFunc
	clients   sync.WaitGroup
}

func startRegisters(s *storm, at map[*machine]*s3Client) *registers {
	ctx, stop := context.WithCancel(s.t.Context())
	r := &registers{s: s, stop: stop, steps: map[*machine]*atomic.Int64{}}
	s.t.Cleanup(r.clients.Wait)
	for _, m := range s.nodes {
		r.steps[m] = new(atomic.Int64)
		r.histories = append(r.histories, &history{what: "register-" + m.host, first: "-1"})
	}
	for who, m := range s.nodes {
		r.clients.Go(func() { r.work(ctx, who, at[m]) })
	}
	return r
}

// work changes the client's own register, and reads those of all others, again and again.
func (r *registers) work(ctx context.Context, who int, c *s3Client) {
	for round := 1; pause(ctx, time.Duration(harness.Size(50, 10))*time.Millisecond); round++ {
		for i, h := range r.histories {
			e := event{who: who, from: time.Since(r.s.began)}
			size := int64(round)
			switch {
			case i != who:
				size, e.err = c.size(ctx, sizeReads[round%len(sizeReads)], h.what)
				e.act = got(fmt.Sprint(size))
			case round%5 == 0:
				_, _, e.err = c.do(ctx, "DELETE", "/shop/"+h.what, "")
				e.act = wrote("-1")
			default:
				_, _, e.err = c.do(ctx, "PUT", "/shop/"+h.what, strings.Repeat("x", round))
				e.act = wrote(fmt.Sprint(size))
			}
			if e.to, e.unsure = time.Since(r.s.began), e.err != nil; !e.unsure || i == who {
				h.add(e)
			}
			if e.unsure {
				pause(ctx, 500*time.Millisecond) // each write that fails makes the history harder to explain
			} else {
				r.steps[c.machine].Add(1)
			}
		}
	}
}

// pause sleeps, and reports whether ctx lasts.
func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

// progress waits until the clients of all nodes but one have made some rounds.
func (r *registers) progress(except *machine) {
	r.s.t.Helper()
	for m, steps := range r.steps {
		from := steps.Load()
		r.s.until("the client of "+m.host+" goes on", func() string {
			if m != except && steps.Load() < from+40 {
				return fmt.Sprint(steps.Load()-from, " steps")
			}
			return ""
		})
	}
}

func (r *registers) explain() {
	r.stop()
	r.clients.Wait()
	for _, h := range r.histories {
		if story, result := h.explain(); result != porcupine.Ok {
			r.s.t.Errorf("%s, %d calls: %v:\n%s", h.what, len(h.list), result, story)
		}
	}
	for _, m := range r.s.nodes[3:] {
		r.s.t.Logf("%d calls on each register; %s answered %v reads alone, and %v with the leader", r.histories[0].len(), m.host, m.counts(readsByNode), m.counts(readsByLeader))
	}
}
