package main

import (
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/bench/rig"
)

const repairMeasure = "repair"

// measureRepair fills a cluster, kills a node that does not lead, and counts the seconds from giving up its drive
// until all data has two copies again.
func measureRepair(n *network) (figures, error) {
	b, err := openBucket(n, startStrakeS3)
	if err != nil {
		return nil, err
	}
	var next atomic.Int64
	_, err = n.spread(func(via *rig.Machine) (bool, error) {
		i := next.Add(1) - 1
		if i*objectBytes >= n.o.repairBytes {
			return false, nil
		}
		return true, b.put(via, i, content(i, objectBytes))
	})
	if err != nil {
		return nil, err
	}
	if err := errors.Join(n.awaitRedundancy(true), n.limit()); err != nil {
		return nil, err
	}
	c, err := ask[clusterStatus](n, "cluster", "status")
	if err != nil {
		return nil, err
	}
	lost := n.nodes[len(n.nodes)-1] // not the first, which takes the commands
	for _, m := range c.Nodes {
		if m.Leader && m.Name == lost.Name {
			lost = n.nodes[1]
		}
	}
	lost.Kill()
	if err := n.awaitRedundancy(false); err != nil {
		return nil, err
	}
	begin := time.Now()
	if _, err := n.strake(n.nodes[0], "drive", "remove", lost.Name+"/main"); err != nil {
		return nil, err
	}
	err = n.awaitRedundancy(true)
	return figures{repairMeasure: time.Since(begin).Seconds()}, err
}

// awaitRedundancy waits until all data has its copies, or until some has not.
func (n *network) awaitRedundancy(complete bool) error {
	type status struct {
		Redundancy struct {
			State  string
			Behind bool
		}
	}
	return rig.Until(n.ctx, func() error {
		st, err := ask[status](n, "status")
		if r := st.Redundancy; err == nil && (r.Behind || r.State == "complete" != complete) {
			err = fmt.Errorf("redundancy is still %q", r.State)
		}
		return err
	})
}
