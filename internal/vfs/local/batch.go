package local

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Bounds of a batch.
const (
	maxOps       = 10_000
	maxOpData    = 1 << 20 // bytes of one operation
	maxBatchData = 8 << 20 // bytes of all
)

// errNotQuiesced says that a batch came upon a file that it has not quieted: one that
// came to its path meanwhile, or by an operation of the batch.
var errNotQuiesced = errors.New("another file has the name now")

// Batch implements vfs.FS. The data of all operations is stored first; then the
// whole volume stands still for one transaction. A file whose content a batch
// sets is quieted before: nothing of it is dirty or in flight until the end.
func (fs *FS) Batch(ctx context.Context, c *fsapi.Cred, ops []vfs.Op) ([]fsapi.Attr, error) {
	if fs.closed.Load() {
		return nil, fs.errClosed()
	}
	if err := checkBatch(ops); err != nil {
		return nil, err
	}
	return batch{fs: fs, c: c, ops: ops}.execute(ctx)
}

// execute runs a batch, again while it comes upon files that it has not quieted.
func (b batch) execute(ctx context.Context) (attrs []fsapi.Attr, err error) {
	err = b.fs.retryAfterRecalls(ctx, b.c, func() (err error) {
		attrs, err = b.runQuiesced(ctx)
		return err
	})
	return attrs, err
}

// runQuiesced is complete where no directory lease or claim is in the way.
func (b batch) runQuiesced(ctx context.Context) ([]fsapi.Attr, error) {
	for {
		try := b
		try.paths, try.quiesced = pathCache{ctx: ctx}, map[fsapi.Ino]*node{}
		attrs, err := try.run(ctx)
		if err == nil {
			err = try.commitRetention(ctx)
		}
		if !errors.Is(err, errNotQuiesced) {
			return attrs, err
		}
		b.toQuiesce = append(b.toQuiesce, try.notQuiesced...)
	}
}

func checkBatch(ops []vfs.Op) error {
	if len(ops) > maxOps {
		return fsapi.Errorf(fsapi.TooBig, "a batch of %d operations: the maximum is %d", len(ops), maxOps)
	}
	total := 0
	for i := range ops {
		n := len(ops[i].Data)
		if total += n; n > maxOpData || total > maxBatchData {
			return fsapi.Errorf(fsapi.TooBig, "operation %d of the batch: %d bytes an operation and %d a batch are the most", i, maxOpData, maxBatchData)
		}
	}
	return checkPaths(ops)
}

// batch is one Batch in progress.
type batch struct {
	fs          *FS
	c           *fsapi.Cred
	ops         []vfs.Op
	paths       pathCache
	toQuiesce   []fsapi.Ino         // to be quieted besides those at the operations' paths
	notQuiesced []fsapi.Ino         // that errNotQuiesced is about
	quiesced    map[fsapi.Ino]*node // regular files that are locked and not dirty
	held        []*node             // of quiet, those whose io and fl are held
	locked      map[fsapi.Ino]*node // whose ns is held: they lose a name or their content, or their names change

	overwritten map[fsapi.Ino]*node // of quiet, those that an OpPut found in the rehearsal

	// alone, where set, is done in place of the only operation: see runAsBatch.
	alone func(x *txOp) (*meta.Inode, error)

	dry        bool // data is not stored yet, and nothing is to last
	stored     []*fsapi.Stored
	putInos    []fsapi.Ino      // by operation: the number its data was stored under
	putExtents [][]fsapi.Extent // by operation

	// What one run of the transaction did.
	changed  map[fsapi.Ino]*meta.Inode
	created  map[fsapi.Ino]bool
	unlinked map[fsapi.Ino]meta.Keep
	events   []fsapi.Change
	attrs    []fsapi.Attr
}

func (b *batch) run(ctx context.Context) ([]fsapi.Attr, error) {
	fs := b.fs
	defer b.resumeFiles()
	if err := b.quiesceFiles(ctx); err != nil {
		return nil, err
	}
	if err := b.dryRun(); err != nil {
		return nil, err
	}
	if err := b.storeData(ctx); err != nil {
		return nil, err
	}
	fs.gate.Lock()
	defer fs.gate.Unlock()
	b.locked = map[fsapi.Ino]*node{}
	defer func() {
		for _, n := range b.locked {
			n.ns.Unlock()
			n.unpin()
		}
	}()
	b.cloneForReaders()
	seq, err := fs.update(b.transact)
	for try := 0; fsapi.KindOf(err) == fsapi.Conflict && try < 3; try++ {
		if err = b.storeAll(ctx, BlobBatch.AddNew); err == nil {
			seq, err = fs.update(b.transact)
		}
	}
	if err != nil {
		return nil, err
	}
	b.publish(seq)
	return b.attrs, nil
}

// commitRetention puts under retention what the batch has made read-only.
func (b *batch) commitRetention(ctx context.Context) error {
	for i := range b.ops {
		if op := &b.ops[i]; op.Kind != vfs.OpSetattr || !makesReadOnly(&op.Set) {
			continue
		}
		n, err := b.fs.names.pinNode(ctx, b.attrs[i].Ino)
		if fsapi.KindOf(err) == fsapi.Stale {
			continue // a later operation removed it
		}
		if err != nil {
			return err
		}
		err = b.fs.applyDefaultRetention(ctx, b.c, n)
		n.unpin()
		if err != nil {
			return err
		}
	}
	return nil
}

// dryRun runs the transaction without data and drops it, so that no data is
// stored for a batch that fails.
func (b *batch) dryRun() error {
	b.putInos = make([]fsapi.Ino, len(b.ops))
	if b.alone != nil { // it has no data
		return nil
	}
	b.dry = true
	defer func() { b.dry = false }()
	_, err := b.fs.updateShared(func(tx *meta.Tx) error {
		return cmp.Or(b.transact(tx), errRollback)
	})
	if errors.Is(err, errRollback) {
		return nil
	}
	return err
}

// storeData makes the data of all operations durable, or ready to be.
func (b *batch) storeData(ctx context.Context) error {
	for i := range b.ops {
		if b.ops[i].Kind != vfs.OpPut {
			continue
		}
		ino, err := b.fs.o.Meta.NewIno(ctx, b.fs.vol)
		if err != nil {
			return err
		}
		b.putInos[i] = ino
	}
	return b.storeAll(ctx, BlobBatch.Add)
}

type adder func(bb BlobBatch, ctx context.Context, ino fsapi.Ino, off int64, data []byte, hold bool) (int, error)

func (b *batch) storeAll(ctx context.Context, add adder) error {
	fs := b.fs
	batches := map[string]BlobBatch{}
	defer func() {
		for _, bb := range batches {
			bb.Abort()
		}
	}()
	b.stored, b.putExtents = nil, make([][]fsapi.Extent, len(b.ops))
	for i := range b.ops {
		if b.putInos[i] == 0 || len(b.ops[i].Data) == 0 {
			continue
		}
		class, err := b.classOf(ctx, b.ops[i].Path)
		if err != nil {
			return err
		}
		bb := batches[class.key]
		if bb == nil {
			bb = fs.o.Blob.NewBatch(ctx, fs.vol, class.class)
			batches[class.key] = bb
		}
		if _, err := add(bb, ctx, b.putInos[i], 0, b.ops[i].Data, false); err != nil {
			return err
		}
	}
	byIno := map[fsapi.Ino][]fsapi.Extent{}
	for _, bb := range batches {
		st, err := bb.Finish(ctx, blob.Auto)
		if err != nil {
			return err
		}
		b.stored = append(b.stored, st)
		for _, e := range st.Extents {
			byIno[e.Ino] = append(byIno[e.Ino], e.Extent)
		}
	}
	for i, ino := range b.putInos {
		b.putExtents[i] = byIno[ino]
		slices.SortFunc(b.putExtents[i], func(x, y fsapi.Extent) int { return cmp.Compare(x.Off, y.Off) })
	}
	return nil
}

// classOf is the policy that holds at a path as far as it is there now.
func (b *batch) classOf(ctx context.Context, path string) (*effectivePolicy, error) {
	n, err := b.walk(ctx, path)
	if err != nil {
		return nil, err
	}
	defer n.unpin()
	return b.fs.inherited.policyOf(ctx, n)
}

// walk goes down a path as far as there is something, without permission
// checks: the transaction makes them. The result is held.
func (b *batch) walk(ctx context.Context, path string) (*node, error) {
	n, err := b.fs.names.pinNode(ctx, fsapi.RootIno)
	if err != nil {
		return nil, err
	}
	for _, name := range strings.Split(strings.Trim(path, "/"), "/") {
		if !n.isDir() || checkName(name) != nil {
			break
		}
		if err := b.paths.checkCancelled(); err != nil {
			n.unpin()
			return nil, err
		}
		next, err := b.fs.names.pinChild(ctx, n, name)
		if k := fsapi.KindOf(err); k == fsapi.NotExist || k == fsapi.Stale {
			break
		}
		if err != nil {
			n.unpin()
			return nil, err
		}
		n.unpin()
		n = next
	}
	return n, nil
}

// quiesceFiles stops reads and writes of the files whose content the batch sets, in
// order of their numbers, and stores what they have.
func (b *batch) quiesceFiles(ctx context.Context) error {
	for i := range b.ops {
		if !needsQuiesce(&b.ops[i]) {
			continue
		}
		n, err := b.walk(ctx, b.ops[i].Path)
		if err != nil {
			return err
		}
		b.addQuiesced(n)
	}
	for _, ino := range b.toQuiesce {
		n, err := b.fs.names.pinNode(ctx, ino)
		if fsapi.KindOf(err) == fsapi.Stale {
			continue
		}
		if err != nil {
			return err
		}
		b.addQuiesced(n)
	}
	ns := make([]*node, 0, len(b.quiesced))
	for _, n := range b.quiesced {
		ns = append(ns, n)
	}
	slices.SortFunc(ns, func(x, y *node) int { return cmp.Compare(x.ino, y.ino) })
	var first error
	for _, n := range ns {
		n.io.Lock()
		if first == nil {
			first = b.fs.handOverLocked(ctx, n, b.c.Call.Session)
		}
		n.flushMu.Lock()
		b.held = append(b.held, n)
		if first == nil {
			first = b.fs.writeback.flushNodeLocked(n)
		}
	}
	return first
}

// addQuiesced takes over a held node.
func (b *batch) addQuiesced(n *node) {
	if n.typ != fsapi.TypeRegular || b.quiesced[n.ino] != nil {
		n.unpin()
		return
	}
	b.quiesced[n.ino] = n
}

// needsQuiesce reports whether o sets what a file may have unsaved in memory, or fails
// unless the file is in a certain state, which nobody may change then before the end.
func needsQuiesce(o *vfs.Op) bool {
	return o.Kind == vfs.OpPut || o.IfChange != 0 || o.Kind == vfs.OpSetattr && (o.Set.Size != nil || setsTimes(&o.Set))
}

func (b *batch) resumeFiles() {
	for _, n := range b.held {
		n.flushMu.Unlock()
		n.io.Unlock()
	}
	for _, n := range b.quiesced {
		n.unpin()
	}
}

// transact is the transaction. REQUIRES gate, exclusively.
func (b *batch) transact(tx *meta.Tx) error {
	ends := b.fs.leases.endSeq.Load()
	err := b.applyOps(tx)
	if err := cmp.Or(b.checkLeases(ends), err); err != nil { // an error may rest on a leased inode, too
		return err
	}
	if !b.dry {
		b.holdLookups()
	}
	return b.checkClaims()
}

// holdLookups locks the directories in which an existing inode gets a name. Between commit and publish, a lookup
// would find the new name with the node as it was before the batch: an upload without its time or its S3 record.
func (b *batch) holdLookups() {
	for _, e := range b.events {
		if e.Kind != fsapi.ChangeRename && e.Kind != fsapi.ChangeCreate || b.created[e.Ino] || b.locked[e.Dir] != nil {
			continue
		}
		if d := b.fs.names.nodes.pinCached(e.Dir); d != nil {
			d.ns.Lock()
			b.locked[e.Dir] = d
		}
	}
}

// applyOps carries out the operations in a transaction.
func (b *batch) applyOps(tx *meta.Tx) error {
	tx.SetCaller(b.c)
	tx.SetUser(b.c.Uid)
	b.paths.reset()
	b.changed, b.unlinked, b.created = map[fsapi.Ino]*meta.Inode{}, map[fsapi.Ino]meta.Keep{}, map[fsapi.Ino]bool{}
	b.notQuiesced, b.events, b.attrs = nil, nil, make([]fsapi.Attr, len(b.ops))
	for _, st := range b.stored {
		if err := tx.Record(st); err != nil {
			return err
		}
	}
	ins := make([]*meta.Inode, len(b.ops))
	v := &versionTx{role: b.c.Door.Role}
	for i := range b.ops {
		v.cur = &txOp{b: b, tx: tx, op: &b.ops[i], i: i, v: v}
		in, err := v.cur.run()
		if err != nil && len(b.notQuiesced) > 0 {
			return errNotQuiesced
		}
		if errors.Is(err, errNotQuiesced) || fsapi.KindOf(err) == fsapi.Conflict && err != nil {
			return err
		}
		if err != nil {
			return fsapi.Wrap(fsapi.KindOf(err), err, b.ops[i].Path)
		}
		ins[i] = in
		if in != nil {
			b.attrs[i] = b.visibleAttr(in)
			if b.alone != nil && b.ops[i].Kind == vfs.OpMkdir { // it may revive a directory, or make others too
				tx.SetResultIno(in.Ino)
			}
		}
	}
	if len(b.notQuiesced) > 0 {
		return errNotQuiesced
	}
	return v.applyDefaultRetention()
}

// visibleAttr is an inode's attributes with what is newer in memory.
func (b *batch) visibleAttr(in *meta.Inode) fsapi.Attr {
	a := in.Attr
	if n := b.fs.names.nodes.pinCached(in.Ino); n != nil {
		n.mu.RLock()
		overlayAttrs(&a, &n.in.Attr, n.unflushedFields())
		n.mu.RUnlock()
		n.unpin()
	}
	return a
}

// noteCounter makes change the counter that the last operation on ino is answered with.
func (b *batch) noteCounter(ino fsapi.Ino, change uint64) {
	for i := len(b.attrs) - 1; i >= 0; i-- {
		if b.attrs[i].Ino == ino {
			b.attrs[i].Change = change
			return
		}
	}
}

// publish takes over what was committed.
func (b *batch) publish(seq kv.Seq) {
	fs := b.fs
	for ino, in := range b.changed {
		n := fs.names.nodes.pinCached(ino)
		if n == nil {
			continue
		}
		if n.isDir() && b.locked[ino] == nil { // a lookup that began before the commit must not cache its name after this
			n.ns.Lock()
			n.pin()
			b.locked[ino] = n
		}
		if keep, ok := b.unlinked[ino]; ok {
			fs.reclaimer.installUnlinked(n, in, keep, seq)
		}
		n.mu.Lock()
		if !n.gone {
			n.policy, n.quota, n.acl = nil, nil, nil
			n.installLocked(in, seq)
			b.noteCounter(ino, n.in.Change)
			n.extents.clear()
			fs.names.nameCount.Add(-int64(n.entryCount.Swap(0)))
			n.entries = nil
		}
		n.mu.Unlock()
		n.unpin()
	}
	fs.inherited.policies.gen.Add(1) // directories may have moved
	fs.admission.quotas.gen.Add(1)
	if len(b.unlinked) > 0 {
		fs.reclaimer.wakeReclaim()
	}
	for _, c := range b.events {
		fs.notify(c)
	}
}
