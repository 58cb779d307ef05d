package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
)

// This file keeps a recovery, such as a trial on a spare machine, from taking the buckets and shared directories of a server
// or cluster that still runs (D17). A place that cannot be asked now is asked before the store claims it.

// refuseLiving returns fsapi.Busy if a server uses a drive that the restored metadata would claim.
func (r *rebuild) refuseLiving(ctx context.Context, s *staged) error {
	if r.finder == nil { // a dump can be loaded without the keys that open the buckets
		return nil
	}
	if err := r.lookAround(ctx, s.meta); err != nil {
		return err
	}
	places := map[string]*api.BucketKeys{}
	for _, found := range r.visible.found {
		places[found.where] = found.keys
	}
	if where := r.findUsed(ctx, places); where != "" {
		return fsapi.Errorf(fsapi.Busy, "the old server still runs, and uses %s: stop it first. Nothing was changed. "+
			"To try a backup beside it, run 'strake meta restore --dry-run'", where)
	}
	return ctx.Err()
}

// findUsed returns a shared place on which a server answers, or "". places has the keys of each, which may be nil.
func (r *rebuild) findUsed(ctx context.Context, places map[string]*api.BucketKeys) string {
	probe := drives.Probe{Node: &r.Node, Quick: r.serverGone, Locked: true, Waiting: announceWait(r.notify)}
	asking, stop := context.WithCancel(ctx)
	defer stop()
	var probes []func() string
	for where, keys := range places {
		probes = append(probes, func() string {
			if !drives.IsShared(where) { // its lock decides
				return ""
			}
			if used, _ := probe.InUse(asking, where, keys); used {
				stop()
				return where
			}
			return ""
		})
	}
	return cmp.Or(runProbes(ctx, 2*(openTimeout+drives.PresencePoll), probes, "")...)
}

// announceWait returns a drives.Probe.Waiting that tells the user of the longest wait so far.
func announceWait(notify func(string)) func(time.Duration) {
	var mu sync.Mutex
	var longest time.Duration
	return func(limit time.Duration) {
		mu.Lock()
		defer mu.Unlock()
		switch {
		case limit <= longest:
		case limit < time.Minute:
			notify(fmt.Sprintf("waiting up to %d seconds to see whether the old server still runs", limit/time.Second))
		default:
			notify(fmt.Sprintf("waiting up to %d minutes to see whether the old server still runs. "+
				"If you know that it is off, press Ctrl-C and add --server-gone", limit/time.Minute+1))
		}
		longest = max(longest, limit)
	}
}

// RefuseLivingLeader returns fsapi.Busy if the group of a voter that is about to continue alone has a leader, which answers
// through a shared drive. The caller holds the lock of the data directory. serverGone is as in RestoreRequest.
func RefuseLivingLeader(ctx context.Context, cfg config.Config, v Voter, serverGone bool, notify func(string)) (err error) {
	r, err := newRebuild(datadir.Machine{}, cfg, nil, nil)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.CloseLayers()) }()
	r.serverGone, r.notify = serverGone, notify
	recs, err := drivesOfVoter(ctx, v)
	if err != nil {
		notify("the drives were not asked whether the cluster still runs: " + err.Error())
	}
	unlock := sync.OnceValue(func() error { return r.openKeyring(ctx) })
	places := map[string]*api.BucketKeys{}
	for _, rec := range recs {
		var keys *api.BucketKeys
		if rec.Keys != "" && unlock() == nil {
			keys, _ = drives.OpenKeys(r.Keys.StoreKey(), rec) // those of the environment may open it
		}
		if node, _, onNode := drives.SplitNodePath(rec.Where); !onNode || node == v.Name() {
			places[withoutNode(rec.Where)] = keys
		}
	}
	if where := r.findUsed(ctx, places); where != "" {
		return fsapi.Errorf(fsapi.Busy, "group %d still has a leader, which uses %s: nothing was changed. "+
			"Repair the network between this node and the other voters, or stop them", cfg.Group, where)
	}
	return ctx.Err()
}

// drivesOfVoter reads only the drive records of a voter, whose metadata may be large.
func drivesOfVoter(ctx context.Context, v Voter) (_ []meta.DriveRecord, err error) {
	e, err := mem.Open(mem.Options{})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, e.Close()) }()
	m, err := meta.Open(ctx, e, meta.Options{})
	if err != nil {
		return nil, err
	}
	apply := func(b kv.Batch) error {
		b.Ops = slices.DeleteFunc(slices.Clone(b.Ops), func(op kv.Op) bool { return !meta.IsDriveKey(op.Key) })
		return replayInto(ctx, e)(b)
	}
	_, err = v.Export(func(tables kv.StoreReader) error {
		var table byte // the first byte of a key
		for !meta.IsDriveKey([]byte{table}) {
			table++
		}
		return tables.Scan([]byte{table}, []byte{table + 1}, func(key, value []byte) (bool, error) {
			return true, apply(kv.Batch{Ops: []kv.Op{{Kind: kv.OpPut, Key: slices.Clone(key), Value: slices.Clone(value)}}})
		})
	}, apply)
	if err != nil {
		return nil, err
	}
	return m.Drives(ctx)
}
