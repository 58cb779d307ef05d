//go:build linux

package model

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// addDrive gives a single server another hot drive.
func addDrive(w *world, s step) error {
	d, err := w.newDrive(w.nextDriveName(), cmp.Or(s.name, "hot"))
	if err != nil {
		return err
	}
	if err := attachDrive(w, d); err != nil {
		return err
	}
	return rebalance(w, s)
}

func (w *world) nextDriveName() string { return string(rune('a' + len(w.front.drives))) }

// attachDrive adds a drive, with --take-over if the store asks for that: restored metadata may not know the mark on an old disk.
func attachDrive(w *world, d drive) error {
	w.front.drives = append(w.front.drives, d)
	req := api.DriveAdd{Name: d.name, Path: d.path(), Tier: d.tier, ReserveBytes: 2 << 20}
	err := post(w.front, "/v1/admin/drives", req)
	if req.TakeOver = errors.Is(err, fsapi.Busy); req.TakeOver {
		err = post(w.front, "/v1/admin/drives", req)
	}
	return err
}

// addNode gives a cluster one more node, which does not vote.
func addNode(w *world, s step) error {
	if len(w.nodes) > w.size() {
		return errSkip
	}
	if err := grow(w, w.size()+1); err != nil {
		return err
	}
	if s.how == "learner" {
		return makeLearner(w, w.nodes[w.size()])
	}
	return rebalance(w, s)
}

// makeLearner has a node keep the metadata, and so answer the reads that come to it.
func makeLearner(w *world, m *machine) error {
	if err := post(w.front, "/v1/cluster/learners", api.ClusterVoters{Names: []string{m.member}}); err != nil {
		return err
	}
	w.await(m.name+" is a learner", func() error {
		c, err := get[api.Cluster](w, "/v1/cluster", api.Empty{})
		if err == nil && !slices.ContainsFunc(c.Nodes, func(n api.ClusterNode) bool { return n.Name == m.member && n.Learner }) {
			err = fmt.Errorf("%+v", c.Nodes)
		}
		return errors.Join(err, online(w, m))
	})
	return readBack(w)
}

// rebalance moves old data to new drives if the step says so.
func rebalance(w *world, s step) error {
	if s.how != "rebalance" {
		return nil
	}
	if err := runJob(w, "rebalance"); err != nil {
		return err
	}
	return readBack(w)
}
