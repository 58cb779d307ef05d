package local

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// This file has the rules of blind batches (vfs.OpAssume), and commits many of them in one transaction. A transaction
// cannot take back a part of its changes, so when one batch fails, it runs again without that one.

// maxRefusals is how many batches of a transaction may fail before all are refused, which bounds the repeated work.
const maxRefusals = 8

var _ vfs.GroupCommitter = (*FS)(nil)

// BatchAll implements vfs.GroupCommitter. Batches of one key get separate transactions, and so their own times and events.
func (fs *FS) BatchAll(ctx context.Context, calls []*vfs.BatchCall) {
	var todo []*vfs.BatchCall
	for _, c := range calls {
		if c.Err = checkBatch(fs, c); c.Err == nil && !vfs.IsBlind(c.Ops) {
			c.Err = fsapi.Errorf(fsapi.Invalid, "only blind batches share a transaction")
		}
		if c.Err == nil {
			todo = append(todo, c)
		}
	}
	slices.SortStableFunc(todo, func(a, b *vfs.BatchCall) int { return cmp.Compare(keyPath(a), keyPath(b)) }) // see pathCache
	for len(todo) > 0 {
		group, later := todo[:1:1], todo[:0:0]
		for _, c := range todo[1:] {
			if last := group[len(group)-1]; keyPath(c) != keyPath(last) && c.Cred.Door == last.Cred.Door && c.Cred.Client == last.Cred.Client {
				group = append(group, c)
			} else {
				later = append(later, c)
			}
		}
		runBatches(ctx, fs, group)
		todo = later
	}
}

// keyPath returns the path of the key that a blind batch changes.
func keyPath(c *vfs.BatchCall) string {
	op := &c.Ops[len(c.Ops)-1]
	return cmp.Or(op.Path, op.To)
}

// run runs the transaction, without the parts that fail. Several parts wait for no recall, which concerns only one of them.
func (b *batch) run() error {
	if len(b.parts) == 1 {
		return b.m.run(b.apply)
	}
	for refusals := 0; ; refusals++ {
		b.failure = nil
		err := b.m.runWithoutRecalls(b.apply)
		if conflict, ok := errors.AsType[*claimConflict](err); ok {
			conflict.notifyOwners() // their recall timeouts are already running
		}
		if b.failure == nil || !errors.Is(err, b.failure) || len(b.parts) == 1 || refusals == maxRefusals {
			return err
		}
		b.parts[b.failed].Err = err
		b.parts = slices.Delete(b.parts, b.failed, b.failed+1)
	}
}

// refuseRemoteAck refuses a blind batch if its bucket or its content has ack=remote. The sync of such a bucket can last
// as long as an outage, and would hold back the other batches of the call. The sync of any other does not cover such content.
func (b *batch) refuseRemoteAck(p batchPart) error {
	_, dir, err := b.m.guessPath(p.Ops[0].Path)
	if dir == nil {
		return err // OpAssume fails
	}
	pol, err := b.m.fs.inherited.policyOf(b.m.ctx, dir)
	if err != nil {
		return err
	}
	if pol.Ack == policy.AckRemote || slices.ContainsFunc(p.puts, func(put putData) bool { return put.policy != nil && put.policy.Ack == policy.AckRemote }) {
		return fsapi.Errorf(fsapi.Precondition, "ack=remote takes no blind batches")
	}
	return nil
}

// refusal is the error of a blind batch that had no effect, whatever the kind of its cause.
func refusal(cause error) error {
	return fsapi.Errorf(fsapi.Precondition, "the blind batch was not run: %s", cause.Error())
}

// storeStaged has the node that staged the content of puts write it to the drives. If it cannot, storeStaged fetches
// the content and returns nil.
func (b *batch) storeStaged(puts []*putData, fetch bool) (*fsapi.StoredData, error) {
	fs := b.m.fs
	ctx, cancel := context.WithTimeout(b.m.ctx, offloadTimeout)
	defer cancel()
	if !fetch && fs.o.StoreStaged != nil {
		pieces := make([]vfs.StagedRange, len(puts))
		for i, put := range puts {
			pieces[i] = *put.staged
			pieces[i].Ino, pieces[i].Off = put.ino, 0
		}
		st, err := fs.o.StoreStaged(ctx, fs.vol, puts[0].policy.class, pieces)
		if err == nil {
			return st, nil
		}
		fs.o.Log.Debug("fetching staged data from another node, because it is not stored from there", "files", len(puts), "err", err)
	}
	for _, put := range puts {
		data := make([]byte, put.size)
		if err := put.staged.Bytes.ReadAt(ctx, data, put.staged.DataOff); err != nil {
			return nil, refusal(err)
		}
		put.data, put.staged = data, nil
	}
	return nil, nil
}

// assume executes vfs.OpAssume. Blind batches do not change what it checks, so it checks a bucket once in a transaction.
func (x *txOp) assume() error {
	op := x.op
	if x.versions.role != fsapi.RoleVersionOwner || !x.blind {
		return fsapi.Errorf(fsapi.Invalid, "only the S3 door sends blind batches")
	}
	if x.assumed != nil && x.assumed.Path == op.Path && bytes.Equal(x.assumed.Data, op.Data) {
		return nil
	}
	dir, name, err := x.resolvePath(op.Path)
	if err == nil && name != "" {
		dir, err = x.lookupComponent(0, dir, name)
	}
	if err != nil {
		return err
	}
	var values [2][]byte
	for i, name := range [...]string{vfs.BucketXattr, vfs.BucketPolicyXattr} {
		if dir == nil {
			break
		}
		v, err := x.tx.Xattr(dir.Ino, name)
		if values[i] = bytes.Clone(v); err != nil && !errors.Is(err, fsapi.NoAttr) {
			return err
		}
	}
	if dir == nil || !bytes.Equal(op.Data, vfs.BucketDigest(&dir.Attr, values[0], values[1])) {
		return fsapi.Errorf(fsapi.Precondition, "the bucket has changed")
	}
	x.assumed = op
	return nil
}

// removeBlind is the OpRemove of a blind batch. in may be nil.
func (x *txOp) removeBlind(dir *meta.Inode, name string, in *meta.Inode) (*meta.Inode, error) {
	if in == nil {
		return dir, nil
	}
	if in.Type != fsapi.TypeRegular {
		return nil, fsapi.Errorf(fsapi.Precondition, "%q is not a regular file", name)
	}
	if err := x.remove(dir, name, in, false); err != nil {
		return nil, err
	}
	for _, after := range [...]string{name, ""} { // clients delete in order, and a scan from the start passes all that they have
		if next, err := x.tx.ReadDir(dir.Ino, after, 1); err != nil || len(next) > 0 {
			return dir, err
		}
	}
	return nil, nil // no result: see vfs.OpAssume
}

// checkBlind checks that the version operation of a blind batch is the one that a lookup would have led to.
func (v *versionTx) checkBlind(k objectKey, f keyFile, current *objectmeta.Version) (err error) {
	newest, id := current, v.txOp.op.Target
	if newest == nil {
		if newest, err = v.history(k).Newest(true); err != nil {
			return err
		}
	}
	if f.in != nil && f.in.Type != fsapi.TypeRegular || newest != nil && id != objectmeta.NullVersion && !objectmeta.SortsBefore(id, newest.Name) {
		return fsapi.Errorf(fsapi.Precondition, "the key is not as the request expects")
	}
	return nil
}
