//go:build linux

package model

import (
	"errors"
	"fmt"
	"slices"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
)

// inGroup reports whether the story's own volume is in a further group: see harness.InGroup.
func (w *world) inGroup() bool { return w.primary != mainVolume }

// size is the number of nodes that a cluster begins with, and has again after a loss.
func (w *world) size() int {
	if w.inGroup() {
		return harness.GroupNodes
	}
	return voters
}

// runsInGroup reports whether an operation applies to such a story. It has its group from start to end, and only the
// default volume has people's folders, and directories that are buckets.
func (op operation) runsInGroup() bool {
	return !slices.Contains([]string{sharing, "versions", "users"}, op.feature) &&
		!slices.Contains([]string{"group-add", "group-remove", "version-puts", "version-delete-oldest", "foreign-objects", "undo-cluster-rollback"}, op.name)
}

// leftOut reports whether harness.InGroup keeps an operation out of the stories.
func leftOut(name string) bool {
	op, _ := operationNamed(name)
	return harness.InGroup() && (!op.runsInGroup() || !op.appliesTo(cluster))
}

// enterGroup gives a new cluster its further nodes, the group and the volume.
func enterGroup(w *world, copies string) error {
	if err := grow(w, w.size()); err != nil {
		return err
	}
	if err := addGroup(w, step{}); err != nil {
		return err
	}
	if err := createVolume(w, step{name: w.primary, how: copies}); err != nil {
		return err
	}
	defer w.use(w.volumes[w.primary])()
	if len(except(w.voters(), w.nodes[:voters]...)) == 0 {
		return errors.New("both groups have the same voters")
	}
	return nil
}

// describeGroup returns what the cluster says of the further group.
func (w *world) describeGroup() (api.ClusterGroup, error) {
	list, err := get[api.ClusterGroups](w, "/v1/cluster/groups", api.Empty{})
	if err != nil || len(list.Groups) != 1 || list.Groups[0].Leader == "" {
		return api.ClusterGroup{}, errors.Join(err, fmt.Errorf("the groups are %+v", list.Groups))
	}
	return list.Groups[0], nil
}

// voters are those of the current volume's group.
func (w *world) voters() []*machine {
	if w.group == 0 {
		return w.nodes[:voters]
	}
	var g api.ClusterGroup
	w.await("the group has a leader", func() (err error) {
		g, err = w.describeGroup()
		return err
	})
	return slices.DeleteFunc(slices.Clone(w.nodes), func(m *machine) bool { return !slices.Contains(g.Voters, m.member) })
}

// successor is a voter of the current volume's group that can take over from its leader.
func (w *world) successor(old *machine) *machine {
	others := except(w.voters(), old)
	if w.group == 0 {
		return others[0]
	}
	return others[len(others)-1] // the first may lead group 0, and the cluster would separate the leaders again
}

// moveLeader has a voter lead the current volume's group.
func moveLeader(w *world, to *machine) error {
	if w.group == 0 {
		return post(w.front, "/v1/cluster/move", api.Named{Name: to.member})
	}
	return to.command("cluster", "move", to.member, "--group", fmt.Sprint(w.group))
}
