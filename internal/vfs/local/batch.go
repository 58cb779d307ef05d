package local

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Bounds of a batch.
const (
	maxOps        = 10_000
	maxBlindOps   = 8
	maxOpBytes    = 1 << 20 // bytes of one operation
	maxBatchBytes = 8 << 20 // bytes of all
)

// maxJournaledData is how many bytes certainly fit into the default blob.Options.JournalMaxBytes. They are stored by the
// transaction itself. More may be written to segments before it, which a refused batch would leave to the orphan sweep.
const maxJournaledBytes = 480 << 10

// batch is a mutation whose operations name their inodes by path, and may carry file content. It runs one Batch, or
// several blind ones (blind.go).
type batch struct {
	m             *mutation
	parts         []batchPart // that have not failed
	stored        []*fsapi.StoredData
	quotas        []*quotaLimit // that apply to the data
	replacedBytes int64         // of the files that the data is expected to replace

	failed  int // the part that ended the last run of the transaction with failure
	failure error
}

// batchPart is one Batch.
type batchPart struct {
	*vfs.BatchCall
	puts []putData // by operation
}

// putData is the content of an OpPut.
type putData struct {
	size    int64
	data    []byte           // nil while it is staged
	staged  *vfs.StagedRange // on another node
	ino     fsapi.Ino        // keys the data in the blob batch; a new file gets this number
	policy  *effectivePolicy
	extents []fsapi.Extent
}

// Batch implements vfs.FS. It stores the data of all operations first (data before metadata, D1), and then commits them
// in one transaction.
func (fs *FS) Batch(ctx context.Context, c *fsapi.Cred, ops []vfs.Op) ([]fsapi.Attr, error) {
	call := &vfs.BatchCall{Cred: c, Ops: ops}
	if err := checkBatch(fs, call); err != nil {
		return nil, err
	}
	runBatches(ctx, fs, []*vfs.BatchCall{call})
	return call.Attrs, call.Err
}

// runBatches runs calls in one transaction, and sets their results.
func runBatches(ctx context.Context, fs *FS, calls []*vfs.BatchCall) {
	b := &batch{m: fs.newMutation(ctx, calls[0].Cred, 0), parts: make([]batchPart, len(calls))}
	defer b.m.close()
	for i, c := range calls {
		b.parts[i] = newBatchPart(c)
	}
	err := b.prepare()
	if err == nil && len(b.parts) > 0 {
		b.m.afterInstall = b.updateChangeCounters
		err = b.commit(false)
		for try := 0; fsapi.KindOf(err) == fsapi.Conflict && try < 3; try++ { // a duplicate chunk has been collected meanwhile, or a drive has left
			err = b.commit(true)
		}
	}
	if err != nil && len(calls) > 1 && !b.m.submitted { // it may concern only one of them
		err = refusal(err)
	}
	for _, p := range b.parts {
		if p.Err = err; err == nil {
			p.Err = b.retainReadOnly(p)
		}
	}
	for _, c := range calls {
		if c.Err != nil {
			c.Attrs = nil
		}
	}
}

func newBatchPart(c *vfs.BatchCall) batchPart {
	p := batchPart{c, make([]putData, len(c.Ops))}
	c.Attrs = make([]fsapi.Attr, len(c.Ops))
	for i := range c.Ops {
		switch op := &c.Ops[i]; {
		case op.Kind != vfs.OpPut:
		case c.Staged.Bytes != nil:
			p.puts[i] = putData{size: c.Staged.N, staged: &c.Staged}
		default:
			p.puts[i] = putData{size: int64(len(op.Data)), data: op.Data}
		}
	}
	return p
}

func checkBatch(fs *FS, c *vfs.BatchCall) error {
	ops, opBytes, total := c.Ops, maxOpBytes, 0
	if fs.closed.Load() {
		return fs.errClosed()
	}
	if len(ops) > maxOps {
		return fsapi.Errorf(fsapi.TooBig, "a batch of %d operations: the maximum is %d", len(ops), maxOps)
	}
	if vfs.IsBlind(ops) {
		if opBytes = vfs.MaxBlindBytes; len(ops) > maxBlindOps {
			return fsapi.Errorf(fsapi.TooBig, "a blind batch of %d operations: the maximum is %d", len(ops), maxBlindOps)
		}
	}
	for i := range ops {
		n := max(len(ops[i].Data), int(c.Staged.N))
		if total += len(ops[i].Data); n > opBytes || total > maxBatchBytes {
			return fsapi.Errorf(fsapi.TooBig, "operation %d of the batch: %d bytes an operation and %d a batch are the most", i, opBytes, maxBatchBytes)
		}
	}
	if err := checkPaths(ops); err != nil || !fs.readOnly() {
		return err
	}
	return fs.errReadOnly()
}

// prepare declares the inodes that the operations are expected to change, and admits their data. It drops the parts that
// fail.
func (b *batch) prepare() error {
	m := b.m
	for _, p := range b.parts {
		for i := range p.puts {
			m.putBytes += p.puts[i].size
		}
	}
	b.parts = slices.DeleteFunc(b.parts, func(p batchPart) bool {
		for i := 0; i < len(p.Ops) && p.Err == nil; i++ {
			p.Err = b.prepareOp(p.Cred, &p.Ops[i], &p.puts[i])
		}
		if p.Err == nil && vfs.IsBlind(p.Ops) {
			p.Err = b.refuseRemoteAck(p)
		}
		return p.Err != nil
	})
	if len(b.parts) == 0 {
		return nil
	}
	for _, limit := range b.quotas {
		m.underQuota = true
		if err := m.fs.admission.flushIfNearLimit(m.ctx, limit, m.putBytes, b.replacedBytes); err != nil {
			return err
		}
	}
	if m.putBytes <= maxJournaledBytes {
		return nil
	}
	m.dryRun = true
	err := b.run()
	if m.dryRun = false; errors.Is(err, errRollback) {
		return nil
	}
	return err
}

func (b *batch) prepareOp(c *fsapi.Cred, op *vfs.Op, put *putData) error {
	m := b.m
	if op.Kind == vfs.OpAssume {
		return nil
	}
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
		if m.willChange(dir, n); n != nil && n.attr().Nlink > 1 && n.flags()&meta.HasPolicy == 0 {
			n = nil // it may inherit from the directory of another name
		} else if n != nil {
			b.replacedBytes += n.attr().Used
		}
		return b.preparePut(c, op, put, cmp.Or(n, dir))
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
func (b *batch) preparePut(c *fsapi.Cred, op *vfs.Op, put *putData, at *node) (err error) {
	m, fs := b.m, b.m.fs
	if put.ino, err = fs.o.Meta.NewIno(m.ctx, fs.vol); err != nil || put.size == 0 {
		return err
	}
	if put.policy, err = fs.inherited.policyOf(m.ctx, at); err == nil {
		b.quotas, err = fs.admission.appendLimits(m.ctx, b.quotas, c, at)
	}
	if err == nil && m.putBytes > maxJournaledBytes { // must not take the space that buffered writes have reserved
		err = fs.awaitStorage(m.ctx, writeCall, func(ctx context.Context) error { return fs.admission.space.reserve(ctx, &fs.admission, at, put.size) })
	} else if err == nil && fs.o.MakeRoom != nil {
		_ = fs.admission.space.reserve(m.ctx, &fs.admission, at, put.size) // the journal may take it all the same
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
	return b.prepareOp(c, op, put)
}

// commit stores the data, in one blob batch for each policy, and runs the transaction. again stores duplicates, too.
func (b *batch) commit(again bool) error {
	byPolicy, byIno := map[string][]*putData{}, map[fsapi.Ino]*putData{}
	for _, p := range b.parts {
		for i := range p.puts {
			if put := &p.puts[i]; put.policy != nil {
				put.extents, byIno[put.ino] = nil, put
				byPolicy[put.policy.key] = append(byPolicy[put.policy.key], put)
			}
		}
	}
	b.stored = nil
	for _, puts := range byPolicy {
		var st *fsapi.StoredData
		err := b.m.fs.awaitStorage(b.m.ctx, writeCall, func(ctx context.Context) (err error) {
			notePolicy(ctx, puts[0].policy)
			st, err = b.store(ctx, puts, again)
			return err
		})
		if err != nil {
			return err
		}
		b.stored = append(b.stored, st)
		for _, e := range st.Extents {
			put := byIno[e.Ino]
			if put == nil {
				return fsapi.Errorf(fsapi.Invalid, "a node stored data of inode %d, which was not requested", e.Ino)
			}
			put.extents = append(put.extents, e.Extent)
		}
	}
	for _, put := range byIno {
		slices.SortFunc(put.extents, func(x, y fsapi.Extent) int { return cmp.Compare(x.Off, y.Off) })
	}
	return b.run()
}

// store stores content that has one policy.
func (b *batch) store(ctx context.Context, puts []*putData, again bool) (*fsapi.StoredData, error) {
	if puts[0].staged != nil {
		if st, err := b.storeStaged(puts, again); st != nil || err != nil {
			return st, err
		}
	}
	fs := b.m.fs
	bb := fs.o.Blob.NewBatch(ctx, fs.vol, puts[0].policy.class)
	defer bb.Abort()
	add := bb.Add
	if again {
		add = bb.AddNew
	}
	for _, put := range puts {
		if int64(len(put.data)) != put.size {
			return nil, fsapi.Errorf(fsapi.Invalid, "only some batches of a group are staged")
		}
		if _, err := add(ctx, put.ino, 0, put.data, false); err != nil {
			return nil, err
		}
	}
	return bb.Finish(ctx, blob.Auto)
}

// apply runs all parts in the transaction.
func (b *batch) apply(x *txOp) error {
	for _, st := range b.stored {
		if err := x.tx.RecordStored(st); err != nil {
			return err
		}
	}
	for i, p := range b.parts {
		if err := p.apply(x); err != nil {
			b.failed, b.failure = i, err
			return err
		}
		if len(b.parts) > 1 {
			meta.EndCall(x.tx)
		}
	}
	return x.requireQuotaLock()
}

// apply runs the operations of p.
func (p batchPart) apply(x *txOp) (err error) {
	x.c, x.sharesTx, x.blind, x.purgedIno = p.Cred, len(p.Ops) > 1, vfs.IsBlind(p.Ops), 0
	x.tx.SetCaller(p.Cred)
	x.tx.SetUser(p.Cred)
	x.overdraft = fsapi.Usage{}
	meta.SetOverdraft(x.tx, x.overdraft)
	defer func() { x.c = x.m.c }() // also undoes skipPermissionChecks
	if x.object, err = x.beginReplace(p.Ops); err != nil {
		return err
	}
	for i := range p.Ops {
		x.op, x.newIno = &p.Ops[i], p.puts[i].ino
		if x.op == x.object.recordOp {
			if err := x.finishReplace(&x.object); err != nil {
				return err
			}
		}
		in, err := x.applyPathOp(&p.puts[i])
		if err == nil && x.versions.role == fsapi.RoleVersionOwner {
			err = x.versions.reviveParents(in)
		}
		if err != nil {
			return fsapi.Wrap(fsapi.KindOf(err), err, cmp.Or(x.op.Path, x.op.To))
		}
		if p.Attrs[i] = (fsapi.Attr{}); in != nil {
			p.Attrs[i] = x.visibleAttr(in)
		}
	}
	return nil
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
	for _, p := range slices.Backward(b.parts) {
		for i := len(p.Attrs) - 1; i >= 0; i-- {
			a := &p.Attrs[i]
			switch u := b.m.findUse(a.Ino); {
			case u == nil || !u.isChanged() || done[a.Ino]:
			case u.created: // it was not locked, so its node may have another caller's change already
				a.Change, done[a.Ino] = u.in.Change, true
			default:
				a.Change, done[a.Ino] = u.n.attr().Change, true
			}
		}
	}
}

// retainReadOnly applies the default retention to the files that the batch has made read-only.
func (b *batch) retainReadOnly(p batchPart) error {
	m := b.m
	for i := range p.Ops {
		if op := &p.Ops[i]; op.Kind != vfs.OpSetattr || !makesReadOnly(&op.Set) {
			continue
		}
		n, err := m.fs.names.pinNode(m.ctx, p.Attrs[i].Ino)
		if err == nil {
			err = m.fs.applyDefaultRetention(m.ctx, p.Cred, n)
			n.unpin()
		}
		if err != nil && fsapi.KindOf(err) != fsapi.Stale { // a later operation may have removed it
			return err
		}
	}
	return nil
}
