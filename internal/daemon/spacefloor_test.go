package daemon

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
	"github.com/strakefs/strake/test/harness"
)

// deleteFolder makes a folder with files of 1 MiB that are named by letters, and deletes it.
func (s *smallStore) deleteFolder(dir, files string) { s.deleteFolderOf(dir, files, 1<<20) }

// deleteFolderOf is deleteFolder for files of up to 1 MiB.
func (s *smallStore) deleteFolderOf(dir, files string, size int) {
	build, remove := []vfs.Op{{Kind: vfs.OpMkdir, Path: dir}}, []vfs.Op{}
	for _, name := range strings.Split(files, "") {
		s.must(s.put(name, "", randomMiB(1)[:size]))
		build = append(build, vfs.Op{Kind: vfs.OpRename, Path: name, To: dir + "/" + name})
		remove = append(remove, vfs.Op{Kind: vfs.OpRemove, Path: dir + "/" + name})
	}
	for _, op := range append(append(build, remove...), vfs.Op{Kind: vfs.OpRemove, Path: dir}) {
		_, err := s.vol.Batch(s.t.Context(), fsapi.Root, []vfs.Op{op})
		s.must(err)
	}
}

func TestSpaceOfNewestTrashIsKept(t *testing.T) {
	s := openSmallStore(t, "copies=hot:1", true)
	s.deleteFolder("older", "a")
	s.deleteFolder("photos", "b")
	s.must(s.put("failed copy", "", randomMiB(6)))
	s.remove("failed copy")
	for range 2 { // a save that replaces a file is newer, but no deletion
		s.must(s.put("saved", "", randomMiB(1)))
		s.must(s.vol.Rename(t.Context(), fsapi.Root, fsapi.RootIno, "saved", fsapi.RootIno, "document", 0))
	}
	harness.Eventually(t, "the photos count as used, beside the document", func() error {
		if st := s.wantFree(14); st.Used != 2<<20 {
			return fmt.Errorf("%d bytes are used", st.Used)
		}
		return nil
	})
	s.wantRoom(14)
	s.wantTrash("b", "photos")

	if err := s.put("more", "", randomMiB(1)); !errors.Is(err, fsapi.NoSpace) || !strings.Contains(err.Error(), "strake trash empty") {
		t.Errorf("a write to the full store: %v", err)
	}
	s.remove("more", "1")
	_, err := s.vol.PurgeTrash(t.Context(), local.TrashPurge{})
	s.must(err)
	if n := s.fill(2, ""); n != 2 {
		t.Errorf("%d MiB were written after the trash was emptied", n)
	}
}

// On a full store, each deletion pushes the one before it out of the floor, and the next write purges that. The count
// must follow, also once it has run so often that it would rather pause.
func TestSpaceOfARecorderIsNotOvercounted(t *testing.T) {
	s := openSmallStore(t, "copies=hot:1", true)
	for i := range 2000 { // these make each count slow enough for that
		name := fmt.Sprint("small", i)
		_, err := s.vol.Batch(t.Context(), fsapi.Root, []vfs.Op{{Kind: vfs.OpPut, Path: name, Data: []byte("x")}, {Kind: vfs.OpRemove, Path: name}})
		s.must(err)
	}
	s.fill(16, "")
	s.remove(fmt.Sprint(s.files), "1") // the last did not fit
	s.files--
	avail := func() int64 {
		st, err := s.vol.Statfs(t.Context(), fsapi.RootIno)
		s.must(err)
		return st.Avail
	}
	for oldest := 2; oldest < 20; oldest++ {
		s.remove(fmt.Sprint(oldest))
		avail()
		if s.fill(1, "") != 1 {
			t.Fatalf("recording %d does not fit", s.files)
		}
		if free := avail(); free >= 2<<20 {
			t.Fatalf("after recording %d, statfs shows %d bytes", s.files, free)
		}
	}
}

func (s *smallStore) trashNames() (names []string) {
	list, _, err := s.vol.Trash(s.t.Context(), 0)
	s.must(err)
	for _, e := range list {
		names = append(names, e.Name)
	}
	return names
}

// fillUntilTrashShrinks writes files of 1 MiB until the trash gives way.
func (s *smallStore) fillUntilTrashShrinks() {
	for before := len(s.trashNames()); len(s.trashNames()) == before; {
		s.files++
		s.must(s.put(fmt.Sprint(s.files), "", randomMiB(1)))
	}
}

// Each deletion would fit into the floor alone, and the older is more than a write needs.
func TestSpaceIsGivenUpInWholeDeletions(t *testing.T) {
	larger := func(c *config.Config) { c.Drives[0].Quota = 96 << 20 }
	t.Run("drives", func(t *testing.T) {
		s := openSmallStore(t, "copies=hot:1", true, larger)
		s.deleteFolder("old", "abcdefghi")
		s.deleteFolder("new", "jk")
		s.fillUntilTrashShrinks()
		s.wantTrash("j", "k", "new")
	})
	t.Run("selection", func(t *testing.T) {
		s := openSmallStore(t, "copies=hot:1", true, larger)
		for i, name := range strings.Split("abcdefghijk", "") {
			s.must(s.put(name, "", randomMiB(1)))
			s.must(s.vol.Unlink(t.Context(), &fsapi.Cred{Deletion: uint64(1 + i/9)}, fsapi.RootIno, name))
		}
		s.fillUntilTrashShrinks()
		s.wantTrash("j", "k")
	})
	t.Run("quota", func(t *testing.T) {
		s := openSmallStore(t, "copies=cold:1", true)
		s.must(s.vol.SetQuota(t.Context(), fsapi.Root, fsapi.RootIno, local.Quota{Bytes: 11 << 20}))
		s.deleteFolderOf("old", "abcd", 256<<10)
		s.deleteFolder("new", "e")
		s.wantFree(10 + 1) // exactly 10
		s.fillUntilTrashShrinks()
		s.wantTrash("e", "new")
		if err := s.put("more", "", randomMiB(1)); !errors.Is(err, fsapi.Quota) {
			t.Errorf("writing into the floor: %v", err)
		}
		s.wantTrash("e", "new")
	})
}

// The floor holds three files. A larger deletion loses what the writes need, and keeps the room that the other deletions
// leave, also once its rest is smaller than the floor.
func TestLargeDeletionGivesWayFileByFile(t *testing.T) {
	const size = 38 << 20
	for rules, quota := range map[string]int64{"copies=hot:1": 0, "copies=cold:1": size} {
		t.Run(rules, func(t *testing.T) {
			s := openSmallStore(t, rules, true, func(c *config.Config) { c.Drives[0].Quota = size })
			s.must(s.vol.SetQuota(t.Context(), fsapi.Root, fsapi.RootIno, local.Quota{Bytes: quota}))
			s.deleteFolder("photos", "abcdefghijkl")
			s.deleteFolder("notes", "m")
			s.wantFree(35 + quota/size) // exactly 35 under the quota

			s.fillUntilTrashShrinks()
			if left := s.trashNames(); !slices.Contains(left, "f") {
				t.Errorf("one write has left only %q", left)
			}
			for err := error(nil); !errors.Is(err, fsapi.NoSpace) && !errors.Is(err, fsapi.Quota); s.files++ {
				s.must(err)
				err = s.put(fmt.Sprint("more", s.files), "", randomMiB(1))
			}
			s.wantTrash("k", "l", "photos", "m", "notes")

			s.must(s.vol.SetQuota(t.Context(), fsapi.Root, fsapi.RootIno, local.Quota{}))
			r, err := s.vol.Undelete(t.Context(), fsapi.Root, local.Undelete{Path: "photos"})
			if err != nil || r.Entries != 3 || r.Missing.Count != 10 {
				t.Errorf("the restore reports %+v, %v", r, err)
			}
		})
	}
}

func TestLargeDeletionGivesWayToQuotaOfInodes(t *testing.T) {
	s := openSmallStore(t, "copies=hot:1", true)
	s.must(s.vol.SetQuota(t.Context(), fsapi.Root, fsapi.RootIno, local.Quota{Inodes: 20}))
	s.deleteFolderOf("photos", "abcdefghijkl", 4096)
	s.fill(9, "")
	if left := s.trashNames(); slices.Contains(left, "a") || !slices.Contains(left, "d") {
		t.Errorf("the last new files have left %q", left)
	}
}

func TestSpaceIsNotGivenUpForUploadThatCannotFit(t *testing.T) {
	s := openSmallStore(t, "copies=hot:1 compression=zstd-1", true)
	s.must(s.put("deleted", "", randomMiB(8)))
	s.remove("deleted")
	upload := func(name string, data []byte) error {
		f := s.create(name, "trash=off")
		_, err := httpdoor.Receive(t.Context(), f, 0, bytes.NewReader(data), int64(len(data)))
		return errors.Join(err, f.Sync(t.Context(), false), f.Close())
	}
	data := randomMiB(24)
	if err := upload("random", data); !errors.Is(err, fsapi.NoSpace) {
		t.Errorf("24 MiB were uploaded to a store of 16: %v", err)
	}
	s.wantTrash("deleted")
	s.remove("random")

	data = randomMiB(24)
	for off := 0; off < len(data); off += 8 << 10 {
		clear(data[off:][:4<<10])
	}
	s.must(upload("compressible", data))
	s.wantTrash()
}

// Ransomware fills the store. The weekly snapshots hold little, and stay.
func TestSpaceOfProtectedSnapshotsHasFloor(t *testing.T) {
	s := openSmallStore(t, "copies=hot:1", true)
	s.setPolicy(fsapi.RootIno, "copies=hot:1 trash=off")
	sizes := map[int]int{-10: 1, -9: 6}
	for day := -10; day < 0; day++ {
		name := fmt.Sprint("day", day)
		s.must(s.put(name, "", randomMiB(sizes[day])))
		_, err := s.vol.CreateSnapshot(t.Context(), volumes.Admin, vfs.Snapshot{Name: policy.SlotName(time.Now().AddDate(0, 0, day).Truncate(time.Hour)), Auto: true})
		s.must(err)
		s.remove(name)
	}
	_, err := s.store.Volumes.SetSchedule(t.Context(), api.ScheduleSet{Daily: new(14), GivesWay: new(true), Protected: new(true)})
	s.must(err)
	s.wantRoom(15)
	if list, err := s.vol.Snapshots(t.Context()); err != nil || list[0].ID != 1 || list[1].ID != 3 {
		t.Errorf("only the second snapshot had to go: %+v, %v", list, err)
	}
}
