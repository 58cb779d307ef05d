package daemon

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/drivetest"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
	"github.com/strakefs/strake/test/harness"
)

// smallStore has a hot drive of 16 MiB, and a large cold one.
type smallStore struct {
	*threeDrives
	vol   *local.FS
	files int
}

func openSmallStore(t *testing.T, rules string, trashGivesWay bool, change ...func(*config.Config)) *smallStore {
	t.Parallel()
	root, cfg := t.TempDir(), config.Default()
	cfg.Data.Dir, cfg.Volume.Policy, cfg.GC.TrashGivesWay = filepath.Join(root, "data"), rules, trashGivesWay
	cfg.Drives = []config.Drive{{Name: "a", Path: filepath.Join(root, "a"), Tier: "hot", Quota: 16 << 20}, {Name: "b", Path: filepath.Join(root, "b"), Tier: "cold"}}
	// In a slow run, the periodic collection would merge the small segments, and its output would take a tenth of the store.
	cfg.GC.Interval = 24 * time.Hour
	for _, fn := range change {
		fn(&cfg)
	}
	r := &threeDrives{stack: newStack(nil, cfg, slog.New(slog.DiscardHandler), nil), t: t, root: root}
	r.must(r.open(t.Context(), datadir.OpenOrCreate))
	t.Cleanup(func() { r.must(r.close(context.Background())) })
	r.must(r.start(t.Context()))
	r.must(r.store.Tally.Wait(t.Context()))
	v, err := r.store.Volumes.Get("")
	r.must(err)
	return &smallStore{threeDrives: r, vol: v.Local}
}

func randomMiB(n int) []byte {
	data := make([]byte, n<<20)
	rand.Read(data)
	return data
}

// create returns a new file, which has a policy of its own unless rules is empty.
func (s *smallStore) create(name, rules string) vfs.File {
	a, f, err := s.vol.Create(s.t.Context(), fsapi.Root, fsapi.RootIno, name, vfs.NewNode{Mode: 0o644}, vfs.OpenWrite)
	s.must(err)
	if rules != "" {
		s.setPolicy(a.Ino, rules)
	}
	return f
}

func (s *smallStore) setPolicy(ino fsapi.Ino, rules string) {
	p, err := policy.Parse(rules)
	s.must(err)
	s.must(s.vol.SetPolicy(s.t.Context(), fsapi.Root, ino, p))
}

func (s *smallStore) put(name, rules string, data []byte) error {
	ctx, f := s.t.Context(), s.create(name, rules)
	_, err := f.WriteAt(ctx, data, 0)
	return errors.Join(err, f.Sync(ctx, false), f.Close())
}

// fill writes up to n files of 1 MiB, and returns how many had room.
func (s *smallStore) fill(n int, rules string) int {
	for i := range n {
		s.files++
		if err := s.put(fmt.Sprint(s.files), rules, randomMiB(1)); errors.Is(err, fsapi.NoSpace) {
			return i
		} else if err != nil {
			s.t.Fatal(err)
		}
	}
	return n
}

func (s *smallStore) remove(names ...string) {
	for _, name := range names {
		s.must(s.vol.Unlink(s.t.Context(), fsapi.Root, fsapi.RootIno, name))
	}
}

// wantFree waits until statfs shows just under so many MiB.
func (s *smallStore) wantFree(mib int64) (st fsapi.StatFS) {
	s.t.Helper()
	harness.Eventually(s.t, fmt.Sprint(mib, " MiB are free"), func() (err error) {
		if st, err = s.vol.Statfs(s.t.Context(), fsapi.RootIno); err == nil && st.Avail>>20 != mib-1 {
			err = fmt.Errorf("statfs shows %+v", st)
		}
		return err
	})
	return st
}

// wantRoom fills the store, and checks that all but the last MiB of what statfs shows can be written.
func (s *smallStore) wantRoom(mib int) {
	s.t.Helper()
	s.wantFree(int64(mib))
	if n := s.fill(mib, ""); n != mib-2 {
		s.t.Errorf("%d MiB were written, with just under %d free", n, mib)
	}
}

func (s *smallStore) wantTrash(want ...string) {
	s.t.Helper()
	if got := s.trashNames(); !slices.Equal(got, want) {
		s.t.Errorf("the trash has %q, want %q", got, want)
	}
}

func TestSpaceIsGivenUpInOrder(t *testing.T) {
	s := openSmallStore(t, "copies=hot:1", true)
	s.must(errors.Join(s.put("old", "", randomMiB(4)), s.put("new", "", randomMiB(4)), s.put("dead", "trash=off", randomMiB(4))))
	s.wantFree(4)
	s.remove("old", "new", "dead")
	if st := s.wantFree(16); st.Used != 0 {
		t.Errorf("%d bytes are used", st.Used)
	}
	f := s.create("huge", "")
	if err := errors.Join(f.Allocate(t.Context(), 0, 0, 1<<30), f.Close()); !errors.Is(err, fsapi.NoSpace) {
		t.Errorf("allocating more than is free: %v", err)
	}
	s.fill(5, "")
	s.wantTrash("old", "new")
	s.fill(3, "")
	s.wantTrash("new")
	s.wantRoom(8)
	if list := s.store.Volumes.ScheduleProblems(); len(list) != 1 || list[0].Kind != "trash_gave_way" {
		t.Errorf("the problems are %+v", list)
	}
}

func TestSpaceKeepsTrashThatFreesNothing(t *testing.T) {
	s := openSmallStore(t, "copies=hot:1", true)
	s.must(s.put("snapped", "", randomMiB(2)))
	_, err := s.vol.CreateSnapshot(t.Context(), volumes.Admin, vfs.Snapshot{Name: "kept"})
	shared, twin, open := randomMiB(2), randomMiB(2), s.create("open", "")
	defer open.Close()
	_, failed := open.WriteAt(t.Context(), randomMiB(2), 0)
	s.must(errors.Join(err, failed, open.Sync(t.Context(), false), s.put("live", "", shared), s.put("copy", "", shared), s.put("zeros", "", make([]byte, 2<<20)),
		s.put("cold", "copies=cold:1", randomMiB(2)), s.put("twin1", "", twin), s.put("twin2", "", twin)))
	s.wantFree(8)
	s.remove("snapped", "open", "copy", "zeros", "cold", "twin1", "twin2")
	s.wantRoom(10)
	s.wantTrash("snapped", "open", "copy", "zeros", "cold")
}

func TestSpaceOfTrashInSnapshots(t *testing.T) {
	s := openSmallStore(t, "copies=hot:1", true)
	s.must(errors.Join(s.put("early", "", randomMiB(4)), s.put("late", "", randomMiB(4))))
	for day := -9; day < 0; day++ {
		_, err := s.vol.CreateSnapshot(t.Context(), volumes.Admin, vfs.Snapshot{Name: policy.SlotName(time.Now().AddDate(0, 0, day).Truncate(time.Hour)), Auto: true})
		if s.must(err); day == -9 {
			s.remove("early")
		}
	}
	s.remove("late")
	_, err := s.store.Volumes.SetSchedule(t.Context(), api.ScheduleSet{Daily: new(14), GivesWay: new(true)})
	s.must(err)
	s.wantRoom(12)
	s.wantTrash("late")
	if list, err := s.vol.Snapshots(t.Context()); err != nil || list[0].ID != 2 {
		t.Errorf("only the first snapshot had to go: %+v, %v", list, err)
	}
}

func TestSpaceOfTrashCanBeKept(t *testing.T) {
	s := openSmallStore(t, "copies=hot:1", false)
	s.must(s.put("f", "", randomMiB(10)))
	s.remove("f")
	s.wantRoom(6)
	s.wantTrash("f")
}

func TestSpaceOfCopies(t *testing.T) {
	t.Run("evictable", func(t *testing.T) {
		s := openSmallStore(t, "copies=hot:1", true)
		s.fill(8, "copies=hot:1:evictable,cold:1")
		quiesce(t, s.stack)
		s.wantRoom(16)
	})
	t.Run("surplus", func(t *testing.T) {
		s := openSmallStore(t, "copies=hot:1,cold:1", true)
		s.fill(8, "")
		quiesce(t, s.stack)
		s.setPolicy(fsapi.RootIno, "copies=cold:1")
		harness.Eventually(t, "the hot copies count as free", func() error {
			s.must(s.store.Drives.RefreshCapacity(t.Context(), s.store.Drives.Awake()))
			if free, err := s.store.Volumes.Space.Offer(t.Context(), []policy.Copy{{Tier: "hot", Replicas: 1}}); err != nil || free.AllCopies>>20 != 15 {
				return errors.Join(err, fmt.Errorf("%+v is free", free))
			}
			return nil
		})
		if n := s.fill(12, "copies=hot:1"); n != 12 {
			t.Errorf("%d MiB were written", n)
		}
	})
}

func TestSpaceOfTrashStaysWhileDriveIsUnreachable(t *testing.T) {
	t.Run("online", func(t *testing.T) { testSpaceWithUnreachableDrive(t, "online") })
	t.Run("readonly", func(t *testing.T) { testSpaceWithUnreachableDrive(t, "readonly") })
}

func testSpaceWithUnreachableDrive(t *testing.T, state string) {
	s := openSmallStore(t, "copies=hot:1,cold:1", true, func(c *config.Config) {
		c.Drives = append(c.Drives, config.Drive{Name: "c", Path: c.Drives[1].Path + "2", Tier: "cold"})
	})
	s.must(s.put("f", "", randomMiB(12)))
	quiesce(t, s.stack)
	s.must(s.store.DriveManager.Change(t.Context(), s.record("b").ID, api.DriveSet{State: &state}))
	s.remove("f")
	s.must(os.Rename(s.root+"/b", s.root+"/away"))
	s.must(s.store.Drives.Set.SetState(s.record("b").ID, drive.Offline))
	f := s.create("new", "")
	_, err := f.WriteAt(t.Context(), randomMiB(6), 0)
	s.must(err)
	s.wantTrash("f")
	s.must(errors.Join(os.Rename(s.root+"/away", s.root+"/b"), s.store.Drives.Set.SetState(s.record("b").ID, drive.Online), f.Sync(t.Context(), false), f.Close()))
}

func TestSpaceThatWriteBackHasLost(t *testing.T) {
	s := openSmallStore(t, "copies=hot:1", true)
	s.must(s.put("f", "", randomMiB(6)))
	s.remove("f")
	ctx, f := t.Context(), s.create("new", "")
	_, err := f.WriteAt(ctx, randomMiB(3), 0)
	d, failed := s.store.Drives.Set.Drive(s.record("a").ID)
	s.must(errors.Join(err, failed))
	s.must(drivetest.Put(drive.Essential(ctx), d, "meta/other", make([]byte, 9<<20), 9<<20, 1<<20))
	s.must(errors.Join(f.Sync(ctx, false), f.Close()))
}

func (s *smallStore) wantTrashOfAtLeast(files int) {
	s.t.Helper()
	if list, _, err := s.vol.Trash(s.t.Context(), 0); err != nil || len(list) < files {
		s.t.Errorf("the trash has %d files, want at least %d: %v", len(list), files, err)
	}
}

func TestSpaceOfOneTierDoesNotMakeUpForAnother(t *testing.T) {
	s := openSmallStore(t, "copies=hot:1", true, func(c *config.Config) { c.Drives[1].Quota = 3 << 20 })
	for i := range s.fill(14, "") {
		s.remove(fmt.Sprint(i + 1))
	}
	s.must(s.put("both", "copies=hot:1,cold:1", randomMiB(2)))
	s.wantTrashOfAtLeast(10)
}

func TestSpaceUnderVolumeQuota(t *testing.T) {
	s := openSmallStore(t, "copies=cold:1", true)
	ctx := t.Context()
	s.must(s.vol.SetQuota(ctx, fsapi.Root, fsapi.RootIno, local.Quota{Bytes: 8 << 20}))
	s.must(errors.Join(s.put("old", "", randomMiB(4)), s.put("new", "", randomMiB(4))))
	s.remove("old", "new")
	s.wantFree(8 + 1) // exactly 8
	f := s.create("huge", "")
	s.must(f.Allocate(ctx, vfs.AllocCheckQuota, 0, 8<<20))
	if err := errors.Join(f.Allocate(ctx, 0, 0, 9<<20), f.Close()); !errors.Is(err, fsapi.Quota) {
		t.Errorf("allocating more than the quota: %v", err)
	}
	s.wantTrash("old", "new")
	s.fill(4, "")
	s.wantTrash("new")
	s.fill(4, "")
	if err := s.put("more", "", randomMiB(1)); !errors.Is(err, fsapi.Quota) {
		t.Errorf("writing more than the quota: %v", err)
	}
}

// Replaced files in the trash do not keep new files out of a volume with a quota of inodes.
func TestSpaceUnderInodeQuota(t *testing.T) {
	s := openSmallStore(t, "copies=cold:1", true)
	s.must(s.vol.SetQuota(t.Context(), fsapi.Root, fsapi.RootIno, local.Quota{Inodes: 5})) // one is the root
	upload := func(name string) error {
		_, err := s.vol.Batch(t.Context(), fsapi.Root, []vfs.Op{{Kind: vfs.OpPut, Path: name, Data: []byte("text")}})
		return err
	}
	for range 20 {
		s.must(upload("a"))
	}
	s.must(errors.Join(upload("b"), s.put("c", "", []byte("text"))))
	s.wantTrash("a")
	s.must(upload("d"))
	if err := upload("e"); !errors.Is(err, fsapi.Quota) {
		t.Errorf("a file beyond the quota: %v", err)
	}
}

func TestSpaceOfTruncatedFile(t *testing.T) {
	s := openSmallStore(t, "copies=hot:1", true, func(c *config.Config) { c.Write.FlushAge = time.Hour })
	ctx, f := t.Context(), s.create("f", "")
	defer f.Close()
	_, err := f.WriteAt(ctx, randomMiB(4), 0)
	s.must(errors.Join(err, f.Sync(ctx, false), f.Truncate(ctx, 0)))
	s.wantFree(16)
}

func TestSpaceIsAwaitedWhileDriveIsUnreachable(t *testing.T) {
	s := openSmallStore(t, "copies=hot:2", true, func(c *config.Config) { c.Drives[1].Tier = "hot" })
	s.must(s.put("f", "", randomMiB(12)))
	quiesce(t, s.stack)
	s.remove("f")
	s.must(errors.Join(os.Rename(s.root+"/b", s.root+"/away"), s.store.Drives.Set.SetState(s.record("b").ID, drive.Offline)))
	done := make(chan error, 1)
	go func() { done <- s.put("new", "", randomMiB(6)) }()
	harness.Eventually(t, "the write waits", func() error {
		if w := s.store.Outages.Waiting(); w.Writes != 1 {
			return fmt.Errorf("%+v", w)
		}
		return nil
	})
	s.wantTrash("f")
	s.must(errors.Join(os.Rename(s.root+"/away", s.root+"/b"), s.store.Drives.Set.SetState(s.record("b").ID, drive.Online), <-done))
}

// Buffered writes reserve their full size, but these take little. They must not be refused while both tiers have room.
func TestSpaceOfUnsyncedWritesOnTwoTiers(t *testing.T) {
	s := openSmallStore(t, "copies=hot:1,cold:1", true, func(c *config.Config) { c.Drives[1].Quota, c.Write.FlushAge = 18<<20, time.Hour })
	f, data := s.create("f", ""), randomMiB(1)
	for i := range int64(24) {
		_, err := f.WriteAt(t.Context(), data, i<<20)
		s.must(err)
	}
	s.must(errors.Join(f.Sync(t.Context(), false), f.Close()))
}

// The cold drive spins down, so its copies stay pending. Their space is not given to writes that overflow the hot drive.
func TestSpaceOfPendingCopies(t *testing.T) {
	s := openSmallStore(t, "copies=hot:1,cold:1", true, func(c *config.Config) { c.Drives[1].Quota, c.Drives[1].Spindown = 16<<20, true })
	s.must(s.put("f", "", randomMiB(12)))
	free, err := s.store.Drives.Available(t.Context(), []policy.Copy{{Tier: "hot", Replicas: 1}, {Tier: "cold", Replicas: 1}})
	if err != nil || free.MinCopies > 4<<20 {
		t.Errorf("%+v is free: %v", free, err)
	}
}

// One unsynced file is larger than the disk and the NAS together. The disk then makes room by itself.
func TestSpaceOfThreeTiers(t *testing.T) {
	s := openSmallStore(t, "copies=hot:1:evictable,warm:1:evictable,cold:1", true, func(c *config.Config) {
		c.Drives = append(c.Drives, config.Drive{Name: "nas", Path: c.Drives[1].Path + "2", Tier: "warm", Quota: 24 << 20})
	})
	s.fill(15, "")
	quiesce(t, s.stack)
	s.must(s.put("large", "", randomMiB(44)))
	harness.Eventually(t, "a copy is evicted", func() error {
		if s.store.Upkeep.Progress().Evicted == 0 {
			return errors.New("none is")
		}
		return nil
	})
}
