package buckets

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/servers"
)

// fullStore is a mounted server with an S3 bucket whose cap can be changed.
type fullStore struct {
	*machine
	url, dir, objects string
	flags             []string
	limit             atomic.Int64 // bytes
	metadataRefused   atomic.Bool  // whatever the limit
}

const fileBytes = 3 << 20

func newFullStore(t *testing.T) *fullStore {
	harness.Slow(t)
	harness.FUSE(t)
	t.Parallel()
	service := servers.S3(t)
	service.Bucket(t, bucketName)
	s := &fullStore{objects: filepath.Join(service.Dir, bucketName)}
	s.machine = newMachine(t, "AWS_ACCESS_KEY_ID="+service.AccessKey, "AWS_SECRET_ACCESS_KEY="+service.SecretKey,
		"AWS_EC2_METADATA_DISABLED=true", "STRAKE_PASSWORD_FILE="+tempFile(t, "the password of the store"))
	s.limit.Store(1 << 40)
	s.url = "s3://" + bucketName + "/store?path-style=true&region=" + region + "&endpoint=" + service.Like(t, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		limit := s.limit.Load()
		if s.metadataRefused.Load() && strings.Contains(r.URL.Path, "/store/meta/") {
			limit = 0
		}
		servers.CappedAt(limit, s.used)(w, r, next)
	})
	return s
}

func (s *fullStore) used() (n int64) {
	filepath.Walk(filepath.Join(s.objects, "store"), func(_ string, info fs.FileInfo, err error) error {
		if err == nil && !info.IsDir() {
			n += info.Size()
		}
		return nil
	})
	return n
}

func (s *fullStore) serve() {
	s.t.Helper()
	dir := s.t.TempDir()
	s.t.Cleanup(func() { exec.Command("umount", "-l", dir).Run() })
	s.dir = dir
	s.start(append([]string{"--mount", dir}, s.flags...)...)
}

func contentOf(seed string) []byte {
	var key [32]byte
	copy(key[:], seed)
	data := make([]byte, fileBytes)
	rand.NewChaCha8(key).Read(data)
	return data
}

func (s *fullStore) write(name, seed string) error {
	f, err := os.OpenFile(filepath.Join(s.dir, name), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(contentOf(seed))
	return errors.Join(err, f.Sync(), f.Close())
}

func (s *fullStore) create(names ...string) {
	s.t.Helper()
	for _, name := range names {
		must(s.t, s.write(name, name))
	}
}

func (s *fullStore) wantIntact(names ...string) {
	s.t.Helper()
	for _, name := range names {
		if got, err := os.ReadFile(filepath.Join(s.dir, name)); err != nil || !bytes.Equal(got, contentOf(name)) {
			s.t.Fatalf("%s is not intact: %v", name, err)
		}
	}
}

func (s *fullStore) wantFull(status string) {
	s.t.Helper()
	if err := s.write("refused", "refused"); !errors.Is(err, syscall.ENOSPC) {
		s.t.Fatalf("a write to a full store: %v", err)
	}
	os.Remove(filepath.Join(s.dir, "refused"))
	harness.Eventually(s.t, "status says so", func() error {
		if out, _ := s.try("status"); !strings.Contains(out, status) {
			return errors.New(out)
		}
		return nil
	})
}

func (s *fullStore) purge(names ...string) {
	s.t.Helper()
	for _, name := range names {
		must(s.t, os.Remove(filepath.Join(s.dir, name)))
	}
	s.run("trash", "empty")
}

// deleteWayOut fills the store with fill, and restarts it in both ways before it makes room.
func (s *fullStore) deleteWayOut(fill func(), status string) {
	s.create("a", "b", "c")
	s.run("flush", "--copies") // their segment must hold nothing else: there will be no room to compact it
	s.create("kept")
	s.run("snapshot", "create", "old")
	s.run("flush")
	fill()
	for _, stop := range []func(){func() { s.server.Kill() }, func() { s.server.Stop() }} {
		stop()
		s.serve()
		s.wantIntact("a", "kept")
		s.wantFull(status)
	}
	s.purge("a", "b", "c")
	s.run("snapshot", "remove", "old")
	s.run("gc", "--now")
	s.create("new")
	s.server.Kill()
	s.serve()
	s.wantIntact("kept", "new")
	s.run("fsck", "--online")
}

func (s *fullStore) exceedCap() { s.limit.Store(s.used() - fileBytes/2) }

// A bucket that is too full to record anything still gives up its quarantined data.
func TestCappedStoreReleasesQuarantine(t *testing.T) {
	s := newFullStore(t)
	s.flags = []string{"--bucket", s.url}
	s.serve()
	s.create("a", "b", "c")
	segments, image := filepath.Join(s.objects, "store", "drive", "seg"), filepath.Join(t.TempDir(), "seg")
	must(t, exec.Command("cp", "-a", segments, image).Run())
	s.purge("a", "b", "c")
	s.run("gc", "--now")
	s.create("kept")
	s.server.Stop()
	must(t, exec.Command("cp", "-aT", image, segments).Run())
	s.serve()
	s.run("quarantine", "list")
	s.run("flush")
	s.exceedCap()
	s.wantFull("in quarantine")
	if out, err := s.try("quarantine", "release"); err == nil || !strings.Contains(out+err.Error(), "strake gc --now") {
		t.Fatalf("the release: %s, %v", out, err)
	}
	s.run("gc", "--now")
	s.create("new")
	s.server.Kill()
	s.serve()
	s.wantIntact("kept", "new")
	s.run("fsck", "--online")
}

func TestCappedStore(t *testing.T) {
	s := newFullStore(t)
	var doors strings.Builder // none may need room to open
	for _, door := range []string{"nfs", "s3", "webdav"} {
		fmt.Fprintf(&doors, "[%s]\nlisten = \"127.0.0.1:0\"\n", door)
	}
	s.flags = []string{"--bucket", s.url, "--listen=127.0.0.1:0", "--config", tempFile(t, doors.String())}
	s.serve()
	s.run("drive", "add", "disk", t.TempDir(), "--tier=warm", "--no-mirror")
	must(t, os.Mkdir(filepath.Join(s.dir, "disk"), 0o700))
	s.run("policy", "set", "/disk", "copies=warm:1")
	s.create("disk/file")
	s.deleteWayOut(func() {
		s.exceedCap()
		s.server.Kill()
		s.serve()
		s.wantIntact("disk/file")
	}, "the bucket of the store is full")
	s.wantIntact("disk/file")
}

func TestCappedDrive(t *testing.T) {
	s := newFullStore(t)
	s.serve()
	s.run("drive", "add", "cloud", s.url, "--tier=cold")
	s.run("policy", "set", "/", "copies=cold:1")
	s.deleteWayOut(s.exceedCap, "nearly full")
}

// A machine is lost after it has deleted data, but before the bucket has taken the record of that.
func TestLostWhileMakingRoom(t *testing.T) {
	s := newFullStore(t)
	s.flags = []string{"--bucket", s.url}
	s.serve()
	s.create("deleted", "truncated", "replaced", "successor", "spare")
	s.metadataRefused.Store(true)
	before := s.used()
	must(t, os.Truncate(filepath.Join(s.dir, "truncated"), 0))
	must(t, os.Rename(filepath.Join(s.dir, "successor"), filepath.Join(s.dir, "replaced")))
	s.purge("deleted")
	s.run("gc")
	if s.used() < before {
		t.Fatal("data was deleted without --now")
	}
	s.refuses("3.0 MiB were freed", "gc", "--now")

	s.destroy()
	s.serve()
	s.wantIntact("truncated", "replaced", "successor")
	s.purge("spare")
	s.refuses("--take-over", "gc", "--now")
	s.refuses("3.0 MiB were freed", "gc", "--now", "--take-over")
	s.metadataRefused.Store(false)
	s.run("flush")
	must(t, s.write("again", "deleted")) // no duplicate of the data that is gone (D21)
	s.wantIntact("deleted")
}

// smallDisk mounts a file system. fill takes its last byte, as another program might.
func smallDisk(t *testing.T, mib int) (dir string, fill func()) {
	harness.Root(t)
	dir = t.TempDir()
	run(t, "mount", "-t", "tmpfs", "-o", fmt.Sprintf("size=%dm", mib), "tmpfs", dir)
	t.Cleanup(func() { exec.Command("umount", "-l", dir).Run() })
	return dir, func() { exec.Command("sh", "-c", `cat /dev/zero >>"$0"/filler`, dir).Run() }
}

func TestFullCacheDisk(t *testing.T) {
	s := newFullStore(t)
	disk, fill := smallDisk(t, 64)
	s.data, s.flags = filepath.Join(disk, "data"), []string{"--bucket", s.url}
	s.serve()
	s.create("a", "kept")
	must(t, s.server.Stop())
	fill()
	s.serve()
	fill()
	s.purge("a")
	s.run("gc", "--now")
	s.create("new")
	s.server.Kill()
	fill()
	s.serve()
	s.wantIntact("kept", "new")
}

func TestDriveFilledByAnotherProgram(t *testing.T) {
	s := newFullStore(t)
	disk, fill := smallDisk(t, 64)
	s.serve()
	s.run("drive", "add", "disk", filepath.Join(disk, "drive"), "--tier=warm", "--reserve=1MiB", "--no-mirror")
	s.run("policy", "set", "/", "copies=warm:1")
	s.deleteWayOut(fill, "nearly full")
}

// Disks of unequal size take what df offers, with all parts (D30).
func TestUnequalDisks(t *testing.T) {
	for _, copies := range []string{"warm:2+1", "warm:2"} {
		t.Run(copies, func(t *testing.T) {
			s := newFullStore(t)
			s.serve()
			for i, mib := range []int{20, 30, 50, 150} {
				disk, _ := smallDisk(t, mib)
				s.run("drive", "add", fmt.Sprint("disk", i), filepath.Join(disk, "drive"), "--tier=warm", "--reserve=4MiB", "--no-mirror")
			}
			s.run("policy", "set", "/", "copies="+copies)
			var st syscall.Statfs_t
			must(t, syscall.Statfs(s.dir, &st))
			offered, accepted := int(st.Bavail)*int(st.Bsize), 0
			for ; s.write(fmt.Sprint(accepted), fmt.Sprint(accepted)) == nil; accepted += fileBytes {
			}
			if accepted > offered || accepted < offered*9/10 {
				t.Fatalf("df offered %d bytes, and %d were accepted", offered, accepted)
			}
			s.run("flush", "--copies")
		})
	}
}

// Another program has taken the reserve, so that files which share their segments with live data free nothing.
func TestTrashStaysIfCompactionHasNoRoom(t *testing.T) {
	s := newFullStore(t)
	s.serve()
	disk, fill := smallDisk(t, 64)
	s.run("drive", "add", "disk", filepath.Join(disk, "drive"), "--tier=warm", "--reserve=1MiB", "--no-mirror")
	s.run("policy", "set", "/", "copies=warm:1", "chunking=fixed:256K")
	for i := range 10 {
		name := fmt.Sprint("deleted", i)
		s.create(name)
		must(t, os.WriteFile(filepath.Join(s.dir, fmt.Sprint("half", i)), contentOf(name)[:fileBytes/2], 0o600))
		must(t, os.Remove(filepath.Join(s.dir, name)))
	}
	s.run("flush")
	fill()
	if err := s.write("refused", "refused"); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("a write to a full disk: %v", err)
	}
	if out := s.run("trash", "list"); !strings.Contains(out, "deleted9") {
		t.Fatalf("the newest file has left the trash:\n%s", out)
	}
}
