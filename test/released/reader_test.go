package released

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/strakefs/strake/test/harness"
)

// These tests hold docs/internals/formats.md to the product: reader/read.py knows only what that page says.
// If one fails after a change of the format, change the page first, and then the reader from the page.

// python is Debian's, which has the libraries that tools/needs installs.
const python = "/usr/bin/python3"

// reader runs reader/read.py on drives that have been moved out of their data directory.
type reader struct {
	*store
	unlock []string // the flag for the password or the key file
	drives []string
}

func needReader(t *testing.T) {
	t.Helper()
	harness.Slow(t)
	harness.Root(t)
	if exec.Command(python, "-c", "import argon2, crc32c, cryptography, nacl, zstandard").Run() != nil {
		harness.Missing(t, "a Python library of reader/read.py")
	}
}

func newReader(s *store, drives string, unlock ...string) *reader {
	s.Helper()
	r, apart := &reader{store: s, unlock: unlock}, s.TempDir()
	for _, d := range s.glob(filepath.Join(s.dir, drives)) {
		to := filepath.Join(apart, filepath.Base(d))
		s.must(os.Rename(d, to))
		r.drives = append(r.drives, to)
	}
	return r
}

// glob returns at least one path.
func (s *store) glob(pattern string) []string {
	s.Helper()
	found, _ := filepath.Glob(pattern)
	if len(found) == 0 {
		s.Fatal("there is no", pattern)
	}
	return found
}

// read extracts the tree that a record is named after into the directory out.
func (r *reader) read(name string) ([]byte, error) {
	r.must(os.RemoveAll(r.dir + "/out"))
	args := append([]string{"reader/read.py", "--to", r.dir + "/out"}, r.unlock...)
	if snapshot, ok := strings.CutPrefix(name, "snapshot-"); ok {
		args = append(args, "--snapshot", snapshot)
	} else if name != "mnt" {
		args = append(args, "--volume", name)
	}
	return exec.Command(python, append(args, r.drives...)...).CombinedOutput()
}

func (r *reader) reads(name string) {
	r.Helper()
	if out, err := r.read(name); err != nil {
		r.Fatalf("%s: %v\n%s", name, err, out)
	}
	r.compareExtracted(filepath.Join(r.record, name+".txt"), "out")
}

func (r *reader) readsAll() {
	r.Helper()
	for _, record := range r.glob(r.record + "/*.txt") {
		if name := strings.TrimSuffix(filepath.Base(record), ".txt"); name != "site" { // another store
			r.reads(name)
		}
	}
}

func (r *reader) fails(want string) {
	r.Helper()
	if out, err := r.read("mnt"); err == nil || !bytes.Contains(out, []byte(want)) {
		r.Errorf("got %v, want a failure with %q:\n%s", err, want, out)
	}
}

func TestReaderReadsReleases(t *testing.T) {
	needReader(t)
	for _, archive := range append(sample(t, "*/*-*ed.tar.gz"), sample(t, "*/cluster.tar.gz")...) {
		name := strings.TrimSuffix(archive, ".tar.gz")
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			record, _, _ := strings.Cut(name, "-")
			s := &store{T: t, bin: programs(t), dir: t.TempDir(), record: record}
			unpack(t, archive, s.dir)
			switch filepath.Base(name) {
			case "cluster":
				newReader(s, "n[123].disk", "--password-file", s.dir+"/n1/password").readsAll()
			case "dir-stopped":
				newReader(s, "dir/drives/*", "--key-file", s.dir+"/keep/keyfile").readsAll()
			case "dir-killed":
				r := newReader(s, "dir/drives/*", "--password-file", s.dir+"/dir/password")
				r.loseFirstShard()
				r.reads("mnt")
				s.must(os.WriteFile(s.dir+"/dir/password", []byte("another password"), 0o600))
				r.fails("wrong password")
			default:
				newReader(s, "objects", "--password-file", s.dir+"/password").reads("mnt")
			}
		})
	}
}

// loseFirstShard removes a drive that holds the start of the newest erasure-coded segment. Older ones may be garbage.
func (r *reader) loseFirstShard() {
	r.Helper()
	shard := slices.MaxFunc(r.glob(filepath.Dir(r.drives[0])+"/*/shd/*/*-00"), func(a, b string) int {
		return strings.Compare(filepath.Base(a), filepath.Base(b))
	})
	r.must(os.RemoveAll(filepath.Join(shard, "../../..")))
}

// damage changes a byte in the middle of each file of a drive that matches.
func (r *reader) damage(drive, pattern string) {
	r.Helper()
	for _, path := range r.glob(filepath.Join(filepath.Dir(r.drives[0]), drive, pattern)) {
		data, err := os.ReadFile(path)
		r.must(err)
		data[len(data)/2]++
		r.must(os.Remove(path))
		r.must(os.WriteFile(path, data, 0o600))
	}
}

func TestReaderReadsNewDrives(t *testing.T) {
	needReader(t)
	harness.FUSE(t)
	t.Parallel()
	s := newStore(t)
	s.begin("serve", "--listen", "off", "--mount", s.dir+"/mnt")
	for _, d := range []string{"d2", "d3", "d4"} {
		s.strake("drive", "add", d, s.data+"/drives/"+d, "--tier", "warm", "--reserve", "0")
	}
	s.strake("policy", "set", "/", "copies=warm:2+1")
	s.strake("volume", "create", "second", "--cipher", "xchacha20-poly1305", "--hash", "sha256", "--policy", "copies=warm:3")
	s.strake("volume", "create", "plain", "--cipher", "none", "--hash", "blake3", "--policy", "copies=warm:3")
	for _, v := range []string{"second", "plain"} {
		s.strake("mount", s.dir+"/"+v, "-V", v)
		s.fill(v, v)
	}
	s.fill("main", "mnt")
	s.strake("snapshot", "create", "first")
	s.change()
	s.recordTrees("mnt", "second", "plain", "mnt/.strake/snapshots/first")
	s.stop()

	r := newReader(s, "data/drives/*", "--password-file", s.data+"/password")
	for _, pattern := range []string{"seg/*/*", "meta/keyring", "meta/[bc]/*"} {
		r.damage("d2", pattern) // the first one that the reader tries
	}
	r.damage("*", "shd/*/*-00")
	r.readsAll()
	r.damage("*", "shd/*/*-02")
	r.fails("no intact copy of chunk")
}

// TestReaderReadsNewBucket reads tables, and the batches of the journal that follow them.
func TestReaderReadsNewBucket(t *testing.T) {
	needReader(t)
	harness.FUSE(t)
	t.Parallel()
	s := newStore(t)
	s.must(os.Mkdir(s.dir+"/objects", 0o700))
	serve := []string{"serve", "--listen", "off", "--mount", s.dir + "/mnt", "--bucket", "file://" + s.dir + "/objects"}
	s.begin(serve...)
	s.fill("main", "mnt")
	s.stop()
	s.glob(s.dir + "/objects/meta/table/*")
	s.begin(serve...)
	s.change()
	s.recordTrees("mnt")
	s.server.Kill()
	newReader(s, "objects", "--password-file", s.data+"/password").readsAll()
}

func newStore(t *testing.T) *store {
	t.Helper()
	dir, err := os.MkdirTemp("", "strake") // short, for the path of a socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	s := &store{T: t, bin: programs(t), dir: dir, record: dir, data: dir + "/data"}
	for _, m := range []string{"mnt", "second", "plain"} {
		s.must(os.Mkdir(filepath.Join(dir, m), 0o755))
	}
	return s
}

// fill writes a small and a large file with each compression. The large one has repetitions of many lengths and distances.
func (s *store) fill(volume, mount string) {
	s.Helper()
	for i, compression := range []string{"none", "s2", "zstd-3", "auto"} {
		dir := filepath.Join(s.dir, mount, compression)
		s.must(os.Mkdir(dir, 0o755))
		s.strake("policy", "set", "-V", volume, "/"+compression, "compression="+compression)
		source := rand.NewChaCha8([32]byte{byte(i)})
		random, data := rand.New(source), make([]byte, 300<<10)
		source.Read(data)
		for len(data) < 500<<10 { // near repetitions, which a block can use, and far ones with little between them
			from := len(data) - 600 - random.IntN(1<<random.IntN(14))
			data = fmt.Append(append(data, data[from:from+1<<random.IntN(10)]...), random.IntN(1<<random.IntN(30)))
		}
		data = append(data, bytes.Repeat(append(slices.Clone(data[:500]), make([]byte, 66<<10)...), 3)...)
		for len(data) < 768<<10 {
			from := random.IntN(len(data) - 1<<17)
			data = append(data, data[from:from+1<<random.IntN(18)]...)
			data = fmt.Append(data, random.Int())
		}
		s.must(os.WriteFile(dir+"/large", data, 0o644))
		s.must(os.WriteFile(dir+"/small", bytes.Repeat([]byte(compression), 100), 0o644))
	}
	s.strake("flush", "--copies")
}

// change leaves files with parts of chunks, a small write, and preallocated extents within and beyond the size.
func (s *store) change() {
	s.Helper()
	const keepSize = 1 // FALLOC_FL_KEEP_SIZE
	f, err := os.OpenFile(s.dir+"/mnt/s2/large", os.O_RDWR, 0)
	s.must(err)
	_, err = f.WriteAt(bytes.Repeat([]byte("changed "), 2000), 100_000)
	s.must(err)
	s.must(syscall.Fallocate(int(f.Fd()), 0, 2<<20, 1<<20))
	s.must(syscall.Fallocate(int(f.Fd()), keepSize, 4<<20, 1<<20))
	s.must(f.Sync())
	s.must(f.Close())
	s.must(os.Truncate(s.dir+"/mnt/zstd-3/large", 500_001))
	s.must(os.Link(s.dir+"/mnt/s2/small", s.dir+"/mnt/link"))
	s.must(os.Remove(s.dir + "/mnt/none/small"))
	s.strake("flush", "--copies")
}

// recordTrees records what mounts show, under the names that the releases use.
func (s *store) recordTrees(dirs ...string) {
	s.Helper()
	for _, dir := range dirs {
		tree, err := exec.Command(filepath.Join(s.bin, "tree"), filepath.Join(s.dir, dir)).Output()
		s.must(err)
		name := strings.Replace(dir, "mnt/.strake/snapshots/", "snapshot-", 1)
		s.must(os.WriteFile(filepath.Join(s.record, name+".txt"), tree, 0o600))
	}
}
