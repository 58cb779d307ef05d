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
	"github.com/strakefs/strake/internal/store/recovery"
)

// origins are the backups and drives that a restore reads.
type origins struct{ backups, drives []string }

// restoreStore restores one metadata group. errProblems means that it was restored, but the check afterwards found
// problems.
type restoreStore func(cfg config.Config, from origins) error

// restorer decides which metadata groups 'recover', 'meta restore' and 'fsck --rebuild' restore. It never restores
// a group that still has a running majority, and only a rollback or undo replaces a Raft log in the data directory.
type restorer struct {
	g         *globals
	dryRun    bool // healthy groups are read too, since the run may be a test of a kit or backup
	fresh     bool // ignore the contents of the data directory
	inPlace   bool // a voter's metadata may be replaced
	survivors agent.Survivors
}

// vet returns the check that refuses to restore group 0 while its cluster is running.
func (r *restorer) vet() recovery.Vet {
	return r.survivors.Vet(func() error { return r.refuseHealthy(0) })
}

func (r *restorer) refuseHealthy(number uint32) error {
	q := r.survivors.Quorum(number)
	onlyVoter := r.inPlace && r.survivors.HasLog(number) && len(q.Present) == 1 // this node, which is stopped
	if q.Healthy && !r.dryRun && !onlyVoter {
		return fsapi.Errorf(fsapi.Exist, "%s: nothing was changed. To replace its metadata all the same, stop those nodes first", healthyText(number, q))
	}
	return nil
}

// refuseNewerVoter fails for a group without a majority, one of whose voters still runs.
func (r *restorer) refuseNewerVoter(number uint32) error {
	if r.survivors.Quorum(number).Healthy || r.survivors.Best(number, 0) == "" {
		return nil
	}
	return fmt.Errorf("group %d is not restored, since a voter has newer metadata: %s", number, recoverAdvice(&r.survivors, number))
}

// askedCluster reports whether a recovery of a further group is spared the long wait for an idle leader's sign of life:
// the same command has waited for that of group 0.
func (g *globals) askedCluster(survivors *agent.Survivors, group uint32) bool {
	return group != 0 && g.group == nil && !survivors.Quorum(0).Healthy
}

// skips reports whether a group is skipped because it is healthy. It prints a note for a healthy group.
func (r *restorer) skips(number uint32) bool {
	q := r.survivors.Quorum(number)
	if q.Healthy {
		fmt.Fprintln(os.Stderr, "strake:", healthyText(number, q))
	}
	return q.Healthy && !r.dryRun
}

// run restores the group that --group selects. Without that flag it restores group 0, and then each additional
// group whose metadata is neither in the data directory nor on a running voter. from lists the node's drives and
// backups, not the groups' subdirectories in them.
func (r *restorer) run(f configFlags, from origins, restore restoreStore) error {
	g := r.g
	node, err := f.load(g)
	if err == nil && g.Server != "" && g.group != nil && *g.group != 0 {
		_, err = g.groupData() // returns the error for --group with --server
	}
	if err != nil {
		return err
	}
	known := node
	if r.fresh {
		known.Data.Dir = os.DevNull
	}
	from = origins{absolute(from.backups), absolute(from.drives)}
	survivors, err := agent.FindSurvivors(g.ctx, known)
	if err != nil {
		return err
	}
	r.survivors = *survivors
	if g.group != nil {
		return r.group(node, uint32(*g.group), from, restore)
	}
	places := slices.Concat(from.backups, from.drives)
	var problems error
	healthyErr := r.refuseHealthy(0) // an error only if no additional group needs restoring either
	if healthyErr == nil {
		if problems = r.group(node, 0, from, restore); problems != nil && !errors.Is(problems, errProblems) {
			return problems
		}
	}
	r.skips(0) // only for its note
	others, failed := g.otherGroups(&known, places...)
	for _, number := range r.survivors.Groups(others) {
		if r.skips(number) {
			continue
		}
		if err := r.refuseNewerVoter(number); err != nil {
			if !r.dryRun {
				failed = errors.Join(failed, err)
				continue
			}
			fmt.Fprintln(os.Stderr, "strake:", err)
		}
		if agent.HasGroup(node.Data.Dir, number) && !r.fresh && (r.inPlace || !r.survivors.HasLog(number)) {
			noteGroupLeftOut(number)
			continue
		}
		noteGroup(number)
		switch err := r.group(node, number, from, restore); {
		case errors.Is(err, errProblems):
			problems = err
		case err != nil && r.dryRun:
			failed = errors.Join(failed, fmt.Errorf("group %d could not be restored: %w", number, err))
		case err != nil:
			failed = errors.Join(failed, fmt.Errorf("group %d was not restored (--group %[1]d tries it again): %w", number, err))
		}
		healthyErr = nil
	}
	return cmp.Or(failed, problems, healthyErr)
}

// group restores one group from its subdirectories of the drives and backups, and records a new group so that the
// node's server starts it.
func (r *restorer) group(node config.Config, number uint32, from origins, restore restoreStore) error {
	if err := r.refuseHealthy(number); err != nil {
		return err
	}
	if r.survivors.HasLog(number) && !r.dryRun && !r.inPlace {
		return fsapi.Errorf(fsapi.Exist, "%s holds a voter of a cluster with the log of group %d, and nothing was changed: "+
			"run 'strake cluster recover', or give another directory with --data", node.Data.Dir, number)
	}
	if number == 0 {
		return restore(node, from)
	}
	cfg, err := groupConfig(node, number)
	backups, berr := agent.GroupPlaces(from.backups, number)
	drives, derr := agent.GroupPlaces(from.drives, number)
	if err := errors.Join(err, berr, derr); err != nil {
		return err
	}
	if len(backups)+len(drives) == 0 && len(from.backups)+len(from.drives) > 0 {
		return fsapi.Errorf(fsapi.NotExist, "none of the given places has anything of group %d: name the drives or the backup of another node", number)
	}
	had := agent.HasGroup(node.Data.Dir, number) && !r.survivors.HasLog(number)
	err = restore(cfg, origins{backups, drives})
	if had || r.dryRun {
		return err
	}
	return cmp.Or(agent.RecordRestored(node, number), err) // also if only the check has failed
}
