package setup

import (
	"cmp"
	"context"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/strakefs/strake/internal/backend/drive/device"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/store/drives"
)

// The tiers that the guide gives each kind of drive. A policy names tiers, so this is what lets a
// proposal say "one copy on a disk, and one in the bucket".
const (
	diskTier   = "hot"
	nasTier    = "warm"
	bucketTier = "cold"
)

// listDisks lists the machine's file systems as candidates for drives. It probes them in parallel, since any may
// hang.
func (g *Guide) listDisks(ctx context.Context, _ api.Empty) (api.Disks, error) {
	out := api.Disks{Disks: []api.Disk{}}
	if err := g.checkSupported(); err != nil {
		return out, err
	}
	mounts := device.List()
	slices.SortStableFunc(mounts, func(a, b device.FileSystem) int { return cmp.Compare(len(a.Mount), len(b.Mount)) })
	seen, errs := make([]folder, len(mounts)), make([]error, len(mounts))
	var all sync.WaitGroup
	for i, m := range mounts {
		all.Go(func() { seen[i], errs[i] = g.machine.probe(ctx, m.Mount) })
	}
	all.Wait()
	system, listed := device.Of("/").Disk, map[string]bool{}
	for i, m := range mounts {
		f := &seen[i]
		d := api.Disk{Mount: m.Mount, Source: m.Source, Type: m.Type, Kind: api.DiskLocal}
		switch {
		case errs[i] != nil:
			d.Problem = "It does not answer. Check its disk or NAS."
		case f.notDir || listed[f.FS]: // list each file system once, at its shortest mount point
			continue
		default:
			listed[f.FS] = true
			g.describeDisk(&d, f, system)
		}
		if m.Network {
			d.Kind = api.DiskNAS
		}
		out.Disks = append(out.Disks, d)
	}
	slices.SortFunc(out.Disks, func(a, b api.Disk) int { return cmp.Compare(a.Mount, b.Mount) })
	noteSameDisks(out.Disks)
	return out, nil
}

func (g *Guide) describeDisk(d *api.Disk, f *folder, system string) {
	d.Path, d.Disk, d.TotalBytes, d.AvailBytes, d.OnSystemDisk = f.path, f.Disk, f.capacity.Total, f.capacity.Avail, device.Overlap(f.Disk, system)
	for _, e := range g.o.Drives.List() {
		if d.Drive == "" && e.Kind == drives.KindDir && e.FS == f.FS && !g.o.Drives.Wanted(e.DriveRecord).Leaving() {
			d.Drive, d.Path = e.Name, e.Where
		}
	}
	if d.Drive == "" {
		d.Problem = f.problem()
	}
	switch {
	case d.OnSystemDisk:
		d.Note = "The operating system is on this disk."
	case device.Removable(f.Disk):
		d.Kind, d.Note = api.DiskRemovable, "Keep it attached, and have it mounted when the machine starts."
	}
}

// noteSameDisks marks the file systems that share a physical disk, and so fail together.
func noteSameDisks(disks []api.Disk) {
	for i := range disks {
		d := &disks[i]
		for _, o := range disks {
			if o.Mount != d.Mount && device.Overlap(o.Disk, d.Disk) {
				d.SameDisk = append(d.SameDisk, o.Mount)
			}
		}
		if len(d.SameDisk) > 0 {
			d.Note = strings.TrimSpace(d.Note + " It is on the same disk as " + joinAnd(d.SameDisk) + ": copies on both count as one.")
		}
	}
}

// maxPath bounds a typed path, in bytes.
const maxPath = 1024

// addFolder adds a directory on a disk or NAS as a drive. It succeeds if the directory already is an available
// drive.
func (g *Guide) addFolder(ctx context.Context, req api.SetupFolder) (api.Drive, error) {
	if err := g.checkSupported(); err != nil {
		return api.Drive{}, err
	}
	f, err := g.checkFolder(ctx, req)
	if err != nil {
		return api.Drive{}, fsapi.InField("path", err)
	}
	g.changeMu.Lock()
	defer g.changeMu.Unlock()
	for _, e := range g.o.Drives.List() {
		switch {
		case e.Where == f.path:
			d, err := g.o.Admin.ShowDrive(ctx, api.Named{Name: e.Name})
			absent := d.State == "offline" || d.State == "retired" && d.Error != ""
			if err == nil && absent { // as with a new disk at the old place, after a recovery
				return api.Drive{}, invalid("path", "drive %s belongs at %s, but is not there. "+
					"Mount its disk, or if that is gone for good, run: %s",
					d.Name, f.path, shell.Command("strake drive replace %s %s", d.Name, f.path))
			}
			d.Note = problem.Lines("It is drive "+d.Name+" already.", d.Note)
			return d, err
		case e.Kind == drives.KindDir && inside(f.path, e.Where):
			return api.Drive{}, invalid("path", "%s is inside drive %s: choose another folder", f.path, e.Name)
		}
	}
	add, step, usual := api.DriveAdd{Path: f.path, Tier: diskTier}, api.StepDisks, folderName(f.path)
	if f.system.Network {
		add.Tier, step, usual = nasTier, api.StepNAS, "nas"
	}
	if add.Name, err = g.driveName(req.Name, usual); err != nil {
		return api.Drive{}, err
	}
	d, err := g.o.Admin.AddDrive(ctx, add)
	if err != nil {
		return d, fsapi.InField("path", rewordOtherStore(err))
	}
	g.markDone(ctx, step)
	d.Note = problem.Lines(folderNote(&f, g.o.Drives.SharedDiskWarning(g.o.Drives.ByName(d.Name)), d.AvailBytes), g.unusedNote(ctx, d.Tier))
	return d, nil
}

// checkFolder refuses a folder that cannot become a drive, before anything is made there.
func (g *Guide) checkFolder(ctx context.Context, req api.SetupFolder) (folder, error) {
	share := req.NAS && strings.HasPrefix(req.Path, "//") // as in //nas/share
	if share || !filepath.IsAbs(req.Path) || len(req.Path) > maxPath || strings.ContainsRune(req.Path, 0) {
		if req.NAS {
			return folder{}, fsapi.Errorf(fsapi.Invalid, "give the folder on the server at which the NAS is mounted, as in /mnt/nas. "+
				"Strake does not mount it: add the share to /etc/fstab first, or on a Mac connect to it in Finder")
		}
		return folder{}, fsapi.Errorf(fsapi.Invalid, "give the full path of a folder on the server, as in /mnt/disk1")
	}
	dir := filepath.Clean(req.Path)
	f, err := g.machine.probe(ctx, dir)
	switch {
	case err != nil:
		return f, err
	case f.notDir:
		return f, fsapi.Errorf(fsapi.Invalid, "%s is not a folder. If it is a disk, "+
			"make a file system on it, mount that, and give the folder where it is mounted", dir)
	case req.NAS && !f.system.Network:
		return f, fsapi.Errorf(fsapi.Invalid, "%s is not on a network mount, but on the disk at %s. "+
			"Mount the NAS there first, or add the folder as a disk", dir, cmp.Or(f.Mount, "/"))
	case inside(f.path, g.o.Node.Dir.Path) && f.path != g.o.Node.Dir.MainDrive():
		return f, fsapi.Errorf(fsapi.Invalid, "%s is in the server's data directory: choose a folder outside it", dir)
	case f.missing && dir != filepath.Join(f.Mount, ownFolder) && (f.onSystemDisk() || f.inMemory()):
		// This is probably a typo or an unmounted disk. On the system disk, create only the folder that listDisks
		// offers.
		return f, fsapi.Errorf(fsapi.Invalid, "there is no directory %s: correct the path, or mount the disk first. "+
			"If you do want files there, make it: mkdir -p %s", dir, quoted(dir))
	}
	if why := f.problem(); why != "" {
		return f, fsapi.Errorf(fsapi.Invalid, "%s: %s", dir, why)
	}
	return f, nil
}

// folderNote returns the warnings for a new drive. sharedDisk is the result of drives.Table.SharedDiskWarning.
func folderNote(f *folder, sharedDisk string, avail int64) (note string) {
	switch {
	case f.inMemory():
		note = "This folder is in memory: all files in it are lost when the machine stops."
	case f.onSystemDisk():
		note = "This folder is on the system disk. If you meant another disk, check that it is mounted."
	}
	if avail == 0 {
		note = problem.Lines(note, "Nothing can be stored there: its disk is full.")
	}
	return problem.Lines(note, sharedDisk)
}

// folderName derives a drive name from the last element of path, ignoring a final ownFolder.
func folderName(path string) string {
	if filepath.Base(path) == ownFolder {
		path = filepath.Dir(path)
	}
	name := plainName(filepath.Base(path))
	return cmp.Or(name[:min(len(name), maxName/2)], "disk")
}

func inside(path, dir string) bool {
	rel, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsLocal(rel)
}
