package daemon

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/test/harness"
)

// threeDrives is a store with the drives a, b and c, whose disks call a rule. No background loop runs.
type threeDrives struct {
	*stack
	t     *testing.T
	root  string
	disks *osfstest.Fault
	fs    vfs.FS
}

func openThreeDrives(t *testing.T, root string) *threeDrives {
	t.Helper()
	cfg := config.Default()
	cfg.Data.Dir = filepath.Join(root, "data")
	for _, name := range []string{"a", "b", "c"} {
		cfg.Drives = append(cfg.Drives, config.Drive{Name: name, Path: filepath.Join(root, name), Tier: "hot"})
	}
	r := &threeDrives{stack: newStack(nil, cfg, slog.New(slog.DiscardHandler), nil), t: t, root: root}
	r.disks = osfstest.NewFault(r.store.FS, nil)
	r.store.FS = r.disks
	r.must(r.open(t.Context(), datadir.OpenOrCreate))
	t.Cleanup(func() { r.must(r.close(context.Background())) })
	v, err := r.store.Volumes.Get("main")
	r.must(err)
	r.fs = v.Local
	return r
}

func (r *threeDrives) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// record returns the committed record of a drive, which is zero if there is none.
func (r *threeDrives) record(name string) meta.DriveRecord {
	recs, err := r.store.Meta.Drives(r.t.Context())
	if err != nil {
		r.t.Error(err)
	}
	if i := slices.IndexFunc(recs, func(d meta.DriveRecord) bool { return d.Name == name }); i >= 0 {
		return recs[i]
	}
	return meta.DriveRecord{}
}

// write stores a file in one segment, and returns that segment.
func (r *threeDrives) write(name string, batch bool) (seg fsapi.Segment) {
	r.t.Helper()
	ctx, data := r.t.Context(), make([]byte, 1<<20)
	rand.Read(data)
	if batch {
		_, err := r.fs.Batch(ctx, fsapi.Root, []vfs.Op{{Kind: vfs.OpPut, Path: name, Data: data}})
		r.must(err)
	} else {
		_, f, err := r.fs.Create(ctx, fsapi.Root, fsapi.RootIno, name, vfs.NewNode{Mode: 0o644}, vfs.OpenWrite)
		r.must(err)
		_, err = f.WriteAt(ctx, data, 0)
		r.must(errors.Join(err, f.Sync(ctx, false), f.Close()))
	}
	r.must(r.store.Meta.Segments(ctx, fsapi.SegmentID{}, func(s meta.SegmentUse) bool {
		if s.Created.After(seg.Created) {
			seg = s.Segment
		}
		return true
	}))
	a, err := r.fs.Lookup(ctx, fsapi.Root, fsapi.RootIno, name)
	r.must(err)
	f, err := r.fs.Open(ctx, fsapi.Root, a.Ino, vfs.OpenRead)
	r.must(err)
	got := make([]byte, len(data))
	if _, err := f.ReadAt(ctx, got, 0); errors.Join(err, f.Close()) != nil || !bytes.Equal(got, data) {
		r.t.Errorf("%s does not read back: %v", name, err)
	}
	return seg
}

var driveDepartures = map[string]func(r *threeDrives, id fsapi.DriveID) error{
	"removed": func(r *threeDrives, id fsapi.DriveID) error {
		_, err := r.store.DriveManager.Forget(r.t.Context(), id)
		return err
	},
	"draining": func(r *threeDrives, id fsapi.DriveID) error {
		return r.store.DriveManager.SetState(r.t.Context(), id, drive.Draining)
	},
	"retired": func(r *threeDrives, id fsapi.DriveID) error {
		return r.store.DriveManager.SetState(r.t.Context(), id, drive.Retired)
	},
}

// A write whose drive leaves before the commit succeeds, on another drive.
func TestWriteToADriveThatLeaves(t *testing.T) {
	t.Parallel()
	for how, leave := range driveDepartures {
		for call, batch := range map[string]bool{"fsync": false, "batch": true} {
			t.Run(how+"/"+call, func(t *testing.T) {
				r := openThreeDrives(t, t.TempDir())
				var first atomic.Bool
				writing, left := make(chan string, 1), make(chan error, 1)
				var id fsapi.DriveID
				go func() { // a removal waits for the calls to the drive
					id = r.record(<-writing).ID
					left <- leave(r, id)
				}()
				r.disks.SetRule(func(c osfstest.Call) osfstest.Outcome {
					name, path, _ := strings.Cut(strings.TrimPrefix(c.Name, r.root+"/"), "/")
					if _, err := blob.ParseSegmentName(path); err == nil && (c.Op == osfstest.OpLink || c.Op == osfstest.OpRename) && !first.Swap(true) {
						writing <- name
						harness.Until(t, "the drive's record has changed", func() bool { return r.record(name).State != drive.Online.String() })
					}
					return osfstest.Outcome{}
				})
				seg := r.write("f", batch)
				if !first.Load() {
					t.Fatal("no segment was written")
				}
				r.must(<-left)
				if seg.HasPartOn(false, 0, id) {
					t.Errorf("the file is recorded on the drive that left: %+v", seg.Copies)
				}
				r.must(r.store.Blob.VerifyCopy(t.Context(), &seg, &seg.Copies[0]))
			})
		}
	}
}

// While a drive's record is being synced, the metadata already refuses parts on it. A writer that chose it again and
// again would fail.
func TestPlacementAvoidsADriveWhoseRecordChanges(t *testing.T) {
	t.Parallel()
	for how, leave := range driveDepartures {
		t.Run(how, func(t *testing.T) {
			r := openThreeDrives(t, t.TempDir())
			id := r.record("a").ID
			var checked atomic.Bool
			r.disks.SetRule(func(c osfstest.Call) osfstest.Outcome {
				if c.Op != osfstest.OpSync || !strings.HasPrefix(c.Name, r.store.Config.Data.Dir) || r.record("a").State == drive.Online.String() || checked.Swap(true) {
					return osfstest.Outcome{}
				}
				on, err := r.store.Drives.Set.Place(t.Context(), blob.PlacementRequest{Tier: "hot", Desired: 3, Min: 1})
				if err != nil || len(on) != 2 {
					t.Errorf("placed on %d drives, want 2: %v", len(on), err)
				}
				return osfstest.Outcome{}
			})
			defer r.disks.SetRule(func(osfstest.Call) osfstest.Outcome { return osfstest.Outcome{} })
			r.must(leave(r, id))
			if !checked.Load() {
				t.Error("the record was not synced")
			}
		})
	}
}

// A store of an earlier release may list copies on a removed drive. A server replaces those that it can, and keeps the
// records of the others until the drive is added again.
func TestCopiesOnARemovedDriveAreRepaired(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	r := openThreeDrives(t, t.TempDir())
	path := filepath.Join(r.root, "d")
	id, err := r.store.DriveManager.Add(ctx, api.DriveAdd{Name: "d", Path: path})
	r.must(err)
	mirrored, single := r.write("mirrored", false), r.write("single", false)
	d, err := r.store.Drives.Set.Drive(id)
	r.must(err)
	for _, seg := range []*fsapi.Segment{&mirrored, &single} { // both begin on other drives, and get a stray on d
		if on := seg.Copies[0].Drives[0]; on == id {
			r.must(r.store.Upkeep.MoveOff(ctx, seg.ID, on, 0))
			*seg, err = r.store.Meta.Segment(ctx, seg.ID)
			r.must(err)
		}
		r.must(r.store.Blob.CopyPart(ctx, seg, &seg.Copies[0], 0, d))
	}
	_, err = r.store.DriveManager.Forget(ctx, id)
	r.must(err)
	unchecked, err := meta.Open(ctx, r.store.Engine, meta.Options{})
	r.must(err)
	_, err = unchecked.ChangeSegment(ctx, mirrored.ID, func(s *fsapi.Segment) error {
		s.Want[0].Replicas, s.Copies[0].Drives = 2, append(s.Copies[0].Drives, id)
		return nil
	})
	r.must(err)
	single, err = unchecked.ChangeSegment(ctx, single.ID, func(s *fsapi.Segment) error {
		s.Copies[0].Drives[0] = id
		return nil
	})
	r.must(err)

	r.must(r.start(ctx))
	harness.Until(t, "the segment has two replicas again", func() bool {
		s, err := r.store.Meta.Segment(ctx, mirrored.ID)
		return err == nil && s.MatchesPolicy() && !s.HasPartOn(false, 0, id)
	})
	_, err = r.store.DriveManager.Add(ctx, api.DriveAdd{Name: "d", Path: path})
	r.must(err)
	single, err = r.store.Meta.Segment(ctx, single.ID)
	r.must(err)
	if !single.HasPartOn(false, 0, id) {
		t.Fatalf("the record has lost the only copy: %+v", single.Copies)
	}
	r.must(r.store.Blob.VerifyCopy(ctx, &single, &single.Copies[0]))
}

// interrupted is a context that ends as soon as it is asked while when holds.
type interrupted struct {
	context.Context
	cancel context.CancelFunc
	when   func() bool
}

func (c interrupted) Err() error {
	if c.when() {
		c.cancel()
	}
	return c.Context.Err()
}

// A command that is interrupted between its commit and the sync has taken effect. If placement did not know, it would
// choose a drive that the metadata refuses, and writes would fail until a restart.
func TestInterruptedDepartureOfADrive(t *testing.T) {
	t.Parallel()
	for how, leave := range map[string]func(context.Context, *threeDrives, fsapi.DriveID) error{
		"evacuate": func(ctx context.Context, r *threeDrives, id fsapi.DriveID) error {
			return r.store.DriveManager.SetState(ctx, id, drive.Draining)
		},
		"remove": func(ctx context.Context, r *threeDrives, id fsapi.DriveID) error {
			_, err := r.store.DriveManager.Forget(ctx, id)
			return err
		},
		"replace": func(ctx context.Context, r *threeDrives, id fsapi.DriveID) error {
			_, err := r.store.DriveManager.Replace(ctx, id, api.DriveReplace{Path: filepath.Join(r.root, "new"), SameDisk: true}, 0)
			return err
		},
	} {
		t.Run(how, func(t *testing.T) {
			r := openThreeDrives(t, t.TempDir())
			was := r.record("a")
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			if err := leave(interrupted{ctx, cancel, func() bool { return r.record("a") != was }}, r, was.ID); !errors.Is(err, fsapi.Interrupted) {
				t.Fatalf("got %v, want an interruption", err)
			}
			r.setReplicas(4, 2) // on every drive that placement knows
			r.write("f", false)
		})
	}
}
