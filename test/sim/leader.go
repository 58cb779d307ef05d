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

// leader is what a machine runs in a term in which it leads: every layer from the metadata up to the
// sessions of clients, in the order in which a daemon opens them.
type leader struct {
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

func (c *cluster) open(m *machine, e *raft.Leader) (l *leader, err error) {
	ctx, stop := context.WithCancel(context.Background())
	l = &leader{m: m, engine: e, stop: stop}
	log := slog.New(slog.DiscardHandler)
	if l.meta, err = meta.Open(ctx, e, meta.Options{Clock: m}); err != nil {
		return nil, err
	}
	vol, err := l.meta.VolumeByName(ctx, volumeName)
	if fsapi.KindOf(err) == fsapi.NotExist {
		p := policy.Default()
		p.Copies, p.Trash = []policy.Copy{c.o.copies}, policy.TrashOff
		vol, err = l.meta.CreateVolume(ctx, meta.Volume{Name: volumeName, Policy: p})
	}
	if err != nil {
		return nil, err
	}
	l.set = blob.NewDriveSet()
	l.set.SetRandom(m.luck.luck)
	for i, d := range c.disks.list {
		site, _, _, _ := c.o.fleet.at(i)
		if err := l.set.Add(&fenced{Drive: d, disk: d, site: site, m: m, term: e.Term()}); err != nil {
			return nil, err
		}
	}
	apart := (len(c.machines)-1)/2 + 1
	b := blob.Options{
		Index: l.meta, Keys: blobtest.Keys{}, Drives: l.set, Clock: m, Log: log, CacheBytes: 8 << 20, Workers: 1,
		MinNodes:   func(string) int { return apart },
		AdmitWrite: func(ctx context.Context) error { return l.upkeep.AdmitWrite(ctx) },
	}
	u := upkeep.Options{Meta: l.meta, Drives: l.set, Clock: m, Log: log, Rand: m.luck.below}
	if c.o.small {
		b.JournalMaxBytes, b.SegmentBytes = 8<<10, 64<<10
		u.JournalMaxBytes, u.JournalAge, u.GCEvery, u.DeleteDelay, u.RepairAfter = 32<<10, 5*time.Second, 5*time.Second, time.Minute, 10*time.Second
		u.ScrubEvery, u.DeepScrubEvery, u.SpreadEvery = 20*time.Second, time.Minute, 30*time.Second
	}
	if l.blob, err = blob.New(b); err != nil {
		return nil, err
	}
	u.Store = l.blob
	if l.upkeep, err = upkeep.New(u); err != nil {
		return nil, err
	}
	there, err := l.meta.Sessions(ctx)
	if err != nil {
		return nil, err
	}
	if l.local, err = local.New(local.Options{
		Meta: l.meta, Blob: local.AdaptBlobStore(l.blob), Volume: vol.ID, Outages: &local.Outages{}, StartInGrace: len(there) > 0, Clock: m, Log: log,
		OnLockConflict: func(o vfs.LockOwner, ino fsapi.Ino) { l.srv.NoteLockContention(o, ino) },
	}); err != nil {
		return nil, err
	}
	if l.srv, err = session.New(ctx, session.Options{
		Volume: func(string) (session.Volume, error) {
			return session.Volume{ID: vol.ID, Name: volumeName, FS: l.local, Local: l.local}, nil
		},
		Records: l.meta, Key: []byte("key"), OnGraceEnd: l.local.EndGrace, ConfirmLeadership: e.BeginRequest, ConfirmRead: e.BeginRead, ReclaimTimeout: 2 * session.ReclaimTimeout, Clock: m, Log: log,
	}); err != nil {
		return nil, err
	}
	l.srv.Begin()
	l.work.Go(func() { l.upkeep.Run(ctx) })
	l.work.Go(func() { l.monitor(ctx) })
	return l, nil
}

// monitor tells upkeep when a drive goes offline or returns, and syncs the metadata log every second.
func (l *leader) monitor(ctx context.Context) {
	known := map[fsapi.DriveID]drive.State{}
	for {
		select {
		case <-ctx.Done():
			return
		case <-l.m.After(time.Second):
		}
		for _, d := range l.set.All() {
			id, now := d.Info().ID, drive.Online
			if d.(*fenced).away() != nil {
				now = drive.Offline
			}
			if known[id] != now {
				known[id] = now
				_ = l.set.SetState(id, now) // it is there
				l.upkeep.DriveChanged(id, now)
			}
		}
		if l.engine.DurableSeq() < l.engine.LastSeq() {
			_ = l.engine.Sync(ctx) // or the term is over
		}
	}
}

// close shuts the leader down as a daemon does, after its connections. Clients still hold any unstored data.
func (l *leader) close() {
	l.calls.Wait() // a session ends with a lock, under which no time passes for calls that wait for drives
	l.srv.Close()
	_ = l.local.Close(context.Background())
	l.stop()
	l.work.Wait()
	_ = l.blob.Close()
}

// fenced is a drive as the leader of one term sees it. It refuses changes once it has seen a newer term (D7).
type fenced struct {
	drive.Drive
	disk *disk
	site int
	m    *machine
	term uint64
}

// away returns an error if the leader cannot reach the drive.
func (f *fenced) away() error {
	if f.m.dead.Load() || f.m.c.parted(f.m.site, f.site) {
		return fsapi.Errorf(fsapi.NoDevice, "drive %s cannot be reached", f.Info().Name)
	}
	return f.disk.away()
}

// check returns an error if the drive is unreachable or has seen a newer term. Otherwise it records this term.
func (f *fenced) check() error {
	if err := f.away(); err != nil {
		return err
	}
	for {
		newest := f.disk.term.Load()
		if newest > f.term {
			return fsapi.Errorf(fsapi.Fenced, "drive %s belongs to the leader of term %d", f.Info().Name, newest)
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
func (l *leader) serve(c *cable) {
	defer l.calls.Done()
	_ = l.srv.Serve(c, session.Client{})
}
