package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"time"
)

// This file measures what a node costs while no client uses the cluster.

const (
	idleGroups = 10 // beside group 0

	idlePercentBar = 0.5 // of a core
	groupMiBBar    = 15
)

// measureIdle prints the processor time and memory of idle nodes without and with further groups, and reports whether
// a bar was missed.
func (o *options) measureIdle(ctx context.Context, w io.Writer) (missed bool, err error) {
	n := &network{ctx: ctx, o: o, dir: filepath.Join(o.dir, "idle")}
	defer func() { err = errors.Join(err, n.close()) }()
	if err := n.add(few); err != nil {
		return false, err
	}
	if err := startStrake(n); err != nil {
		return false, err
	}
	fmt.Fprintln(w, "| further groups | % of a core at each idle node | resident MiB |\n|---|---|---|")
	_, before, err := n.printIdle(w, 0)
	for i := 0; i < idleGroups && err == nil; i++ {
		err = n.addGroup()
	}
	if err != nil {
		return false, err
	}
	percent, after, err := n.printIdle(w, idleGroups)
	if err != nil {
		return false, err
	}
	var perGroup float64
	for i := range after {
		perGroup = max(perGroup, (after[i]-before[i])/idleGroups)
	}
	fmt.Fprintf(w, "\nat most %.2f %% of a core (bar: %g), and %.1f MiB for each further group (bar: %d)\n", slices.Max(percent), idlePercentBar, perGroup, groupMiBBar)
	return slices.Max(percent) > idlePercentBar || perGroup > groupMiBBar, nil
}

// printIdle lets the cluster settle, and then measures and prints one row.
func (n *network) printIdle(w io.Writer, groups int) (percent, mib []float64, err error) {
	wait := func() error {
		select {
		case <-time.After(n.o.span):
		case <-n.ctx.Done():
		}
		return n.ctx.Err()
	}
	if err := wait(); err != nil {
		return nil, nil, err
	}
	shares, _, err := n.cpuShares(wait)
	if err != nil {
		return nil, nil, err
	}
	for i, m := range n.nodes {
		resident, err := m.Memory()
		if err != nil {
			return nil, nil, err
		}
		percent, mib = append(percent, 100*shares[i]), append(mib, resident)
	}
	fmt.Fprintf(w, "| %d | %.2f | %.0f |\n", groups, percent, mib)
	return percent, mib, nil
}
