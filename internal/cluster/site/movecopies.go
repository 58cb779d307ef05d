package site

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/core/problem"
)

// A replica stores what it receives by the policy of its root, and with the first copy only. The target of a move must have
// all copies of all policies before it replaces its source (D15, D25).

const (
	// copiesWait bounds one wait for copies. A replica receives nothing meanwhile, so that upkeep can catch up with a busy source.
	copiesWait = 5 * time.Second
	copiesPoll = 100 * time.Millisecond
	// awaitedAtOnce is how many pending segments or paths one wait follows. More would not be done in time.
	awaitedAtOnce = 4096
)

// completeCopies implements apiv1.ReplicationCopies.
func (r *Replicas) completeCopies(ctx context.Context, req api.ReplicationCopies) (out api.ReplicationMissing, err error) {
	v, err := r.o.Volumes.Get(req.Volume)
	if err != nil {
		return out, err
	}
	await := func() (err error) {
		if req.Wait {
			out.Missing, err = awaitCopies(ctx, &r.o, v.ID)
		}
		return err
	}
	f := r.follower(v.ID)
	if f == nil { // promoted: it has its policies
		err = await()
		return out, err
	}
	err = f.BetweenPasses(ctx, func() error {
		if err := v.Fenced(ctx, r.o.Meta, req.Fence, func() error { return setCopies(ctx, &r.o, v.ID, req.Rules) }); err != nil {
			return err
		}
		return await()
	})
	return out, err
}

// setCopies changes the copies in the policies of a replica's inodes, and starts the job that applies them. It skips inodes
// that have not arrived.
func setCopies(ctx context.Context, o *Options, vol fsapi.VolumeID, rules []api.ReplicationRule) error {
	has, err := o.Meta.Policies(ctx, vol)
	if err != nil {
		return err
	}
	changed := false
	for _, rule := range rules {
		want, err := policy.Parse(rule.Policy)
		if err != nil {
			return err
		}
		ino := fsapi.Ino(rule.Ino)
		p := has[ino]
		if slices.Equal(p.Copies, want.Copies) {
			continue
		}
		p.Copies = want.Copies
		_, err = o.Meta.Update(ctx, vol, kv.UpdateOptions{}, func(tx *meta.Tx) error {
			in, err := tx.Inode(ino)
			if err != nil {
				return err
			}
			return tx.SetPolicy(in, p)
		})
		if err != nil && !errors.Is(err, fsapi.Stale) && !errors.Is(err, fsapi.NotExist) {
			return err
		}
		changed = changed || err == nil
	}
	if changed { // only a job covers the data of snapshots and the trash, too
		_, err = o.Upkeep.Relayout(ctx, vol, fsapi.RootIno)
	}
	return err
}

// awaitCopies waits up to copiesWait until the data that a volume has now has all its copies, and otherwise says what is
// missing. It does not wait for data that arrives later, since a volume in use may always have some pending.
func awaitCopies(ctx context.Context, o *Options, vol fsapi.VolumeID) (missing string, err error) {
	w := copyWait{o: o, vol: vol, end: o.Clock.After(copiesWait)}
	// In this order: a path is cleared after its segments have become pending, and packing makes new segments.
	for _, step := range []func(context.Context) (string, error){w.paths, w.segments, w.packJournal, w.segments} {
		if missing, err = step(ctx); missing != "" || err != nil {
			break
		}
	}
	return missing, err
}

// copyWait has the steps of awaitCopies. Each returns what is missing.
type copyWait struct {
	o   *Options
	vol fsapi.VolumeID
	end <-chan time.Time
}

// poll repeats check until nothing is missing, or the time is up.
func (w *copyWait) poll(ctx context.Context, check func() (missing string, err error)) (string, error) {
	for {
		missing, err := check()
		if missing == "" || err != nil {
			return missing, err
		}
		select {
		case <-w.end:
			return missing, nil
		default:
		}
		if err := clock.Sleep(ctx, w.o.Clock, copiesPoll); err != nil {
			return missing, err
		}
	}
}

// paths waits until upkeep has compared the files that are queued now with their policies.
func (w *copyWait) paths(ctx context.Context) (string, error) {
	var awaited map[fsapi.Ino]bool
	return w.poll(ctx, func() (string, error) {
		list, err := w.o.Meta.Rechecks(ctx, meta.Recheck{Volume: w.vol}, awaitedAtOnce)
		list = slices.DeleteFunc(list, func(r meta.Recheck) bool { return r.Volume != w.vol })
		if awaited == nil && len(list) < awaitedAtOnce {
			awaited = map[fsapi.Ino]bool{}
			for _, r := range list {
				awaited[r.Ino] = true
			}
		}
		if err != nil || len(list) < awaitedAtOnce && !slices.ContainsFunc(list, func(r meta.Recheck) bool { return awaited[r.Ino] }) {
			return "", err
		}
		w.o.Upkeep.WakeQueue()
		return "its storage policies are still being applied", nil
	})
}

// segments waits for the copies that are pending now.
func (w *copyWait) segments(ctx context.Context) (string, error) {
	var awaited []fsapi.SegmentID
	var failure string
	var lookupErr error
	err := w.o.Meta.Pending(ctx, fsapi.SegmentID{}, func(p meta.Pending) bool {
		var lacks bool
		if lacks, lookupErr = w.lacksCopy(ctx, p.Segment); lacks {
			awaited, failure = append(awaited, p.Segment), cmp.Or(failure, p.Err)
		}
		return lookupErr == nil && len(awaited) < awaitedAtOnce
	})
	if err = cmp.Or(err, lookupErr); err != nil || len(awaited) == 0 {
		return "", err
	}
	done, err := w.o.Upkeep.Uploads.ReleaseUploads(ctx)
	defer done()
	if err != nil {
		return "", err
	}
	more := len(awaited) == awaitedAtOnce
	return w.poll(ctx, func() (string, error) {
		for ; len(awaited) > 0; awaited = awaited[1:] {
			if lacks, err := w.lacksCopy(ctx, awaited[0]); err != nil {
				return "", err
			} else if lacks {
				break
			}
		}
		if len(awaited) == 0 && !more {
			return "", nil
		}
		return cmp.Or(failure, "they are being written"), nil
	})
}

func (w *copyWait) lacksCopy(ctx context.Context, id fsapi.SegmentID) (bool, error) {
	s, err := w.o.Meta.Segment(ctx, id)
	if errors.Is(err, fsapi.NotExist) {
		return false, nil
	}
	return err == nil && s.Volume == w.vol && s.Condemned.IsZero() && len(s.PendingCopies()) > 0, err
}

// packJournal moves the volume's small writes into segments: until then they are on no drive.
func (w *copyWait) packJournal(ctx context.Context) (string, error) {
	before, err := w.o.Meta.JournalFrames(ctx, w.vol, 1, 0)
	if err != nil || len(before) == 0 {
		return "", err
	}
	report, err := w.o.Upkeep.Pack(ctx)
	if err != nil {
		return "", err
	}
	after, err := w.o.Meta.JournalFrames(ctx, w.vol, 1, 0)
	if err != nil || len(after) == 0 || after[0].Loc != before[0].Loc {
		return "", err
	}
	missing := "small files are still in the journal"
	if report.WaitCause != nil {
		missing += ": " + problem.OneLine(report.WaitCause)
	}
	return w.poll(ctx, func() (string, error) { return missing, nil }) // each attempt packs the journal of all volumes
}
