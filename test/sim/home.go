package sim

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv/raft"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// home is what a machine runs in a term in which it leads: every layer from the metadata up to the
// sessions of clients, in the order in which a daemon opens them.
type home struct {
	m      *machine
	engine *raft.Leader
	meta   *meta.Store
	set    *blob.DriveSet
	blob   *blob.Store
	upkeep *upkeep.Upkeep
	local  *local.FS
	srv    *session.Server
	stop   context.CancelFunc
	work   sync.WaitGroup
	calls  sync.WaitGroup // connections of clients
}

// volumeName is that of the only volume.
const volumeName = "v"

func (c *cluster) open(m *machine, e *raft.Leader) (h *home, err error) {
	ctx, stop := context.WithCancel(context.Background())
	h = &home{m: m, engine: e, stop: stop}
	log := slog.New(slog.DiscardHandler)
	if h.meta, err = meta.Open(ctx, e, meta.Options{Clock: m}); err != nil {
		return nil, err
	}
	vol, err := h.meta.VolumeByName(ctx, volumeName)
	if fsapi.KindOf(err) == fsapi.NotExist {
		p := policy.Default()
		p.Copies, p.Trash = []policy.Copy{c.o.copies}, policy.TrashOff
		vol, err = h.meta.CreateVolume(ctx, meta.Volume{Name: volumeName, Policy: p})
	}
	if err != nil {
		return nil, err
	}
	h.set = blob.NewDriveSet()
	h.set.SetRandom(m.luck.luck)
	for i, d := range c.disks.list {
		site, _, _, _ := c.o.fleet.at(i)
		if err := h.set.Add(&fenced{Drive: d, disk: d, site: site, m: m, term: e.Term()}); err != nil {
			return nil, err
		}
	}
	apart := (len(c.machines)-1)/2 + 1
	b := blob.Options{
		Index: h.meta, Keys: blobtest.Keys{}, Drives: h.set, Clock: m, Log: log, CacheBytes: 8 << 20, Workers: 1,
		MinNodes:   func(string) int { return apart },
		AdmitWrite: func(ctx context.Context) error { return h.upkeep.AdmitWrite(ctx) },
	}
	u := upkeep.Options{Meta: h.meta, Drives: h.set, Clock: m, Log: log, Rand: m.luck.below}
	if c.o.small {
		b.JournalMaxBytes, b.SegmentBytes = 8<<10, 64<<10
		u.JournalMaxBytes, u.JournalAge, u.GCEvery, u.DeleteDelay, u.RepairAfter = 32<<10, 5*time.Second, 5*time.Second, time.Minute, 10*time.Second
		u.ScrubEvery, u.DeepScrubEvery, u.SpreadEvery = 20*time.Second, time.Minute, 30*time.Second
	}
	if h.blob, err = blob.New(b); err != nil {
		return nil, err
	}
	u.Store = h.blob
	if h.upkeep, err = upkeep.New(u); err != nil {
		return nil, err
	}
	there, err := h.meta.Sessions(ctx)
	if err != nil {
		return nil, err
	}
	if h.local, err = local.New(local.Options{
		Meta: h.meta, Blob: local.AdaptBlobStore(h.blob), Volume: vol.ID, Outages: &local.Outages{}, StartInGrace: len(there) > 0, Clock: m, Log: log,
		OnLockConflict: func(o vfs.LockOwner, ino fsapi.Ino) { h.srv.NoteLockContention(o, ino) },
	}); err != nil {
		return nil, err
	}
	if h.srv, err = session.New(ctx, session.Options{
		Volume: func(string) (session.Volume, error) {
			return session.Volume{ID: vol.ID, Name: volumeName, FS: h.local, Local: h.local}, nil
		},
		Records: h.meta, Key: []byte("key"), OnGraceEnd: h.local.EndGrace, ConfirmLeadership: e.BeginRequest, ReclaimTimeout: 2 * session.ReclaimTimeout, Clock: m, Log: log,
	}); err != nil {
		return nil, err
	}
	h.srv.Begin()
	h.work.Go(func() { h.upkeep.Run(ctx) })
	h.work.Go(func() { h.mind(ctx) })
	return h, nil
}

// mind tells upkeep of drives that answer no more, or again, and makes names durable that nobody syncs.
func (h *home) mind(ctx context.Context) {
	known := map[fsapi.DriveID]drive.State{}
	for {
		select {
		case <-ctx.Done():
			return
		case <-h.m.After(time.Second):
		}
		for _, d := range h.set.All() {
			id, now := d.Info().ID, drive.Online
			if d.(*fenced).away() != nil {
				now = drive.Offline
			}
			if known[id] != now {
				known[id] = now
				_ = h.set.SetState(id, now) // it is there
				h.upkeep.DriveChanged(id, now)
			}
		}
		if h.engine.DurableSeq() < h.engine.LastSeq() {
			_ = h.engine.Sync(ctx) // or the term is over
		}
	}
}

// close ends the home as a daemon does, after its connections. What is not stored then, clients have.
func (h *home) close() {
	h.calls.Wait() // a session ends with a lock, under which no time passes for calls that wait for drives
	h.srv.Close()
	_ = h.local.Close(context.Background())
	h.stop()
	h.work.Wait()
	_ = h.blob.Close()
}

// fenced is a drive as the home of a term has it: the drive's node refuses who is of an older one (D7).
type fenced struct {
	drive.Drive
	disk *disk
	site int
	m    *machine
	term uint64
}

// away is why the home cannot ask the drive anything.
func (f *fenced) away() error {
	if f.m.dead.Load() || f.m.c.parted(f.m.site, f.site) {
		return fsapi.Errorf(fsapi.NoDevice, "drive %s cannot be reached", f.Info().Name)
	}
	return f.disk.away()
}

// check is away, and why the home may change nothing there.
func (f *fenced) check() error {
	if err := f.away(); err != nil {
		return err
	}
	for {
		newest := f.disk.term.Load()
		if newest > f.term {
			return fsapi.Errorf(fsapi.Fenced, "drive %s belongs to the home of term %d", f.Info().Name, newest)
		}
		if f.disk.term.CompareAndSwap(newest, f.term) {
			return nil
		}
	}
}

// ReadAt implements drive.Drive.
func (f *fenced) ReadAt(ctx context.Context, name string, off int64, p []byte) (int, error) {
	if err := f.away(); err != nil {
		return 0, err
	}
	return f.Drive.ReadAt(ctx, name, off, p)
}

// Stat implements drive.Drive.
func (f *fenced) Stat(ctx context.Context, name string) (drive.Blob, error) {
	if err := f.away(); err != nil {
		return drive.Blob{}, err
	}
	return f.Drive.Stat(ctx, name)
}

// Capacity implements drive.Drive.
func (f *fenced) Capacity(ctx context.Context) (drive.Capacity, error) {
	if err := f.away(); err != nil {
		return drive.Capacity{}, err
	}
	return f.Drive.Capacity(ctx)
}

// Create implements drive.Drive.
func (f *fenced) Create(ctx context.Context, name string, size int64) (drive.Writer, error) {
	if err := f.check(); err != nil {
		return nil, err
	}
	w, err := f.Drive.Create(ctx, name, size)
	return &fencedWriter{w, f}, err
}

// Delete implements drive.Drive.
func (f *fenced) Delete(ctx context.Context, name string) error {
	if err := f.check(); err != nil {
		return err
	}
	return f.Drive.Delete(ctx, name)
}

type fencedWriter struct {
	drive.Writer
	f *fenced
}

// Commit implements drive.Writer.
func (w *fencedWriter) Commit(ctx context.Context) error {
	if err := w.f.check(); err != nil {
		w.Abort()
		return err
	}
	return w.Writer.Commit(ctx)
}

// serve serves a client.
func (h *home) serve(c *cable) {
	defer h.calls.Done()
	_ = h.srv.Serve(c, session.Client{})
}
