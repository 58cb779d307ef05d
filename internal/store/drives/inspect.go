package drives

import (
	"context"
	"crypto/rand"
	"errors"
	"path/filepath"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/bucket"
	"github.com/strakefs/strake/internal/backend/drive/device"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/backend/drive/remote"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/rollback"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// inspect opens a drive for reading without claiming it, whichever store owns it. owner reads the
// owner.
func (g *Guard) inspect(ctx context.Context, rec meta.DriveRecord) (d drive.Drive, owner func() (identity.Owner, error), err error) {
	n := g.n
	switch rec.Kind {
	case KindNode:
		node, err := g.nodeOf(rec)
		if err != nil {
			return nil, nil, err
		}
		owner = func() (identity.Owner, error) { o, _, err := remote.ReadOwner(ctx, node, rec.ID); return o, err }
		return remote.Inspect(node, drive.Info{ID: rec.ID, Name: rec.Name, Kind: KindNode, Where: rec.Where, Tier: rec.Tier}), owner, nil
	case KindBucket:
		store, err := g.m.bucket(ctx, &rec)
		if err != nil {
			return nil, nil, err
		}
		d, err := bucket.Open(ctx, bucket.Options{Store: store, Expect: rec.ID, ReadOnly: true, Name: rec.Name, Clock: n.Clock})
		if err != nil {
			return nil, nil, errors.Join(err, store.Close())
		}
		return d, func() (identity.Owner, error) { return bucket.ReadOwner(ctx, store) }, nil
	}
	local, err := dir.Open(dir.Options{FS: n.FS, Path: rec.Where, Expect: rec.ID, ReadOnly: true, Name: rec.Name, Clock: n.Clock})
	if err != nil {
		return nil, nil, err
	}
	return local, func() (identity.Owner, error) { return dir.ReadOwner(n.FS, rec.Where) }, nil
}

func (g *Guard) nodeOf(rec meta.DriveRecord) (remote.Node, error) {
	name, _, _ := SplitNodePath(rec.Where)
	conn, _, err := g.o.Nodes.Conn(name)
	return conn, err
}

// readMark reads the mark of a drive without claiming it.
func (g *Guard) readMark(ctx context.Context, rec meta.DriveRecord) (rollback.Mark, error) {
	d, _, err := g.inspect(ctx, rec)
	if err != nil {
		return rollback.Mark{}, err
	}
	defer func() { _ = d.Close() }() // nothing was written
	return rollback.ReadMark(ctx, d)
}

// errNotOurs is the error for a place that belongs to no store or to another: it says nothing about
// this one.
var errNotOurs = errors.New("the drive does not belong to this store")

// survey reads the owner and the age of a drive. The caller closes the sighting's drive.
func (g *Guard) survey(ctx context.Context, rec meta.DriveRecord, timeout time.Duration) (rollback.DriveState, identity.Owner, error) {
	type found struct {
		d     drive.Drive
		owner identity.Owner
		mark  rollback.Mark
	}
	s := rollback.DriveState{ID: rec.ID, Name: rec.Name, Where: rec.Where, Remote: rec.Kind == KindNode}
	store := g.n.Owner().Store
	f, err := within(ctx, g.n.Clock, timeout, func() (f found, err error) {
		d, owner, err := g.inspect(ctx, rec)
		if err != nil {
			return f, err
		}
		switch f.owner, err = owner(); {
		case errors.Is(err, fsapi.NotExist) || err == nil && f.owner.Store != store:
			err = errNotOurs
		case err == nil:
			f.mark, err = rollback.ReadMark(ctx, d)
		}
		if f.d = d; err != nil {
			err = errors.Join(err, d.Close())
		}
		return f, err
	}, func(f found) { _ = f.d.Close() }) // nothing was written
	if err != nil {
		return s, f.owner, err
	}
	known, err := g.m.claims.knows(ctx, rec.ID, f.owner.Incarnation)
	if err != nil {
		return s, f.owner, errors.Join(err, f.d.Close())
	}
	s.Drive, s.Mark, s.Host, s.Age = f.d, f.mark, f.owner.Host, g.ledger.Record(rec.ID).Age(f.mark.For(g.store()), known)
	return s, f.owner, nil
}

// inUse reports whether the server that claimed a drive last still runs. Unless that one stopped
// cleanly or ran on this machine since its boot, the answer takes some polls of the drive.
func (g *Guard) inUse(ctx context.Context, rec meta.DriveRecord, d drive.Drive, owner identity.Owner, m rollback.Mark) (used bool, err error) {
	n := g.n
	if _, gone := g.stopped.Load(owner.Incarnation); gone || m.Closed || m.Incarnation != owner.Incarnation.String() {
		return false, nil
	}
	runs, known := g.self.Runs(m.Process)
	switch {
	case known && !runs:
	case rec.Kind == KindDir && !device.Shared(rec.Where):
		return false, nil // the directory's lock decides
	case known && rec.Kind != KindDir: // a directory may have been copied with its mark
		return true, nil
	case rec.Kind == KindNode:
		used, err = g.usedOnNode(ctx, rec)
	default:
		n.Log.Info("the server that had a drive last did not stop cleanly: "+
			"waiting to see whether it still runs, up to 6 minutes for a bucket", "drive", rec.Name, "host", owner.Host)
		used, err = g.knock(ctx, rec, d, m)
	}
	if !used && err == nil && (known || rec.Kind != KindDir) {
		g.stopped.Store(owner.Incarnation, struct{}{})
	}
	return used, err
}

// knock checks whether the server that claimed a directory or bucket still runs: it writes a file
// there, and waits for that server to advance the mark.
func (g *Guard) knock(ctx context.Context, rec meta.DriveRecord, d drive.Drive, m rollback.Mark) (bool, error) {
	n, text := g.n, []byte(rand.Text())
	if rec.Kind == KindDir {
		if err := osfs.ReplaceFile(n.FS, filepath.Join(rec.Where, rollback.KnockName), text, 0o600); err != nil {
			n.Log.Warn("the server that had a drive last cannot be asked whether it still runs", "drive", rec.Name, "err", err) // a full disk must open
		}
		return g.self.Answered(ctx, n.Clock, d, m, dirPoll)
	}
	store, err := g.m.bucket(ctx, &rec)
	if err != nil {
		return false, err
	}
	_, err = object.PutBytes(ctx, store, rollback.KnockName, text, object.Condition{})
	if err := errors.Join(err, store.Close()); err != nil {
		n.Log.Warn("the server that had a drive last cannot be asked whether it still runs", "drive", rec.Name, "err", err)
		m.IdlePoll = 0 // an idle server has nothing to answer
	}
	return g.self.Answered(ctx, n.Clock, d, m, bucketPoll)
}

// usedOnNode reports whether a server keeps polling a drive of another node.
func (g *Guard) usedOnNode(ctx context.Context, rec meta.DriveRecord) (bool, error) {
	node, err := g.nodeOf(rec)
	if err != nil {
		return false, err
	}
	for last := time.Duration(0); ; {
		_, idle, err := remote.ReadOwner(ctx, node, rec.ID)
		if err != nil || idle < 0 || idle > 3*dirPoll {
			return false, err
		}
		if idle < last {
			return true, nil
		}
		last = idle
		if err := clock.Sleep(ctx, g.n.Clock, dirPoll/10); err != nil {
			return false, err
		}
	}
}
