package raft

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"strconv"
	"sync"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// snapshotFetcher downloads the checkpoint that a MsgSnap offers. Raft receives the message only after every file is
// durable. Complete files survive a restart, so the download resumes.
type snapshotFetcher struct {
	node *Node
	wake chan struct{}

	mu      sync.Mutex
	pending *pb.Message // the latest unprocessed MsgSnap, or nil; guarded by mu
}

// incomingName is the download directory. It has one subdirectory per checkpoint.
const incomingName = "incoming"

func newSnapshotFetcher(n *Node) *snapshotFetcher {
	return &snapshotFetcher{node: n, wake: make(chan struct{}, 1)}
}

// queueOffer queues a MsgSnap, replacing any that is still pending.
func (sf *snapshotFetcher) queueOffer(m *pb.Message) {
	sf.mu.Lock()
	sf.pending = m
	sf.mu.Unlock()
	chans.Wake(sf.wake)
}

func (sf *snapshotFetcher) takeOffer() *pb.Message {
	sf.mu.Lock()
	defer sf.mu.Unlock()
	m := sf.pending
	sf.pending = nil
	return m
}

// run processes offers until ctx ends. A newer offer does not abort a download: each new leader offers its own
// checkpoint, so with frequent elections a large one would never finish.
func (sf *snapshotFetcher) run(ctx context.Context) {
	for ctx.Err() == nil {
		m := sf.takeOffer()
		if m == nil {
			select {
			case <-ctx.Done():
			case <-sf.wake:
			}
			continue
		}
		err := sf.fetchCheckpoint(ctx, m)
		if err == nil {
			err = sf.deliverToRaft(ctx, m)
		}
		if err == nil {
			err = sf.removeUnused(ctx)
		}
		if err != nil && ctx.Err() == nil {
			sf.node.opts.Log.Warn("metadata: cannot copy a checkpoint; waiting for the next one", "from", m.GetFrom(), "err", err)
			_ = clock.Sleep(ctx, sf.node.opts.Clock, sf.node.opts.electionTimeout())
		}
	}
}

func (sf *snapshotFetcher) dir(id uint64) string {
	return path.Join(sf.node.opts.Dir, incomingName, strconv.FormatUint(id, 16))
}

// fetchCheckpoint downloads and syncs the missing files of the checkpoint that m offers.
func (sf *snapshotFetcher) fetchCheckpoint(ctx context.Context, m *pb.Message) error {
	o, err := decodeOffer(m.GetSnapshot().GetData())
	if err != nil {
		return err
	}
	fsys, dir := sf.node.opts.FS, sf.dir(o.id)
	if _, err := fsys.Stat(tablesDir(sf.node.opts.Dir, o.id)); err == nil {
		return nil // already promoted, but the log write that followed failed
	}
	if err := sf.removeAllExcept(o.id); err != nil {
		return err
	}
	if err := osfs.MkdirSynced(fsys, dir, 0o700); err != nil {
		return diskError(err, "make "+dir)
	}
	for _, f := range o.files {
		name := path.Join(dir, f.name)
		if st, err := fsys.Stat(name); err == nil && st.Size() == f.size {
			continue
		}
		if err := sf.fetchFile(ctx, &o, f, name); err != nil {
			return err
		}
	}
	return diskError(fsys.SyncDir(dir), "write "+dir)
}

// removeAllExcept removes the downloads of all checkpoints other than id.
func (sf *snapshotFetcher) removeAllExcept(id uint64) error {
	incoming := path.Join(sf.node.opts.Dir, incomingName)
	names, err := sf.node.opts.FS.ReadDir(incoming)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return diskError(err, "list "+incoming)
	}
	for _, name := range names {
		if name != path.Base(sf.dir(id)) {
			if err := sf.node.opts.FS.RemoveAll(path.Join(incoming, name)); err != nil {
				return diskError(err, "remove "+name)
			}
		}
	}
	return nil
}

// maxFetchAttempts limits consecutive attempts that receive no bytes of a file.
const maxFetchAttempts = 10

// fetchFile downloads f to a temporary file, syncs it and renames it to name.
func (sf *snapshotFetcher) fetchFile(ctx context.Context, o *snapshotOffer, f offeredFile, name string) (err error) {
	part := name + ".part"
	w, err := sf.node.opts.FS.OpenFile(part, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return diskError(err, "make "+part)
	}
	defer func() {
		err = errors.Join(err, diskError(w.Close(), "write "+part))
		if err == nil {
			err = diskError(sf.node.opts.FS.Rename(part, name), "rename "+part)
		}
	}()
	offset := int64(0)
	for failed := 0; offset < f.size; {
		n, err := sf.fetchFrom(ctx, w, o, f, offset)
		offset += n
		if failed++; n > 0 {
			failed = 0
		}
		if err == nil || offset == f.size {
			continue
		}
		if k := fsapi.KindOf(err); k == fsapi.NotExist || failed == maxFetchAttempts || ctx.Err() != nil {
			return err
		}
		_ = clock.Sleep(ctx, sf.node.opts.Clock, sf.node.opts.electionTimeout())
	}
	return diskError(w.Sync(), "write "+part)
}

// fetchFrom copies f to w, starting at offset, and returns the number of bytes copied.
func (sf *snapshotFetcher) fetchFrom(ctx context.Context, w io.Writer, o *snapshotOffer, f offeredFile, offset int64) (int64, error) {
	r, err := sf.node.opts.Transport.Fetch(ctx, o.node, CheckpointFile{Checkpoint: o.id, Name: f.name}, offset)
	if err != nil {
		return 0, err
	}
	defer r.Close()
	n, err := io.Copy(w, io.LimitReader(r, f.size-offset))
	if err == nil && offset+n < f.size {
		err = io.ErrUnexpectedEOF
	}
	return n, fsapi.Wrap(errKind(err), err, "kv: copy "+f.name)
}

// deliverToRaft waits until a leader is known and steps m as if that leader had sent it. This is safe because the
// snapshot is committed, and so is a prefix of any later leader's log.
func (sf *snapshotFetcher) deliverToRaft(ctx context.Context, m *pb.Message) error {
	for {
		delivered, err := queryLoop(ctx, sf.node, func() (bool, error) {
			s := sf.node.loop.raw.BasicStatus()
			if s.Lead == 0 || s.Lead == uint64(sf.node.opts.ID) {
				return s.Lead != 0, nil
			}
			m := proto.CloneOf(m)
			m.From, m.Term = new(s.Lead), new(s.GetTerm())
			return true, sf.node.loop.raw.Step(m)
		})
		if delivered || err != nil {
			return err
		}
		if clock.Sleep(ctx, sf.node.opts.Clock, sf.node.opts.Heartbeat) != nil {
			return nil
		}
	}
}

// removeUnused removes a download that Raft ignored because the log had caught up.
func (sf *snapshotFetcher) removeUnused(ctx context.Context) error {
	// An empty call is a barrier: if the loop accepts the snapshot, it does so before it takes more work.
	if err := sf.node.runOnLoop(ctx, func() error { return nil }); err != nil {
		return err
	}
	return sf.removeAllExcept(0)
}

// promoteDownload durably renames a complete download to the tables directory numbered id. It runs on the loop.
func (sf *snapshotFetcher) promoteDownload(id uint64) error {
	fsys, tables := sf.node.opts.FS, tablesDir(sf.node.opts.Dir, id)
	if _, err := fsys.Stat(tables); err == nil {
		return nil
	}
	if err := fsys.Rename(sf.dir(id), tables); err != nil {
		return diskError(err, "rename "+sf.dir(id))
	}
	return diskError(errors.Join(fsys.SyncDir(sf.node.opts.Dir), fsys.SyncDir(path.Join(sf.node.opts.Dir, incomingName))), "rename "+sf.dir(id))
}
