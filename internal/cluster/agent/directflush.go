package agent

import (
	"context"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/remote"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
)

// answer answers the leader's calls about the staged writes of this node's mounts.
func (x *directIO) answer(ctx context.Context, c *rpc.Call) (rpc.Answer, error) {
	switch c.Op {
	case peer.OpStagedRead:
		q, err := peer.DecodeRequest[peer.StagedRead](c)
		if err != nil {
			return rpc.Answer{}, err
		}
		data, err := x.staged.Get(q.ID)
		if err == nil && (q.Off < 0 || q.N < 0 || q.Off+q.N > int64(len(data))) {
			err = fsapi.Errorf(fsapi.Invalid, "%d bytes from %d, of %d", q.N, q.Off, len(data))
		}
		if err != nil {
			return rpc.Answer{}, err
		}
		return rpc.Answer{Data: data[q.Off : q.Off+q.N]}, nil
	case peer.OpStagedRelease:
		ids, err := peer.DecodeRequest[[]uint64](c)
		x.staged.Done(ids...)
		return peer.EncodeReply(api.Empty{}, err)
	}
	q, err := peer.DecodeRequest[peer.FlushRequest](c)
	if err != nil {
		return rpc.Answer{}, err
	}
	return peer.EncodeReply(x.flush(ctx, &q))
}

// flush makes segments of what is here.
func (x *directIO) flush(ctx context.Context, q *peer.FlushRequest) (*fsapi.Stored, error) {
	r, err := x.store(ctx, x.replica.generation())
	if err != nil {
		return nil, err
	}
	drives, err := x.targets.drives(q.Drives)
	if err != nil {
		return nil, err
	}
	ctx = context.WithValue(ctx, flushKey{}, &flushDrives{tier: q.Tier, list: drives})
	b, err := r.NewOffloadBatch(ctx, q.Volume, &blob.Offload{Class: q.Class, Segments: q.Segments, Version: q.Version})
	if err != nil {
		return nil, err
	}
	defer b.Abort()
	n, err := x.fill(ctx, b, q)
	if err != nil {
		return nil, err
	}
	st, err := b.Finish(ctx, blob.Segment)
	if err == nil {
		x.written.Add(n)
	}
	return st, err
}

// flushStep is how many bytes are cut into chunks at a time.
const flushStep = 8 << 20

// fill gives the parts to a batch. Those that adjoin are cut as one.
func (x *directIO) fill(ctx context.Context, b *blob.Batch, q *peer.FlushRequest) (sum int64, err error) {
	var buf []byte // of the file from at on, and not given to the batch yet
	at := int64(0)
	give := func(hold bool) error {
		n, err := b.Add(ctx, q.Ino, at, buf, hold)
		at += int64(n)
		buf = append(make([]byte, 0, flushStep+rpc.MaxData), buf[n:]...) // the batch has the old one
		return err
	}
	for _, p := range q.Parts {
		data, err := x.staged.Get(p.ID)
		if err == nil && (p.N < 0 || p.N > int64(len(data))) {
			err = fsapi.Errorf(fsapi.Invalid, "%d bytes, of %d", p.N, len(data))
		}
		if err == nil && len(buf) > 0 && at+int64(len(buf)) != p.Off {
			err = give(false)
		}
		if err != nil {
			return sum, err
		}
		if len(buf) == 0 {
			at = p.Off
		}
		buf = append(buf, data[:p.N]...)
		sum += p.N
		if len(buf) >= flushStep {
			if err := give(true); err != nil {
				return sum, err
			}
		}
	}
	if len(buf) > 0 {
		err = give(false)
	}
	return sum, err
}

// flushDrives are those that an offloaded flush's segments are to be on.
type flushDrives struct {
	tier string
	list []drive.Drive
}

type flushKey struct{}

// place is blob.Drives.Place; nil: no flush was ordered.
func (e *flushDrives) place(w blob.Wish) ([]drive.Drive, error) {
	if e == nil || w.Tier != e.tier || len(w.Beside) > 0 {
		return nil, fsapi.Errorf(fsapi.ReadOnly, "only the leader chooses drives")
	}
	list := slices.DeleteFunc(slices.Clone(e.list), func(d drive.Drive) bool { return slices.Contains(w.Avoid, d.Info().ID) })
	if len(list) < w.Min {
		return nil, fsapi.Errorf(fsapi.NoDevice, "%d of the drives that the leader chose can take this, and %d must", len(list), w.Min)
	}
	return list, nil
}

// writeTargets are the nodes that this one may write to. Safe for concurrent use.
type writeTargets struct {
	member *member.Membership
	lender *remote.Server

	mu  sync.Mutex
	all map[member.Number]*writeTarget // guarded by mu
}

// writeTarget is the link to one node.
type writeTarget struct {
	link    *member.Link
	address string
}

// drives are those of a flush, as they are reached from here.
func (t *writeTargets) drives(list []peer.FlushDrive) (out []drive.Drive, err error) {
	for i := range list {
		d := &list[i]
		if d.Node != t.member.Number {
			out = append(out, remote.Push(t.link(d), d.Info, d.Permit))
			continue
		}
		own, err := t.lender.Permitted(d.Permit)
		if err != nil {
			return nil, err
		}
		out = append(out, own)
	}
	return out, nil
}

func (t *writeTargets) link(d *peer.FlushDrive) *member.Link {
	t.mu.Lock()
	defer t.mu.Unlock()
	there := t.all[d.Node]
	if there != nil && there.address == d.Address {
		return there.link
	}
	if there != nil {
		go there.link.Close()
	}
	if t.all == nil {
		t.all = map[member.Number]*writeTarget{}
	}
	number, address := d.Node, d.Address
	there = &writeTarget{address: address, link: member.NewLink(member.LinkOptions{
		Identity: t.member.Identity, Service: peer.DirectWriteService, Key: d.Key, To: func() ([]string, member.Number) { return []string{address}, number },
	})}
	t.all[number] = there
	return there.link
}

func (t *writeTargets) close() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, there := range t.all {
		there.link.Close()
	}
	t.all = nil
}
