package local

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Bounds of a batch.
const (
	maxOps        = 10_000
	maxOpBytes    = 1 << 20 // bytes of one operation
	maxBatchBytes = 8 << 20 // bytes of all
)

// maxJournaledData is how many bytes certainly fit into the default blob.Options.JournalMaxBytes. They are stored by the
// transaction itself. More may be written to segments before it, which a refused batch would leave to the orphan sweep.
const maxJournaledBytes = 480 << 10

// batch is one Batch in progress: a mutation whose operations name their inodes by path, and may carry file content.
type batch struct {
	m      *mutation
	ops    []vfs.Op
	puts   []putData // by operation
	stored []*fsapi.StoredData
	attrs  []fsapi.Attr  // the results, by operation
	quotas []*quotaLimit // that apply to the data
}

// putData is the content of an OpPut.
type putData struct {
	ino     fsapi.Ino // keys the data in the blob batch; a new file gets this number
	policy  *effectivePolicy
	extents []fsapi.Extent
}

// Batch implements vfs.FS. It stores the data of all operations first (data before metadata, D1), and then commits them
// in one transaction.
func (fs *FS) Batch(ctx context.Context, c *fsapi.Cred, ops []vfs.Op) ([]fsapi.Attr, error) {
	if fs.closed.Load() {
		return nil, fs.errClosed()
	}
	if err := checkBatch(ops); err != nil {
		return nil, err
	}
	if fs.readOnly() {
		return nil, fs.errReadOnly()
	}
	b := &batch{m: fs.newMutation(ctx, c, 0), ops: ops, puts: make([]putData, len(ops)), attrs: make([]fsapi.Attr, len(ops))}
	defer b.m.close()
	if err := b.prepare(); err != nil {
		return nil, err
	}
	b.m.afterInstall = b.updateChangeCounters
	err := b.commit(BlobBatch.Add)
	for try := 0; fsapi.KindOf(err) == fsapi.Conflict && try < 3; try++ { // a duplicate chunk has been collected meanwhile, or a drive has left
		err = b.commit(BlobBatch.AddNew)
	}
	if err != nil {
		return nil, err
	}
	return b.attrs, b.retainReadOnly()
}

func checkBatch(ops []vfs.Op) error {
	if len(ops) > maxOps {
		return fsapi.Errorf(fsapi.TooBig, "a batch of %d operations: the maximum is %d", len(ops), maxOps)
	}
	total := 0
	for i := range ops {
		n := len(ops[i].Data)
		if total += n; n > maxOpBytes || total > maxBatchBytes {
			return fsapi.Errorf(fsapi.TooBig, "operation %d of the batch: %d bytes an operation and %d a batch are the most", i, maxOpBytes, maxBatchBytes)
		}
	}
	return checkPaths(ops)
}

// prepare declares the inodes that the operations are expected to change, and admits their data.
func (b *batch) prepare() error {
	m := b.m
	for i := range b.ops {
		if b.ops[i].Kind == vfs.OpPut {
			m.putBytes += int64(len(b.ops[i].Data))
		}
	}
	for i := range b.ops {
		if err := b.prepareOp(&b.ops[i], &b.puts[i]); err != nil {
			return err
		}
	}
	for _, limit := range b.quotas {
		m.underQuota = true
		if err := m.fs.admission.flushIfNearLimit(m.ctx, limit, m.putBytes); err != nil {
			return err
		}
	}
	if m.putBytes <= maxJournaledBytes {
		return nil
	}
	m.dryRun = true
	err := m.run(b.apply)
	if m.dryRun = false; errors.Is(err, errRollback) {
		return nil
	}
	return err
}

func (b *batch) prepareOp(op *vfs.Op, put *putData) error {
	m := b.m
	dir, n, err := m.guessPath(cmp.Or(op.Path, op.To))
	if err != nil {
		return err
	}
	switch op.Kind {
	case vfs.OpMkdir, vfs.OpSymlink, vfs.OpMknod:
		if n == nil {
			m.willChange(dir)
		}
	case vfs.OpPut:
		m.willChange(cmp.Or(n, dir))
		return b.preparePut(op, put, cmp.Or(n, dir))
	case vfs.OpSetattr, vfs.OpXattr:
		if n != nil && (op.Kind == vfs.OpXattr || op.Set != vfs.SetAttr{}) {
			m.willChange(n)
		}
	case vfs.OpRemove, vfs.OpPutVersion, vfs.OpPutDeleteMarker, vfs.OpDeleteVersion:
		m.willChange(dir, n)
	case vfs.OpLink, vfs.OpRename:
		to, victim, err := m.guessPath(op.To)
		if err != nil {
			return err
		}
		if m.willChange(n, to, victim); op.Kind == vfs.OpRename {
			m.willChange(dir)
			m.prepareMove(dir, n, to)
		}
	}
	return nil
}

// preparePut finds the policy and the quotas for the data of an OpPut. at is its file, or the nearest existing directory.
func (b *batch) preparePut(op *vfs.Op, put *putData, at *node) (err error) {
	m, fs := b.m, b.m.fs
	if put.ino, err = fs.o.Meta.NewIno(m.ctx, fs.vol); err != nil || len(op.Data) == 0 {
		return err
	}
	if put.policy, err = fs.inherited.policyOf(m.ctx, at); err == nil {
		b.quotas, err = fs.admission.appendLimits(m.ctx, b.quotas, m.c, at)
	}
	if err == nil && m.putBytes > maxJournaledBytes { // must not take the space that buffered writes have reserved
		err = fs.admission.space.reserve(m.ctx, &fs.admission, at, int64(len(op.Data)))
	}
	if fsapi.KindOf(err) != fsapi.Stale {
		return err
	}
	at.ns.RLock() // at has just been removed: wait until the caches show that
	gone := at.isGone()
	at.ns.RUnlock()
	if !gone {
		return err
	}
	return b.prepareOp(op, put)
}

type addFunc func(bb BlobBatch, ctx context.Context, ino fsapi.Ino, off int64, data []byte, hold bool) (int, error)

// commit stores the data, in one blob batch for each policy, and runs the transaction.
func (b *batch) commit(add addFunc) error {
	ctx, fs := b.m.ctx, b.m.fs
	batches, byIno := map[string]BlobBatch{}, map[fsapi.Ino]*putData{}
	for i := range b.puts {
		put := &b.puts[i]
		if put.policy == nil {
			continue
		}
		bb := batches[put.policy.key]
		if bb == nil {
			bb = fs.o.Blob.NewBatch(ctx, fs.vol, put.policy.class)
			defer bb.Abort()
			batches[put.policy.key] = bb
		}
		if _, err := add(bb, ctx, put.ino, 0, b.ops[i].Data, false); err != nil {
			return err
		}
		put.extents, byIno[put.ino] = nil, put
	}
	b.stored = nil
	for _, bb := range batches {
		st, err := bb.Finish(ctx, blob.Auto)
		if err != nil {
			return err
		}
		b.stored = append(b.stored, st)
		for _, e := range st.Extents {
			byIno[e.Ino].extents = append(byIno[e.Ino].extents, e.Extent)
		}
	}
	for _, put := range byIno {
		slices.SortFunc(put.extents, func(x, y fsapi.Extent) int { return cmp.Compare(x.Off, y.Off) })
	}
	return b.m.run(b.apply)
}

// apply runs all operations in the transaction.
func (b *batch) apply(x *txOp) error {
	for _, st := range b.stored {
		if err := x.tx.RecordStored(st); err != nil {
			return err
		}
	}
	x.sharesTx = len(b.ops) > 1
	defer func() { x.c = b.m.c }() // undoes skipPermissionChecks
	replaced, err := x.beginReplace(b.ops)
	if err != nil {
		return err
	}
	for i := range b.ops {
		x.op, x.newIno = &b.ops[i], b.puts[i].ino
		if x.op == replaced.recordOp {
			if err := x.finishReplace(&replaced); err != nil {
				return err
			}
		}
		in, err := x.applyPathOp(b.puts[i].extents)
		if err == nil && x.versions.role == fsapi.RoleVersionOwner {
			err = x.versions.reviveParents(in)
		}
		if err != nil {
			return fsapi.Wrap(fsapi.KindOf(err), err, cmp.Or(x.op.Path, x.op.To))
		}
		if b.attrs[i] = (fsapi.Attr{}); in != nil {
			b.attrs[i] = x.visibleAttr(in)
		}
	}
	return x.requireQuotaLock()
}

// requireQuotaLock restarts the transaction with admission.commitMu if it has created or moved an inode under a quota.
func (x *txOp) requireQuotaLock() error {
	m := x.m
	if m.underQuota || m.exclusiveGate {
		return nil
	}
	checkOwners := !m.fs.admission.quotas.owners.Load().knownEmpty.Load()
	for _, u := range m.uses {
		if u.in == nil || u.in.Nlink == 0 || u.in.Parent == u.parent {
			continue
		}
		_, q, err := x.tx.NearestQuota(u.in)
		limited := q.Inodes > 0 || q.Bytes > 0 // an inode quota may enclose a byte quota
		if err == nil && !limited && u.created && checkOwners {
			checkOwners = false
			limited, err = x.tx.HasOwnerQuotas()
		}
		if err != nil {
			return err
		}
		if limited {
			m.foundQuota = true
			return errRestart
		}
	}
	return nil
}

// updateChangeCounters gives the last result for each inode its final change counter, on which ETags rest.
func (b *batch) updateChangeCounters() {
	done := map[fsapi.Ino]bool{}
	for i := len(b.attrs) - 1; i >= 0; i-- {
		a := &b.attrs[i]
		switch u := b.m.findUse(a.Ino); {
		case u == nil || !u.isChanged() || done[a.Ino]:
		case u.created: // it was not locked, so its node may have another caller's change already
			a.Change, done[a.Ino] = u.in.Change, true
		default:
			a.Change, done[a.Ino] = u.n.attr().Change, true
		}
	}
}

// retainReadOnly applies the default retention to the files that the batch has made read-only.
func (b *batch) retainReadOnly() error {
	m := b.m
	for i := range b.ops {
		if op := &b.ops[i]; op.Kind != vfs.OpSetattr || !makesReadOnly(&op.Set) {
			continue
		}
		n, err := m.fs.names.pinNode(m.ctx, b.attrs[i].Ino)
		if err == nil {
			err = m.fs.applyDefaultRetention(m.ctx, m.c, n)
			n.unpin()
		}
		if err != nil && fsapi.KindOf(err) != fsapi.Stale { // a later operation may have removed it
			return err
		}
	}
	return nil
}
