//go:build linux

package model

import (
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
)

// The directories at the root, each of which is an S3 bucket, and the file that NBD serves.
const (
	versionsDir  = "/versions" // may keep versions; has no subdirectories
	quotaDir     = "/quota"    // may have a quota; has no subdirectories
	snapshotsDir = "/.strake/snapshots/"
	diskPath     = "/.nbd/disk"
	diskSize     = 1 << 20
)

var (
	plainDirs = []string{"/one", "/two", "/three"}
	topDirs   = append([]string{versionsDir, quotaDir}, plainDirs...)
)

// file is an inode. Hard links share one.
type file struct {
	attributes
	data     []byte // is replaced, never changed in place
	retained bool
	unsynced bool   // written without fsync: a crash of the writer's own process may lose that
	keptBy   *mount // the remote mount that made all unsynced writes, and so keeps them through a server's crash; or nil
	charged  bool   // has had a name in quotaDir, so that its quota may apply
	writer   writer
	chunks   []string // ids; only of a file in a snapshot, which the store does not explain later
}

// writer is who last wrote a file. That decides whether a mount keeps it as a version.
type writer int

const (
	unknownWriter writer = iota // a mount, a copy or a restore, or outside versioning: either is right
	requestWriter               // S3, or in a bucket with versioning WebDAV, REST or a command
)

// noncurrent is an old version.
type noncurrent struct {
	data     []byte
	optional bool // the store need not have kept it
}

// tree is what a snapshot keeps. Directories are implied by the paths.
type tree struct {
	files    map[string]*file
	symlinks map[string]string       // targets
	policies map[string]string       // copies that a directory asks for itself
	versions map[string][]noncurrent // noncurrent S3 versions of a path, the oldest first
	// versioning says that versionsDir keeps versions.
	versioning bool
	trashOff   bool
}

// trashed is a deleted file that can be restored.
type trashed struct {
	ino  uint64
	file *file
}

// state is the reference model of a volume.
type state struct {
	tree
	snapshots map[string]tree
	trash     map[string]trashed // by the path that the file had
	quota     int                // of quotaDir in bytes; 0: none
	// charges is the sum of all bytes that quotaDir was ever asked to hold. Below the quota,
	// nothing may be refused; above it, the model does not say what fits.
	charges int
	etags   map[string][]byte // content that S3 served, by path and ETag
	user    user
}

func newState(copies string) *state {
	return &state{
		tree:      tree{files: map[string]*file{}, symlinks: map[string]string{}, policies: map[string]string{"/": copies}, versions: map[string][]noncurrent{}},
		snapshots: map[string]tree{}, trash: map[string]trashed{}, etags: map[string][]byte{},
	}
}

// withSnapshots is the files of the volume and of its snapshots, by their paths at a door.
func (s *state) withSnapshots() map[string]*file {
	all := maps.Clone(s.files)
	for name, t := range s.snapshots {
		for p, f := range t.files {
			all[snapshotsDir+name+p] = f
		}
	}
	return all
}

// clone copies the tree with its hard links.
func (t tree) clone() tree {
	c := t
	c.files, c.symlinks, c.policies, c.versions = map[string]*file{}, maps.Clone(t.symlinks), maps.Clone(t.policies), map[string][]noncurrent{}
	copies := map[*file]*file{}
	for p, f := range t.files {
		if copies[f] == nil {
			copies[f] = &file{attributes: f.attributes, data: f.data, charged: f.charged}
		}
		c.files[p] = copies[f]
	}
	for p, v := range t.versions {
		c.versions[p] = slices.Clone(v)
	}
	return c
}

func sorted[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }

func below(p, dir string) bool { return p == dir || strings.HasPrefix(p, dir+"/") }

// under lists the files below a directory.
func (t tree) under(dir string) []string {
	return slices.DeleteFunc(sorted(t.files), func(p string) bool { return !below(p, dir) })
}

// symlinksUnder lists the symbolic links below a directory.
func (t tree) symlinksUnder(dir string) []string {
	return slices.DeleteFunc(sorted(t.symlinks), func(p string) bool { return !below(p, dir) })
}

// names lists the hard links of a file.
func (t tree) names(f *file) []string {
	return slices.DeleteFunc(sorted(t.files), func(p string) bool { return t.files[p] != f })
}

// retained reports whether any of the paths is a file under retention.
func (t tree) retained(paths ...string) bool {
	return slices.ContainsFunc(paths, func(p string) bool { return t.files[p] != nil && t.files[p].retained })
}

// put gives a file a name.
func (t tree) put(p string, f *file) {
	t.files[p] = f
	f.charged = f.charged || below(p, quotaDir)
}

func (t tree) versioned(p string) bool { return t.versioning && below(p, versionsDir) }

// isMount reports whether a door writes files in many steps, and not each in one request.
func isMount(door string) bool {
	return !slices.Contains([]string{"s3", "webdav", "rest", "cli"}, door)
}

// supersede keeps the content of a path as a noncurrent version, before a door replaces, renames or
// deletes it. A mount need not keep what a mount wrote: that may be a temporary file, or a part of the same save.
func (t tree) supersede(door, p string, optional bool) {
	if f := t.files[p]; f != nil && t.versioned(p) {
		t.versions[p] = append(t.versions[p], noncurrent{f.data, optional || isMount(door) && f.writer != requestWriter})
	}
}

// writerAt is the writer of a file that a door has written at a path.
func (t tree) writerAt(door, p string) writer {
	if door == "s3" || t.versioned(p) && !isMount(door) {
		return requestWriter
	}
	return unknownWriter
}

// copiesAt is the policy that holds at a path.
func (t tree) copiesAt(p string) string {
	for t.policies[p] == "" {
		p = path.Dir(p)
	}
	return t.policies[p]
}

// strength is how many drives of each tier must fail before the tier loses data with these
// copies. Evictable ones do not count. Files that share content may have another layout than
// their own policy's, but not a weaker one.
func strength(copies string) map[string]int {
	drives := map[string]int{}
	for c := range strings.SplitSeq(copies, ",") {
		if tier, layout, _ := strings.Cut(c, ":"); !strings.HasSuffix(layout, ":evictable") {
			parts, needed := parseLayout(layout)
			drives[tier] = parts - needed + 1
		}
	}
	return drives
}

// parseLayout reads "2" replicas or "4+2" shards: how many parts there are, and how many a reader needs.
func parseLayout(layout string) (parts, needed int) {
	first, second, shards := strings.Cut(layout, "+")
	k, _ := strconv.Atoi(first)
	if m, _ := strconv.Atoi(second); shards {
		return k + m, k
	}
	return k, 1
}

// patched is data after a write at an offset.
func patched(data []byte, off int, b []byte) []byte {
	out := resized(data, max(len(data), off+len(b)))
	copy(out[off:], b)
	return out
}

// resized is a copy of data that is cut, or filled with zeros.
func resized(data []byte, size int) []byte {
	out := make([]byte, size)
	copy(out, data)
	return out
}
