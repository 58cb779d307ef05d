//go:build (linux || darwin) && !clientonly

package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/strakefs/strake/internal/cluster/agent"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/daemon"
	"github.com/strakefs/strake/internal/store/recovery"
)

// origins are the backups and drives that a restore reads.
type origins struct{ backups, drives []string }

// restoreStore restores one group. errProblems means that it was restored, and the check has found problems.
type restoreStore func(open recovery.Opener, cfg config.Config, from origins) error

// restoreGroups restores the group of --group. Without that flag it restores the first group, and then each further one
// of which the data directory has no metadata. from are the node's own places.
func (g *globals) restoreGroups(f configFlags, from origins, restore restoreStore) error {
	node, err := f.load(g)
	if err == nil && g.Server != "" && g.group != nil && *g.group != 0 {
		_, err = g.groupData() // it refuses that
	}
	if err != nil {
		return err
	}
	from = origins{absolute(from.backups), absolute(from.drives)}
	if g.group != nil && *g.group != 0 {
		return restoreGroup(node, uint32(*g.group), from, restore)
	}
	places := slices.Concat(from.backups, from.drives)
	var first daemon.FirstGroup // its records name the groups in buckets, too
	problems := restore(first.Open, node, from)
	if g.group != nil || problems != nil && !errors.Is(problems, errProblems) {
		g.noteOtherGroups(&node, places...)
		return problems
	}
	others, failed := g.otherGroups(&node, places...)
	for _, number := range first.Others(others) {
		if agent.HasGroup(node.Data.Dir, number) {
			noteGroupLeftOut(number)
			continue
		}
		fmt.Fprintf(os.Stderr, "strake: metadata group %d:\n", number)
		if err := restoreGroup(node, number, from, restore); errors.Is(err, errProblems) {
			problems = err
		} else if err != nil {
			failed = errors.Join(failed, fmt.Errorf("group %d was not restored: repeat the command with --group %[1]d: %w", number, err))
		}
	}
	return cmp.Or(failed, problems)
}

// restoreGroup restores a further group from its places in the node's origins, for the node's server to serve.
func restoreGroup(node config.Config, number uint32, from origins, restore restoreStore) error {
	cfg, err := groupConfig(node, number)
	backups, berr := agent.GroupPlaces(from.backups, number)
	drives, derr := agent.GroupPlaces(from.drives, number)
	if err := errors.Join(err, berr, derr); err != nil {
		return err
	}
	if len(backups)+len(drives) == 0 && len(from.backups)+len(from.drives) > 0 {
		return fsapi.Errorf(fsapi.NotExist, "none of the given places has anything of group %d: name the drives or the backup of another node", number)
	}
	had := agent.HasGroup(node.Data.Dir, number)
	err = restore(daemon.OpenOffline, cfg, origins{backups, drives})
	if had {
		return err
	}
	return cmp.Or(agent.RecordRestored(node, number), err) // also if only the check has failed
}
