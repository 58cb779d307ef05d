package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"

	"github.com/strakefs/strake/bench/rig"
)

// This file measures what metadata groups gain for small writes. A cluster takes no more PUTs than its busiest node has
// processor time for.

// groupBuckets is how many buckets share the load. Every number of groups that is measured divides it.
const groupBuckets = 12

// measureGroups prints the processor time of a PUT at each node, for several sizes of cluster.
func (o *options) measureGroups(ctx context.Context, w io.Writer) error {
	fmt.Fprintln(w, "| nodes | groups | µs per PUT at the busiest node | at each node |\n|---|---|---|---|")
	for _, c := range []struct{ nodes, groups int }{{few, 1}, {few, 3}, {many, 1}, {many, 2}, {many, 4}} {
		micros, err := o.groupCosts(ctx, c.nodes, c.groups)
		if err != nil {
			return fmt.Errorf("%d groups on %d nodes: %w", c.groups, c.nodes, err)
		}
		fmt.Fprintf(w, "| %d | %d | %.0f | %.0f |\n", c.nodes, c.groups, slices.Max(micros), micros)
	}
	return nil
}

// groupCosts starts a cluster, and sends PUTs evenly to its nodes and buckets. Strake places the buckets and the leaders.
func (o *options) groupCosts(ctx context.Context, nodes, groups int) (micros []float64, err error) {
	n := &network{ctx: ctx, o: o, dir: filepath.Join(o.dir, fmt.Sprintf("groups-%d-%d", nodes, groups))}
	defer func() { err = errors.Join(err, rig.Until(ctx, n.killGroups), n.close()) }()
	if err := n.add(nodes); err != nil {
		return nil, err
	}
	key, err := startStrakeS3(n)
	for i := 1; i < groups && err == nil; i++ {
		err = n.addGroup()
	}
	buckets := make([]*rig.Bucket, groupBuckets)
	for i := 0; i < len(buckets) && err == nil; i++ {
		buckets[i], err = rig.OpenNamedBucket(ctx, fmt.Sprint("load", i), key, n.nodes...)
	}
	if err != nil {
		return nil, err
	}
	put := func(_ *smallLoad, i int64) error {
		q := rig.Request{Method: http.MethodPut, Path: objectKey(i), Body: content(i, smallBytes)}
		_, err := buckets[i%groupBuckets].Do(ctx, n.nodes[i/groupBuckets%int64(nodes)], q, io.Discard)
		return err
	}
	return new(smallLoad).run(phase{request: put}, o.span, n.nodes)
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

// killGroups kills the servers, and returns an error while their processes for further groups still run.
func (n *network) killGroups() error {
	for _, m := range n.nodes {
		m.Kill()
	}
	for _, m := range n.nodes {
		if pids, err := rig.Output(exec.Command("ip", "netns", "pids", m.Namespace)); err != nil || pids != "" {
			return errors.Join(err, fmt.Errorf("%s still runs %s", m.Name, pids))
		}
	}
	return nil
}
