package agent

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/history"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/backoff"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
)

// Part is a node's instance of one metadata group, which may be group 0. Every node has a part in every group,
// which serves the group's directories on its drives and, on a voter, runs the group's replica.
type Part struct {
	Host *Host
	// Member is the node's identity in a further group. It is nil in group 0, and in an unconverted group (see
	// convert.go).
	Member *member.Membership
	// Term is set while the part leads a group with voters.
	Term *Term

	founds  bool             // this part must create the group's store
	history *history.Tracker // of the agent, with Term
}

// Part returns the node's part in a group. A further group uses the node's certificate as soon as there is a map.
func (h *Host) Part(number uint32) *Part {
	m, _ := h.Map()
	if number == 0 || m == nil {
		return &Part{Host: h}
	}
	var leaders []string
	for i := range m.Members {
		if node := &m.Members[i]; node.Trusted() {
			leaders = append(leaders, node.Address)
		}
	}
	return &Part{Host: h, Member: h.member.Load().InGroup(number, func(n member.NodeID) (member.Member, bool) {
		m, _ := h.Map()
		node := m.Member(n)
		return node, node.Trusted() || node.Role == member.RoleStorage && slices.Contains(m.Group(number).Voters, node.Name)
	}, leaders)}
}

// runningPart is the goroutine that serves a part in a further group. It is guarded by Host.mu.
type runningPart struct {
	stop        context.CancelFunc // permanently
	restart     context.CancelFunc
	unconverted bool // it started without a cluster map
	state       peer.GroupPartState
	agent       *Agent // nil while none runs
}

// partBackoff spaces the restarts of a part that fails.
var partBackoff = backoff.Policy{Base: 2 * time.Second, Max: time.Minute}

// run serves a part until ctx ends, or the part has been deleted.
func (h *Host) run(ctx context.Context, number uint32, p *runningPart) {
	log := h.node.Log.With("group", number)
	for failures := 0; ctx.Err() == nil; {
		round, restart := context.WithCancel(ctx)
		h.changing.Lock()
		rec, part := h.records[number], h.Part(number)
		h.update(number, func(p *runningPart) {
			p.restart, p.unconverted, p.state = restart, part.Member == nil, peer.GroupPartState{Ready: !rec.Gone}
		})
		h.changing.Unlock()

		var err error
		begun := time.Now()
		if !rec.Gone {
			err = h.serveOnce(round, log, number, rec, part)
		} else if err = h.drop(number, rec); err == nil {
			p.stop()
		}
		switch {
		case errors.Is(err, datadir.ErrRestart):
		case round.Err() == nil:
			if failures++; time.Since(begun) > partBackoff.Max {
				failures = 1
			}
			err = cmp.Or(err, errors.New("it has left the group"))
			log.Error("this node does not serve its part in a group; trying again", "err", err)
			h.update(number, func(p *runningPart) { p.state = peer.GroupPartState{Error: problem.OneLine(err)} })
			_ = clock.Sleep(round, h.node.Clock, partBackoff.Wait(failures-1)) // the loop notices the end
		case err != nil:
			log.Warn("a group did not stop cleanly", "err", problem.OneLine(err))
		}
		restart()
	}
	client.EndRestart(h.node.Dir.Group(number).Path)
}

// serveOnce serves a part in the role that its directory calls for.
func (h *Host) serveOnce(ctx context.Context, log *slog.Logger, number uint32, rec partRecord, part *Part) error {
	n, at := &h.node, h.node.Dir.Group(number)
	made, err := at.Exists(n.FS)
	if err != nil {
		return fsapi.Wrap(fsapi.IO, err, "look into "+at.Path)
	}
	if made && !rec.Made {
		h.changing.Lock()
		rec = h.records[number]
		rec.Made = true
		err = h.record(number, &rec)
		h.changing.Unlock()
	}
	part.founds = rec.First && !rec.Made
	name, dirs := n.Config.Cluster.Name, h.dirs.list
	if m := h.member.Load(); m != nil {
		name = m.Name()
	}
	if made && rec.Restored && !osfs.MayExist(n.FS, at.Voter()) {
		dirs = nil // the restored metadata already lists the drives
	}
	if err != nil {
		return err
	}
	if h.dirs.driveServer != nil {
		h.dirs.probeAll() // it makes the group's directories
	}
	cfg, err := GroupConfig(n.Config, number, name, dirs)
	if err == nil && part.Member == nil {
		err = useOwnPort(&cfg)
	}
	if err != nil {
		return err
	}
	return h.serve(ctx, cfg, log, part)
}

// drop deletes a group's metadata and data from this node, except the directories in rec.Found. The part's record
// is removed last, so that an interrupted deletion resumes.
func (h *Host) drop(number uint32, rec partRecord) error {
	var errs []error
	for _, d := range h.dirs.list {
		groupDir := drives.GroupDir(d.Path, number)
		if slices.Contains(rec.Found, groupDir) || h.holdsOtherStore(number, d.Path) {
			h.node.Log.Warn("a drive stays where a group was, as it may belong to another store: remove it if nobody needs it",
				"group", number, "path", groupDir)
			continue
		}
		errs = append(errs, h.node.FS.RemoveAll(groupDir))
	}
	if err := errors.Join(append(errs, h.node.FS.RemoveAll(h.node.Dir.Group(number).Path), h.Keys.ForgetPassword(h.node.Dir))...); err != nil {
		return fsapi.Wrap(fsapi.IO, err, "remove what this node has of the group")
	}
	h.changing.Lock()
	defer h.changing.Unlock()
	if err := h.record(number, nil); err != nil {
		return err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.parts, number)
	return nil
}

// holdsOtherStore reports whether a group's directory on the drive at path may have data of another store, as on a disk
// that was configured after the part began (D32).
func (h *Host) holdsOtherStore(number uint32, path string) bool {
	fsys, groupDir := h.node.FS, drives.GroupDir(path, number)
	if osfs.MayExist(fsys, filepath.Join(groupDir, checkpoint.FormerPrefix)) { // the metadata of a store that it was taken over from
		return true
	}
	if _, err := dir.ReadOwner(fsys, groupDir); errors.Is(err, fsapi.NotExist) {
		return false // no store has it
	}
	// A node without keys does not know the id of its store, but the map lists the disks that the cluster has accepted.
	disk, err := dir.ReadIdentity(fsys, path)
	m, _ := h.Map()
	if m == nil || m.Drives == nil {
		return false
	}
	return err != nil || !slices.ContainsFunc(m.Drives.Drives, func(d drives.Spec) bool { return d.ID == disk.ID })
}
