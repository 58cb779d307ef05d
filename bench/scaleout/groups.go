package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/strakefs/strake/bench/rig"
)

// This file measures what metadata groups gain for small writes. A cluster takes no more PUTs than its busiest node has
// processor time for.

// groupClients is the number of clients for each group. Concurrent PUTs share a leader's calls and log writes, so each
// leader must have as many as a single one has.
const groupClients = 96

// measureGroups prints the processor time of a PUT at each node, for several sizes of cluster.
func (o *options) measureGroups(ctx context.Context, w io.Writer) error {
	fmt.Fprintln(w, "| nodes | groups | PUTs | µs per PUT at the busiest node | at each node |\n|---|---|---|---|---|")
	for _, c := range []struct{ nodes, groups int }{{few, 1}, {few, 3}, {many, 2}} {
		micros, puts, err := o.groupCosts(ctx, c.nodes, c.groups)
		if err != nil {
			return fmt.Errorf("%d groups on %d nodes: %w", c.groups, c.nodes, err)
		}
		fmt.Fprintf(w, "| %d | %d | %d | %.0f | %.0f |\n", c.nodes, c.groups, puts, slices.Max(micros), micros)
	}
	return nil
}

// groupCosts starts a cluster, and sends PUTs evenly to its nodes and to one bucket for each group.
// Strake places the buckets and the leaders.
func (o *options) groupCosts(ctx context.Context, nodes, groups int) (micros []float64, puts int64, err error) {
	n := &network{ctx: ctx, o: o, dir: filepath.Join(o.dir, fmt.Sprintf("groups-%d-%d", nodes, groups))}
	defer func() { err = errors.Join(err, n.close()) }()
	if err := n.add(nodes); err != nil {
		return nil, 0, err
	}
	key, err := startStrakeS3(n)
	for i := 1; i < groups && err == nil; i++ {
		err = n.addGroup()
	}
	buckets := make([]*rig.Bucket, groups)
	for i := 0; i < len(buckets) && err == nil; i++ {
		buckets[i], err = rig.OpenNamedBucket(ctx, fmt.Sprint("load", i), key, n.nodes...)
	}
	if err != nil {
		return nil, 0, err
	}
	var next atomic.Int64
	load := func(span time.Duration) error {
		var clients errgroup.Group
		end := time.Now().Add(span)
		for c := range groupClients * groups {
			clients.Go(func() (err error) {
				for err == nil && time.Now().Before(end) {
					i := next.Add(1)
					_, err = buckets[c%groups].Do(ctx, n.nodes[c/groups%nodes], rig.Request{Method: http.MethodPut, Path: objectKey(i), Body: content(i, smallBytes)}, io.Discard)
				}
				return err
			})
		}
		return clients.Wait()
	}
	idle, _, err := n.cpuShares(func() error { time.Sleep(o.span / 2); return nil })
	if err == nil {
		err = load(o.span / 4) // opens the connections and makes the directories
	}
	if err != nil {
		return nil, 0, err
	}
	warmUp := next.Load()
	busy, took, err := n.cpuShares(func() error { return load(o.span) })
	puts = next.Load() - warmUp
	for i := range busy {
		micros = append(micros, (busy[i]-idle[i])*float64(took.Microseconds())/float64(puts))
	}
	return micros, puts, err
}

// cpuShares returns how many processors each node has used on average during work.
func (n *network) cpuShares(work func() error) (shares []float64, took time.Duration, err error) {
	before, err := cpuTimes(n.nodes)
	begin := time.Now()
	if err = errors.Join(err, work()); err != nil {
		return nil, 0, err
	}
	after, err := cpuTimes(n.nodes)
	took = time.Since(begin)
	for i := range after {
		shares = append(shares, float64(after[i]-before[i])/float64(took))
	}
	return shares, took, err
}

// addGroup adds a metadata group, and waits until all nodes have joined it.
func (n *network) addGroup() error {
	if _, err := n.strake(n.nodes[0], "cluster", "group", "add"); err != nil {
		return err
	}
	type group struct{ State, Note string }
	return rig.Until(n.ctx, func() error {
		list, err := ask[struct{ Groups []group }](n, "cluster", "group", "list")
		if err == nil && slices.ContainsFunc(list.Groups, func(g group) bool { return g != group{State: "online"} }) {
			err = fmt.Errorf("the groups are %v", list.Groups)
		}
		return err
	})
}
