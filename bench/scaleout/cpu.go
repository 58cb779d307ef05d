package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"sync/atomic"
	"text/tabwriter"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/strakefs/strake/bench/rig"
)

// This file measures the processor time of a small S3 request. A cluster of any size serves at most as many
// requests as its leader can, so the time at a single server divided by that at the leader is its ceiling.

const (
	smallBytes = 4 << 10
	cpuClients = 32
	writeEvery = 10 // of the requests of a mixed phase

	readCeiling  = 10
	writeCeiling = 2
)

// smallLoad is the objects of one server or cluster. Safe for concurrent use.
type smallLoad struct {
	ctx  context.Context
	s3   *rig.Bucket
	via  *rig.Machine
	next atomic.Int64 // the number of the next object
	// stored is how many objects the first phase has written. Only they are read.
	stored int64
}

// phase is one kind of load. Its request number i returns errNoMore if nothing is left to do.
type phase struct {
	name    string
	bar     float64 // 0: none
	request func(l *smallLoad, i int64) error
}

var errNoMore = errors.New("no more requests")

func phases() []phase {
	get := func(l *smallLoad, _ int64) error { return l.object(http.MethodGet, rand.Int64N(l.stored)) }
	head := func(l *smallLoad, _ int64) error { return l.object(http.MethodHead, rand.Int64N(l.stored)) }
	list := func(l *smallLoad, i int64) error {
		return l.do(rig.Request{Method: http.MethodGet, Query: fmt.Sprintf("list-type=2&max-keys=100&prefix=%d%%2F", i%16)})
	}
	put := func(l *smallLoad, _ int64) error {
		i := l.next.Add(1)
		return l.put(objectKey(i), i)
	}
	overwrite := func(l *smallLoad, _ int64) error { return l.put(objectKey(rand.Int64N(l.stored)), l.next.Add(1)) }
	mixed := func(read func(*smallLoad, int64) error) func(*smallLoad, int64) error {
		return func(l *smallLoad, i int64) error {
			switch i % (2 * writeEvery) {
			case 0:
				return put(l, i)
			case writeEvery:
				return overwrite(l, i)
			}
			return read(l, i)
		}
	}
	once := func(method string) func(*smallLoad, int64) error {
		return func(l *smallLoad, i int64) error {
			if i >= l.stored {
				return errNoMore
			}
			return l.object(method, i)
		}
	}
	return []phase{
		{"put", writeCeiling, func(l *smallLoad, i int64) error { return l.put(objectKey(i), l.next.Add(1)) }},
		{"get, each object once", readCeiling, once(http.MethodGet)},
		{"get", readCeiling, get},
		{"head", readCeiling, head},
		{"list", readCeiling, list},
		{"get, 10 % writes", readCeiling, mixed(get)},
		{"head, 10 % writes", readCeiling, mixed(head)},
		{"list, 10 % writes", readCeiling, mixed(list)},
		{"overwrite", 0, overwrite},
		{"delete", 0, once(http.MethodDelete)},
	}
}

func (l *smallLoad) do(r rig.Request) error {
	_, err := l.s3.Do(l.ctx, l.via, r, io.Discard)
	return err
}

func (l *smallLoad) object(method string, i int64) error {
	return l.do(rig.Request{Method: method, Path: objectKey(i)})
}

func (l *smallLoad) put(key string, seed int64) error {
	return l.do(rig.Request{Method: http.MethodPut, Path: key, Body: content(seed, smallBytes)})
}

// run makes the requests of a phase for some time, and returns the microseconds that each has cost at each machine.
func (l *smallLoad) run(p phase, span time.Duration, machines []*rig.Machine) (micros []float64, err error) {
	before, err := cpuTimes(machines)
	if err != nil {
		return nil, err
	}
	var begun, done atomic.Int64
	var clients errgroup.Group
	end := time.Now().Add(span)
	for range cpuClients {
		clients.Go(func() error {
			for ; time.Now().Before(end); done.Add(1) {
				if err := p.request(l, begun.Add(1)-1); err != nil {
					return err
				}
			}
			return nil
		})
	}
	if err := clients.Wait(); err != nil && !errors.Is(err, errNoMore) {
		return nil, err
	}
	if l.stored == 0 {
		l.stored = done.Load()
	}
	after, err := cpuTimes(machines)
	for i := range after {
		micros = append(micros, float64((after[i]-before[i]).Microseconds())/float64(done.Load()))
	}
	return micros, err
}

func cpuTimes(machines []*rig.Machine) (times []time.Duration, err error) {
	for _, m := range machines {
		t, err := m.CPUTime()
		if err != nil {
			return nil, err
		}
		times = append(times, t)
	}
	return times, nil
}

// cpuCosts starts a single server or a cluster, and runs all phases. Each result is for the server, or for the leader,
// the node that serves, and the third.
func (o *options) cpuCosts(ctx context.Context, nodes int) (costs [][]float64, err error) {
	n := &network{ctx: ctx, o: o, dir: filepath.Join(o.dir, fmt.Sprintf("cpu-%d", nodes))}
	defer func() { err = errors.Join(err, n.close()) }()
	if err := n.add(nodes); err != nil {
		return nil, err
	}
	b, err := openBucket(n, startStrakeS3)
	if err != nil {
		return nil, err
	}
	machines, err := n.leaderFirst()
	if err != nil {
		return nil, err
	}
	l := &smallLoad{ctx: ctx, s3: b.s3, via: machines[min(1, nodes-1)]}
	for _, p := range phases() {
		micros, err := l.run(p, o.span, machines)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", p.name, err)
		}
		costs = append(costs, micros)
	}
	if now, err := n.leaderFirst(); err != nil || now[0] != machines[0] {
		return nil, errors.Join(err, errors.New("the leader has changed: measure again"))
	}
	return costs, nil
}

// leaderFirst returns the machines, beginning with the leader or the only one.
func (n *network) leaderFirst() ([]*rig.Machine, error) {
	if len(n.nodes) == 1 {
		return n.nodes, nil
	}
	c, err := ask[clusterStatus](n, "cluster", "status")
	for _, member := range c.Nodes {
		for i, m := range n.nodes {
			if member.Leader && m.Name == member.Name {
				return append(n.nodes[i:len(n.nodes):len(n.nodes)], n.nodes[:i]...), nil
			}
		}
	}
	return nil, errors.Join(err, errors.New("the cluster has no leader"))
}

// measureCPU prints the cost of each kind of request, and reports whether a bar was missed.
func (o *options) measureCPU(ctx context.Context, w io.Writer) (missed bool, err error) {
	single, err := o.cpuCosts(ctx, 1)
	if err != nil {
		return false, fmt.Errorf("cpu, one server: %w", err)
	}
	cluster, err := o.cpuCosts(ctx, few)
	if err != nil {
		return false, fmt.Errorf("cpu, %d nodes: %w", few, err)
	}
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "µs of CPU per request\tsingle server\tleader\tserving node\tthird node\tceiling\tbar\t")
	for i, p := range phases() {
		c, verdict := cluster[i], ""
		ceiling := single[i][0] / c[0]
		if ceiling < p.bar {
			verdict, missed = fmt.Sprintf("≥ %g\tMISS", p.bar), true
		} else if p.bar > 0 {
			verdict = fmt.Sprintf("≥ %g\tok", p.bar)
		}
		fmt.Fprintf(t, "%s\t%.0f\t%.0f\t%.0f\t%.0f\t%.2f ×\t%s\n", p.name, single[i][0], c[0], c[1], c[2], ceiling, verdict)
	}
	return missed, t.Flush()
}
