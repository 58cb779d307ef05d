//go:build linux

package model

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"syscall"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
)

// voters is how many nodes vote: the first ones.
const voters = 3

// formCluster makes the first machine one of three voters.
func formCluster(w *world) error {
	if err := post(w.front, "/v1/cluster/init", api.Empty{}); err != nil {
		return err
	}
	if err := grow(w, voters); err != nil {
		return err
	}
	awaitVoters(w) // the third node brings them, and a restart that would cut a request off
	if err := post(w.front, "/v1/admin/policy", api.PolicySet{Path: "/", Policy: "copies=" + w.policies["/"]}); err != nil {
		return err
	}
	return setVoters(w)
}

// grow adds machines until the cluster has n nodes.
func grow(w *world, n int) error {
	for len(w.nodes) < n {
		m, err := join(w)
		if err != nil {
			return err
		}
		w.nodes = append(w.nodes, m)
	}
	return nil
}

// join adds a new machine to the cluster, and waits for its drive.
func join(w *world) (*machine, error) {
	d, err := w.newDrive(fmt.Sprintf("n%d/disk%[1]d", w.machines+1), "hot")
	if err != nil {
		return nil, err
	}
	m, err := newMachine(w, []drive{d})
	if err != nil {
		return nil, err
	}
	invited, err := client.Call[api.ClusterInvited](context.Background(), w.front.api, http.MethodPost, "/v1/cluster/invite", api.ClusterInvite{Role: "full"})
	if err != nil {
		return nil, err
	}
	if err := m.command("cluster", "join", "--config", m.config(), invited.Invite); err != nil {
		return nil, err
	}
	if err := m.start(); err != nil {
		return nil, err
	}
	w.await("the drive of "+m.name+" is online", func() error { return online(w, m) })
	return m, nil
}

func online(w *world, m *machine) error {
	list, err := get[api.Drives](w, "/v1/admin/drives", api.Empty{})
	for _, name := range driveNames(m.drives) {
		if err == nil && !slices.ContainsFunc(list.Drives, func(d api.Drive) bool { return d.Name == name && d.State == "online" }) {
			err = fmt.Errorf("%s is not online: %+v", name, list.Drives)
		}
	}
	return err
}

func setVoters(w *world) error {
	var req api.ClusterVoters
	for _, m := range w.nodes[:voters] {
		req.Names = append(req.Names, m.member)
	}
	if err := post(w.front, "/v1/cluster/voters", req); err != nil {
		return err
	}
	if w.furtherGroup != 0 { // which replaces a lost voter only when that is removed
		w.await("the first nodes vote", func() error { return firstNodesVote(w) })
	} else {
		awaitVoters(w)
	}
	return nil
}

func firstNodesVote(w *world) error {
	c, err := get[api.Cluster](w, "/v1/cluster", api.Empty{})
	for _, m := range w.nodes[:voters] {
		if err == nil && !slices.ContainsFunc(c.Nodes, func(n api.ClusterNode) bool { return n.Name == m.member && n.Voter }) {
			err = fmt.Errorf("%s has no vote: %+v", m.member, c.Nodes)
		}
	}
	return err
}

// awaitVoters waits until the first nodes are the voters, all drives are online, and the metadata survives the
// loss of any node. The check alone is not enough: it counts a killed voter until a heartbeat fails, and the node
// that takes over its vote has yet to restart.
func awaitVoters(w *world) {
	w.await("all nodes are voters", func() error {
		if err := firstNodesVote(w); err != nil {
			return err
		}
		check, err := get[api.ClusterCheck](w, "/v1/cluster/check", api.Empty{})
		if err != nil {
			return err
		}
		for _, m := range w.nodes {
			if !slices.ContainsFunc(check.Losses, func(l api.ClusterLoss) bool { return l.Name == m.member && !l.CausesOutage }) {
				return fmt.Errorf("the check says %+v", check)
			}
			if err := online(w, m); err != nil {
				return err
			}
		}
		return groupsReady(w)
	})
}

// leader is the machine that serves the volume.
func (w *world) leader() (*machine, error) {
	if w.kind != cluster {
		return w.front, nil
	}
	name, err := w.leaderName()
	if w.group != 0 && err == nil {
		var g api.ClusterGroup
		g, err = w.describeGroup()
		name = g.Leader
	}
	for _, m := range w.nodes {
		if m.member == name {
			return m, nil
		}
	}
	return nil, errors.Join(err, fmt.Errorf("the leader is %q", name))
}

func (w *world) leaderName() (string, error) {
	c, err := get[api.Cluster](w, "/v1/cluster", api.Empty{})
	for _, n := range c.Nodes {
		if n.Leader {
			return n.Name, nil
		}
	}
	return "", errors.Join(err, fmt.Errorf("no leader among %+v", c.Nodes))
}

// destroyNode loses a node that the cluster calls expendable, with its disk, and puts a new one in its place.
func destroyNode(w *world, s step) error {
	nodes, err := expendableNodes(w)
	if len(nodes) == 0 {
		return err
	}
	lost := nodes[s.n%len(nodes)]
	if err := loseNode(w, lost); err != nil {
		return err
	}
	if err := readBack(w); err != nil {
		return violated("survival", "the check said that node %s may be lost, but: %v", lost.name, err)
	}
	if err := regrow(w); err != nil {
		return err
	}
	if err := forgetLost(w, false); err != nil {
		return err
	}
	return complete(w, s)
}

// killNode kills the server of a node, and waits until the others serve.
func killNode(w *world, lost *machine) {
	lost.stop(syscall.SIGKILL)
	if w.front == lost {
		w.front = except(w.nodes, lost)[0]
	}
	w.await("another node leads", func() error {
		if m, err := w.leader(); err != nil || m == lost {
			return errors.Join(err, errors.New("none does"))
		}
		return w.mkdirAll("/one")
	})
}

// loseNode kills a node, and takes its disks away.
func loseNode(w *world, lost *machine) error {
	killNode(w, lost)
	return scrap(w, lost)
}

// scrap takes a stopped node out of the story, and wipes its disks. Images of them stay for returnOldNode.
func scrap(w *world, m *machine) error {
	w.nodes, w.oldNode = except(w.nodes, m), m
	err := saveImages(w, m.disks())
	for _, disk := range m.disks() {
		err = errors.Join(err, wipe(disk))
	}
	return err
}

// regrow gives a cluster that has lost nodes three voters again.
func regrow(w *world) error {
	if err := grow(w, w.size()); err != nil {
		return err
	}
	return setVoters(w)
}

// removeLostNodes removes the members that the story has scrapped.
func removeLostNodes(w *world, lose bool) error {
	c, err := get[api.Cluster](w, "/v1/cluster", api.Empty{})
	for _, n := range c.Nodes {
		if n.State != "removed" && !slices.ContainsFunc(w.nodes, func(m *machine) bool { return m.member == n.Name }) {
			err = errors.Join(err, post(w.front, "/v1/cluster/remove", api.ClusterRemove{Name: n.Name, AcceptLoss: lose}))
		}
	}
	return err
}
