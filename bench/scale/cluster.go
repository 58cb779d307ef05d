package main

import (
	"errors"
	"fmt"
	"io"
	"net/url"
	"slices"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
)

// clusterSteps are done at each number of volumes of a cluster. Processor time is that of all nodes together.
var clusterSteps = []step{
	{name: "create", unit: "volume", always: true, run: (*measure).makeVolumes},
	{name: "list", unit: "volume", run: (*measure).listVolumes},
	{name: "idle", unit: "idle second", run: (*measure).idle},
	{name: "write", unit: "file, each in another volume", always: true, run: (*measure).writeVolumes},
	{name: "status", unit: "strake status", run: atLeader((*measure).status)},
	{name: "metrics", unit: "metrics scrape", run: atLeader((*measure).metrics)},
	{name: "move", unit: "move of a volume to another group", run: (*measure).moveVolume},
	{name: "failover", unit: "kill -9 of the leader's node, until all groups serve", run: (*measure).failover},
	{name: "start", unit: "kill -9 of all nodes, until all groups serve", run: (*measure).startNodes},
	{name: "read", unit: "file that was written before all this", run: (*measure).readVolumes},
}

func (m *measure) moveVolume() (int, error) {
	name := volumeName(1)
	v, err := client.Call[api.Volume](m.ctx, m.s.client, "GET", "/v1/admin/volumes/show", api.Named{Name: name})
	if err != nil || m.o.groups < 2 {
		return 0, err
	}
	_, err = m.s.nodes[0].command(m.ctx, "volume", "move", name, "--group", fmt.Sprint((int(v.Group)+1)%m.o.groups), "--without-history", "--wait")
	return 1, err
}

// read fails unless the first n volumes have what writeVolumes put there.
func (m *measure) read(n int) error {
	for i := range min(n, m.n-1, m.o.samples) {
		resp, err := m.s.client.Do(m.ctx, "GET", "/v1/files/note", url.Values{"volume": {volumeName(1 + i)}}, nil, nil)
		if err != nil {
			return err
		}
		b, err := io.ReadAll(resp.Body)
		if err := errors.Join(err, resp.Body.Close()); err != nil {
			return err
		}
		if string(b) != volumeName(i) {
			return fmt.Errorf("volume %s has %q", volumeName(1+i), b)
		}
	}
	return nil
}

func (m *measure) readVolumes() (int, error) { return min(m.n-1, m.o.samples), m.read(m.n) }

// served waits until volumes of all groups can be read: new ones go to the groups in turn.
func (m *measure) served() error {
	return until(m.ctx, func() error { return m.read(3 * m.o.groups) })
}

// leaderIndex returns the index of the node that leads the first group.
func (m *measure) leaderIndex() (int, error) {
	c, err := client.Call[api.Cluster](m.ctx, m.s.client, "GET", "/v1/cluster", nil)
	i := slices.IndexFunc(m.s.nodes, func(n *node) bool {
		return slices.ContainsFunc(c.Nodes, func(o api.ClusterNode) bool { return o.Leader && o.Name == n.name })
	})
	if err == nil && i < 0 {
		err = errors.New("the cluster has no leader")
	}
	return i, err
}

// atLeader runs a step on the leader, because other nodes report only their own state.
func atLeader(run func(*measure) (int, error)) func(*measure) (int, error) {
	return func(m *measure) (int, error) {
		i, err := m.leaderIndex()
		if err != nil {
			return 0, err
		}
		m.s.client = m.s.nodes[i].client()
		return run(m)
	}
}

func (m *measure) failover() (int, error) {
	i, err := m.leaderIndex()
	if err != nil {
		return 0, err
	}
	m.s.client = m.s.nodes[(i+1)%len(m.s.nodes)].client()
	if err := errors.Join(m.s.crash(m.s.nodes[i]), m.served()); err != nil {
		return 0, err
	}
	return 1, m.pause(func() error { return errors.Join(m.s.nodes[i].start(), m.s.well(m.ctx)) })
}

func (m *measure) startNodes() (int, error) {
	err := m.s.stopNodes()
	for _, n := range m.s.nodes {
		err = errors.Join(err, n.start())
	}
	if err != nil {
		return 0, err
	}
	return 1, errors.Join(m.served(), m.pause(func() error { return m.s.well(m.ctx) }))
}
