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

// errOther says that a batch came upon a file that it has not quieted: one that
// came to its path meanwhile, or by an operation of the batch.
var errOther = errors.New("another file has the name now")

// Batch implements vfs.FS. The data of all operations is stored first; then the
// whole volume stands still for one transaction. A file whose content a batch
// sets is quieted before: nothing of it is dirty or in flight until the end.
func (fs *FS) Batch(ctx context.Context, c *fsapi.Cred, ops []vfs.Op) ([]fsapi.Attr, error) {
	if vfs.RequestOf(ctx).Replay {
		return nil, vfs.ErrNotCarried
	}
	if fs.closed.Load() {
		return nil, fs.errClosed()
	}
	if err := checkBatch(ops); err != nil {
		return nil, err
	}
	return batch{fs: fs, c: c, ops: ops}.complete(ctx)
}

// complete runs a batch, again while it comes upon files that it has not quieted.
func (b batch) complete(ctx context.Context) (attrs []fsapi.Attr, err error) {
	err = b.fs.aroundHolders(ctx, b.c, func() (err error) {
		attrs, err = b.quietly(ctx)
		return err
	})
	return attrs, err
}

// quietly is complete where no directory lease or claim is in the way.
func (b batch) quietly(ctx context.Context) ([]fsapi.Attr, error) {
	for {
		try := b
		try.trail, try.quiet = trail{ctx: ctx}, map[fsapi.Ino]*node{}
		attrs, err := try.run(ctx)
		if err == nil {
			err = try.commitRetention(ctx)
		}
		if !errors.Is(err, errOther) {
			return attrs, err
		}
		b.more = append(b.more, try.others...)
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
	fs     *FS
	c      *fsapi.Cred
	ops    []vfs.Op
	trail  trail
	more   []fsapi.Ino         // to be quieted besides those at the operations' paths
	others []fsapi.Ino         // that errOther is about
	quiet  map[fsapi.Ino]*node // regular files that are locked and not dirty
	held   []*node             // of quiet, those whose io and fl are held
	locked map[fsapi.Ino]*node // whose ns is held: they lose a name or their content, or their names change

	overwritten map[fsapi.Ino]*node // of quiet, those that an OpPut found in the rehearsal

	// alone, where set, is done in place of the only operation: see runAlone.
	alone func(x *opRun) (*meta.Inode, error)

	dry    bool // data is not stored yet, and nothing is to last
	stored []*fsapi.Stored
	puts   []fsapi.Ino      // by operation: the number its data was stored under
	datas  [][]fsapi.Extent // by operation

	// What one run of the transaction did.
	changed map[fsapi.Ino]*meta.Inode
	made    map[fsapi.Ino]bool
	gone    map[fsapi.Ino]meta.Keep
	events  []fsapi.Change
	attrs   []fsapi.Attr
}

func (b *batch) run(ctx context.Context) ([]fsapi.Attr, error) {
	fs := b.fs
	defer b.unquiet()
	if err := b.quieten(ctx); err != nil {
		return nil, err
	}
	if err := b.rehearse(); err != nil {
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
			n.release()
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
		if op := &b.ops[i]; op.Kind != vfs.OpSetattr || !commitsFile(&op.Set) {
			continue
		}
		n, err := b.fs.names.node(ctx, b.attrs[i].Ino)
		if fsapi.KindOf(err) == fsapi.Stale {
			continue // a later operation removed it
		}
		if err != nil {
			return err
		}
		err = b.fs.commitRetention(ctx, b.c, n)
		n.release()
		if err != nil {
			return err
		}
	}
	return nil
}

// rehearse runs the transaction without data and drops it, so that no data is
// stored for a batch that fails.
func (b *batch) rehearse() error {
	b.puts = make([]fsapi.Ino, len(b.ops))
	if b.alone != nil { // it has no data
		return nil
	}
	b.dry = true
	defer func() { b.dry = false }()
	_, err := b.fs.updateShared(func(tx *meta.Tx) error {
		return cmp.Or(b.transact(tx), errEnough)
	})
	if errors.Is(err, errEnough) {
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
		b.puts[i] = ino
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
	b.stored, b.datas = nil, make([][]fsapi.Extent, len(b.ops))
	for i := range b.ops {
		if b.puts[i] == 0 || len(b.ops[i].Data) == 0 {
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
		if _, err := add(bb, ctx, b.puts[i], 0, b.ops[i].Data, false); err != nil {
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
	for i, ino := range b.puts {
		b.datas[i] = byIno[ino]
		slices.SortFunc(b.datas[i], func(x, y fsapi.Extent) int { return cmp.Compare(x.Off, y.Off) })
	}
	return nil
}

// classOf is the policy that holds at a path as far as it is there now.
func (b *batch) classOf(ctx context.Context, path string) (*effective, error) {
	n, err := b.walk(ctx, path)
	if err != nil {
		return nil, err
	}
	defer n.release()
	return b.fs.inherited.effective(ctx, n)
}

// walk goes down a path as far as there is something, without permission
// checks: the transaction makes them. The result is held.
func (b *batch) walk(ctx context.Context, path string) (*node, error) {
	n, err := b.fs.names.node(ctx, fsapi.RootIno)
	if err != nil {
		return nil, err
	}
	for _, name := range strings.Split(strings.Trim(path, "/"), "/") {
		if !n.isDir() || checkName(name) != nil {
			break
		}
		if err := b.trail.alive(); err != nil {
			n.release()
			return nil, err
		}
		next, err := b.fs.names.child(ctx, n, name)
		if k := fsapi.KindOf(err); k == fsapi.NotExist || k == fsapi.Stale {
			break
		}
		if err != nil {
			n.release()
			return nil, err
		}
		n.release()
		n = next
	}
	return n, nil
}

// quieten stops reads and writes of the files whose content the batch sets, in
// order of their numbers, and stores what they have.
func (b *batch) quieten(ctx context.Context) error {
	for i := range b.ops {
		if !needsQuiet(&b.ops[i]) {
			continue
		}
		n, err := b.walk(ctx, b.ops[i].Path)
		if err != nil {
			return err
		}
		b.addQuiet(n)
	}
	for _, ino := range b.more {
		n, err := b.fs.names.node(ctx, ino)
		if fsapi.KindOf(err) == fsapi.Stale {
			continue
		}
		if err != nil {
			return err
		}
		b.addQuiet(n)
	}
	ns := make([]*node, 0, len(b.quiet))
	for _, n := range b.quiet {
		ns = append(ns, n)
	}
	slices.SortFunc(ns, func(x, y *node) int { return cmp.Compare(x.ino, y.ino) })
	var first error
	for _, n := range ns {
		n.io.Lock()
		if first == nil {
			first = b.fs.handOverLocked(ctx, n, b.c.Call.Session)
		}
		n.fl.Lock()
		b.held = append(b.held, n)
		if first == nil {
			first = b.fs.writeback.flushNodeLocked(n)
		}
	}
	return first
}

// addQuiet takes over a held node.
func (b *batch) addQuiet(n *node) {
	if n.typ != fsapi.TypeRegular || b.quiet[n.ino] != nil {
		n.release()
		return
	}
	b.quiet[n.ino] = n
}

// needsQuiet reports whether o sets what a file may have unsaved in memory, or fails
// unless the file is in a certain state, which nobody may change then before the end.
func needsQuiet(o *vfs.Op) bool {
	return o.Kind == vfs.OpPut || o.IfChange != 0 || o.Kind == vfs.OpSetattr && (o.Set.Size != nil || timesSet(&o.Set))
}

func (b *batch) unquiet() {
	for _, n := range b.held {
		n.fl.Unlock()
		n.io.Unlock()
	}
	for _, n := range b.quiet {
		n.release()
	}
}

// transact is the transaction. REQUIRES gate, exclusively.
func (b *batch) transact(tx *meta.Tx) error {
	ends := b.fs.leases.ends.Load()
	err := b.operate(tx)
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
		if e.Kind != fsapi.ChangeRename && e.Kind != fsapi.ChangeCreate || b.made[e.Ino] || b.locked[e.Dir] != nil {
			continue
		}
		if d := b.fs.names.nodes.peek(e.Dir); d != nil {
			d.ns.Lock()
			b.locked[e.Dir] = d
		}
	}
}

// operate carries out the operations in a transaction.
func (b *batch) operate(tx *meta.Tx) error {
	tx.By(b.c)
	tx.SetUser(b.c.Uid)
	b.trail.reset()
	b.changed, b.gone, b.made = map[fsapi.Ino]*meta.Inode{}, map[fsapi.Ino]meta.Keep{}, map[fsapi.Ino]bool{}
	b.others, b.events, b.attrs = nil, nil, make([]fsapi.Attr, len(b.ops))
	for _, st := range b.stored {
		if err := tx.Record(st); err != nil {
			return err
		}
	}
	ins := make([]*meta.Inode, len(b.ops))
	v := &versionRun{role: vfs.RoleOf(b.trail.ctx, b.c)}
	for i := range b.ops {
		v.cur = &opRun{b: b, tx: tx, op: &b.ops[i], i: i, v: v}
		in, err := v.cur.run()
		if err != nil && len(b.others) > 0 {
			return errOther
		}
		if errors.Is(err, errOther) || fsapi.KindOf(err) == fsapi.Conflict && err != nil {
			return err
		}
		if err != nil {
			return fsapi.Wrap(fsapi.KindOf(err), err, b.ops[i].Path)
		}
		ins[i] = in
		if in != nil {
			b.attrs[i] = b.seen(in)
			if b.alone != nil && b.ops[i].Kind == vfs.OpMkdir { // it may revive a directory, or make others too
				tx.Made(in.Ino)
			}
		}
	}
	if len(b.others) > 0 {
		return errOther
	}
	return v.retain()
}

// seen is an inode's attributes with what is newer in memory.
func (b *batch) seen(in *meta.Inode) fsapi.Attr {
	a := in.Attr
	if n := b.fs.names.nodes.peek(in.Ino); n != nil {
		n.mu.RLock()
		overlay(&a, &n.in.Attr, n.newer())
		n.mu.RUnlock()
		n.release()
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
		n := fs.names.nodes.peek(ino)
		if n == nil {
			continue
		}
		if n.isDir() && b.locked[ino] == nil { // a lookup that began before the commit must not cache its name after this
			n.ns.Lock()
			n.hold()
			b.locked[ino] = n
		}
		if keep, ok := b.gone[ino]; ok {
			fs.reclaimer.unnamed(n, in, keep, seq)
		}
		n.mu.Lock()
		if !n.gone {
			n.pol, n.quota, n.acl = nil, nil, nil
			n.installLocked(in, seq)
			b.noteCounter(ino, n.in.Change)
			n.extents.clear()
			fs.names.nameCount.Add(-int64(n.nameCount.Swap(0)))
			n.names = nil
		}
		n.mu.Unlock()
		n.release()
	}
	fs.inherited.policies.gen.Add(1) // directories may have moved
	fs.limits.quotas.gen.Add(1)
	if len(b.gone) > 0 {
		fs.reclaimer.wakeReclaim()
	}
	for _, c := range b.events {
		fs.notify(c)
	}
}
