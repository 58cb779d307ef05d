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

// formCluster makes the first machine one of three voters.
func formCluster(w *world) error {
	if err := post(w.front, "/v1/cluster/init", api.Empty{}); err != nil {
		return err
	}
	for range 2 {
		m, err := join(w)
		if err != nil {
			return err
		}
		w.nodes = append(w.nodes, m)
	}
	awaitVoters(w) // the third node brings them, and a restart that would cut a request off
	if err := post(w.front, "/v1/admin/policy", api.PolicySet{Path: "/", Policy: "copies=" + w.policies["/"]}); err != nil {
		return err
	}
	return setVoters(w)
}

// join adds a new machine to the cluster, and waits for its drive.
func join(w *world) (*machine, error) {
	m, err := newMachine(w, nil)
	if err != nil {
		return nil, err
	}
	invited, err := client.Call[api.ClusterInvited](context.Background(), w.front.api, http.MethodPost, "/v1/cluster/invite", api.ClusterInvite{})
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
	if err == nil && !slices.ContainsFunc(list.Drives, func(d api.Drive) bool { return w.diskOf(d.Name) == m.disk && d.State == "online" }) {
		err = fmt.Errorf("drives: %+v", list.Drives)
	}
	return err
}

func setVoters(w *world) error {
	var voters api.ClusterVoters
	for _, m := range w.nodes {
		voters.Names = append(voters.Names, m.name)
	}
	if err := post(w.front, "/v1/cluster/voters", voters); err != nil {
		return err
	}
	awaitVoters(w)
	return nil
}

// awaitVoters waits until all drives are online, and the metadata survives the loss of any node.
func awaitVoters(w *world) {
	w.await("all nodes are voters", func() error {
		check, err := get[api.ClusterCheck](w, "/v1/cluster/check", api.Empty{})
		if err != nil {
			return err
		}
		for _, m := range w.nodes {
			if !slices.ContainsFunc(check.Losses, func(l api.ClusterLoss) bool { return l.Name == m.name && !l.Stops }) {
				return fmt.Errorf("the check says %+v", check)
			}
			if err := online(w, m); err != nil {
				return err
			}
		}
		return nil
	})
}

// leader is the machine that serves the volume.
func (w *world) leader() (*machine, error) {
	if w.kind != cluster {
		return w.front, nil
	}
	c, err := get[api.Cluster](w, "/v1/cluster", api.Empty{})
	for _, m := range w.nodes {
		if slices.ContainsFunc(c.Nodes, func(n api.ClusterNode) bool { return n.Home && n.Name == m.name }) {
			return m, nil
		}
	}
	return nil, errors.Join(err, fmt.Errorf("no leader among %+v", c.Nodes))
}

// destroyNode loses a node that the cluster calls expendable, with its disk, and puts a new one in its place.
func destroyNode(w *world, s step) error {
	nodes, err := expendableNodes(w)
	if len(nodes) == 0 {
		return err
	}
	lost := nodes[s.n%len(nodes)]
	i := slices.Index(w.nodes, lost)
	lost.stop(syscall.SIGKILL)
	delete(w.images, lost.disk)
	if err := wipe(lost.disk); err != nil {
		return err
	}
	if w.front == lost {
		w.front = w.nodes[(i+1)%len(w.nodes)]
	}
	w.await("another node leads", func() error {
		if m, err := w.leader(); err != nil || m == lost {
			return errors.Join(err, errors.New("none does"))
		}
		return w.mkdirAll("/one")
	})
	if err := readBack(w); err != nil {
		return violated("survival", "the check said that node %s may be lost, but: %v", lost.name, err)
	}
	if w.nodes[i], err = join(w); err != nil {
		return err
	}
	if err := setVoters(w); err != nil {
		return err
	}
	if err := post(w.front, "/v1/cluster/remove", api.ClusterRemove{Name: lost.name}); err != nil {
		return err
	}
	return complete(w, s)
}
