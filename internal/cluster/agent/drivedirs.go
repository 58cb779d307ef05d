package agent

import (
	"context"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/drive/device"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/backend/drive/remote"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/keymutex"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
)

// driveDirs probes the node's configured directories and offers the drives in them to the leader. It initializes
// a directory only the first time that it sees the drive's name, so that an unmounted disk is never mistaken for
// a new one. Safe for concurrent use.
type driveDirs struct {
	n           *datadir.Node
	driveServer *remote.Server
	list        []config.Drive
	found       func(path string) // called after each probe that finds a drive; may be nil
	identifying keymutex.Mutex    // by path

	mu     sync.Mutex
	offers []remote.Offer           // one for each of list; guarded by mu
	known  map[string]fsapi.DriveID // the first drive ID seen under each name; guarded by mu
}

func (l *Agent) termsDir() string { return filepath.Join(l.Dir.Cluster(), "terms") }

// driveDirsFor is newDriveDirs for a node in its role. A gateway or a witness serves no directory, and refuses
// to start with one.
func driveDirsFor(n *datadir.Node, m *member.Membership, driveServer *remote.Server, votes bool) (*driveDirs, error) {
	switch {
	case m.Role().HasDrives():
		return newDriveDirs(n, driveServer, votes)
	case len(n.Config.Drives) > 0:
		return nil, member.ErrNoDrives(m.Name(), m.Role())
	}
	return &driveDirs{n: n, driveServer: driveServer}, nil
}

// newDriveDirs prepares the configured drives. Bucket drives are an error unless votes is set: a voter skips them
// here, and opens them itself when it leads.
func newDriveDirs(n *datadir.Node, driveServer *remote.Server, votes bool) (*driveDirs, error) {
	p := &driveDirs{n: n, driveServer: driveServer, list: slices.Clone(n.Config.Drives), known: map[string]fsapi.DriveID{}}
	if votes {
		p.list = slices.DeleteFunc(p.list, func(d config.Drive) bool { return drives.IsURL(d.Path) })
		var own map[string]string
		if err := readJSON(n.FS, n.Dir.DrivePaths(), &own); err != nil {
			return nil, err
		}
		for _, name := range slices.Sorted(maps.Keys(own)) {
			if slices.ContainsFunc(p.list, func(d config.Drive) bool { return filepath.Clean(d.Path) == own[name] }) {
				continue
			}
			p.list = slices.DeleteFunc(p.list, func(d config.Drive) bool { return d.Name == name }) // a command has moved it since
			p.list = append(p.list, config.NewDrive(name, own[name]))
		}
	}
	if len(p.list) == 0 {
		p.list = []config.Drive{{Name: drives.MainDrive, Path: n.Dir.MainDrive(), Tier: "hot"}}
	}
	if i := slices.IndexFunc(p.list, func(d config.Drive) bool { return drives.IsURL(d.Path) }); i >= 0 {
		return nil, fsapi.Errorf(fsapi.Invalid,
			"[[drive]] %s is a bucket, and a node serves directories only: add it on the leader, with 'strake drive add'", p.list[i].Name)
	}
	p.offers = make([]remote.Offer, len(p.list))
	for i := range p.list {
		p.offers[i] = offerOf(&p.list[i])
		p.offers[i].Error = p.list[i].Path + " has not answered yet"
	}
	return p, readJSON(n.FS, p.n.Dir.DriveIDs(), &p.known)
}

// readJSON decodes a file into v. A missing file is no error, and leaves v unchanged.
func readJSON(fsys osfs.FS, path string, v any) error {
	if err := member.ReadJSON(fsys, path, v); fsapi.KindOf(err) != fsapi.NotExist {
		return err
	}
	return nil
}

func offerOf(d *config.Drive) remote.Offer {
	return remote.Offer{
		Name: d.Name, Path: filepath.Clean(d.Path), Tier: d.Tier, FailureDomain: d.Domain,
		ReserveBytes: int64(d.Reserve), QuotaBytes: int64(d.Quota), BytesPerSecond: int64(d.Rate),
		MaxInFlight: d.Calls, Timeout: d.Deadline, Spindown: d.Spindown, ReadCacheBytes: int64(d.Cache), RateSchedule: d.RateSchedule,
	}
}

// probeAll probes all directories in parallel, for at most drives.ProbeTimeout.
func (p *driveDirs) probeAll() { p.each(p.n.Clock.After(drives.ProbeTimeout), p.probe) }

// each calls fn for all directories in parallel. Calls that are still running at the timeout are abandoned.
func (p *driveDirs) each(timeout <-chan time.Time, fn func(i int)) {
	var all sync.WaitGroup
	done := make(chan struct{})
	for i := range p.list {
		all.Go(func() { fn(i) })
	}
	go func() { all.Wait(); close(done) }()
	select {
	case <-done:
	case <-timeout:
	}
}

// run probes the directories periodically until ctx ends. A hung probe delays neither the other directories nor
// the return of run.
func (p *driveDirs) run(ctx context.Context) {
	busy := make([]sync.Mutex, len(p.list))
	for clock.Sleep(ctx, clock.Aligned(p.n.Clock), drives.HealthInterval) == nil {
		for i := range p.list {
			if busy[i].TryLock() {
				go func() {
					defer busy[i].Unlock()
					p.probe(i)
				}()
			}
		}
	}
}

// probe identifies the drive in directory i, initializing a new one if needed, and updates its offer.
func (p *driveDirs) probe(i int) {
	if p.keepSleeping(i) {
		return
	}
	o := offerOf(&p.list[i])
	p.mu.Lock()
	last := p.offers[i]
	p.mu.Unlock()
	id, err := p.identify(&o)
	if err == nil && p.found != nil {
		p.found(o.Path)
	}
	if err != nil {
		o.Error = err.Error()
	} else {
		o.FS, o.Disk = device.Recent(o.Path)
		o.ID, o.Health = id, device.HealthOf(o.Disk)
		if o.Shared = last.Shared; o.FS != last.FS { // this reads the mount table
			o.Shared = device.Shared(o.Path)
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if was := p.offers[i].Error; o.Error != "" && was != o.Error {
		p.n.Log.Warn("a drive cannot be served; trying again", "drive", o.Name, "path", o.Path, "err", err)
	}
	p.offers[i] = o
	p.driveServer.SetOffers(slices.Clone(p.offers))
}

// keepSleeping reports whether directory i is on a known spin-down disk, which a probe must not wake. In that
// case it refreshes only the disk's health. If the disk disappears, the next I/O to the drive detects that.
func (p *driveDirs) keepSleeping(i int) bool {
	p.mu.Lock()
	o := p.offers[i]
	p.mu.Unlock()
	if !o.Spindown || o.ID == 0 {
		return false
	}
	health := device.HealthOf(o.Disk)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.offers[i].Health = health
	p.driveServer.SetOffers(slices.Clone(p.offers))
	return true
}

func (p *driveDirs) identify(o *remote.Offer) (fsapi.DriveID, error) {
	// The proof of a slow new disk can outlast probeAll, and a second one would remove its files.
	defer p.identifying.Lock(o.Path)()
	p.mu.Lock()
	first := p.known[o.Name]
	p.mu.Unlock()
	id, err := dir.ReadIdentity(p.n.FS, o.Path)
	if errors.Is(err, fsapi.NotExist) {
		if first != 0 {
			return 0, fsapi.Errorf(fsapi.NoDevice, "it is not in %s: mount its disk. A new disk gets a [[drive]] with another name", o.Path)
		}
		if err := drives.CheckNewPath(p.n, o.Path); err != nil {
			return 0, err
		}
		id, _, err = drives.InitDir(context.Background(), p.n, o.Name, o.Path)
	}
	if err == nil {
		err = id.CheckRole(identity.Drive, o.Path)
	}
	if err == nil && first == 0 {
		err = p.remember(o.Name, id.ID)
	}
	return id.ID, err
}

func (p *driveDirs) remember(name string, id fsapi.DriveID) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.known[name] = id
	err := member.WriteJSON(p.n.FS, p.n.Dir.DriveIDs(), p.known)
	if err != nil {
		delete(p.known, name)
	}
	return fsapi.Wrap(fsapi.IO, err, "note which drive "+name+" is")
}
