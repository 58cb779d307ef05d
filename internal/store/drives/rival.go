package drives

import (
	"context"
	"time"

	"github.com/strakefs/strake/internal/store/datadir"
)

// Rival is a server that has opened a store in a bucket, and is not known to have stopped.
type Rival struct {
	Host string
	Runs bool // for certain
}

// rivalTimeout bounds FindRival, so that it adds little to the wait for an unreachable bucket.
const rivalTimeout = 5 * time.Second

// FindRival returns the server that would lose the store if n opened it for writing, or nil. It only reads, and needs no keys.
// It goes by the presence mark of the bucket's first drive, and returns nil if that cannot be read: opening the store
// reports any failure. A server with the same data directory is none, because the lock of that directory keeps n out.
func FindRival(ctx context.Context, n *datadir.Node) *Rival {
	if e := &n.Config.Engine; !e.Bucket() || e.ReadOnly || e.Lease { // a lease refuses a second writer
		return nil
	}
	where, err := datadir.Below(n.Config.Engine.URL, datadir.BucketData)
	if err != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, rivalTimeout)
	defer cancel()
	t, err := Probe{Node: n}.open(ctx, where, nil)
	if err != nil {
		return nil
	}
	defer func() { _ = t.Close() }() // nothing was written
	m, err := t.ownersMark(ctx)
	if err != nil || m.Closed || m.Lineage != engineName(n) {
		return nil
	}
	owner, err := t.owner()
	if err != nil {
		return nil
	}
	self := lockHolder(n)
	runs, known := self.Runs(m.Process)
	rebooted := self.Dir != "" && self.Dir == m.Process.Dir && owner.Host == datadir.Hostname()
	if known && !runs || rebooted {
		return nil
	}
	return &Rival{Host: owner.Host, Runs: runs}
}
