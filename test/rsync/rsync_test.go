//go:build linux

package rsync

import (
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/test/harness"
)

var seedsFlag = flag.String("seeds", "1 12", `the seeds to run, as "N" or "FROM TO"; any 12 in a row try every damage in every way to copy`)

func TestSeeds(t *testing.T) {
	harness.Slow(t)
	harness.FUSE(t)
	harness.Tool(t, "rsync")
	var from, to int
	if n, _ := fmt.Sscan(*seedsFlag, &from, &to); n == 0 || from < 0 {
		t.Fatalf("-seeds %q: want a number, or two", *seedsFlag)
	}
	s := serve(t)
	for seed := from; seed <= max(from, to); seed++ {
		way := []string{syncIn, syncOut, migrate}[seed%3]
		t.Run(fmt.Sprint(seed, "-", way), func(t *testing.T) {
			t.Parallel()
			newTrial(t, s, way, seed).story(seed)
		})
	}
}

func (r *trial) story(seed int) {
	if seed%5 < 2 {
		r.chooseExcludes()
	}
	r.args = append(r.args, fmt.Sprint("--workers=", pick(r.generator, 1, 2, 8, 8)))
	r.populate()
	if r.oneIn(2) {
		r.killDuringData()
	}
	r.copy()

	r.change(20)
	replies := r.copy().traffic.replies
	r.copyUnchanged()

	r.change(20)
	r.killDuringData()
	after := r.IntN(1000) * replies / 1000
	r.interrupt(func(p progress) bool { return p.replies > after })
	r.copy()

	r.copyNewLinks()
	r.addVictims()
	r.copy("--verify")
	r.verifyDamages(seed)
	if r.way == migrate || r.excludes != nil {
		r.keepForeign()
	}
}

func (r *trial) chooseExcludes() {
	r.excludes = []string{"--exclude=+ keep.tmp", "--exclude=*.tmp"}
	for range 2 {
		r.excludes = append(r.excludes, "--exclude="+pick(r.generator, "cache/", "/a", "/*/b", "[A-B]", "caf?", "a/**", "**/.hidden/***", "f*[1-4]"))
	}
}

// killDuringData kills a run that has not yet sent all of a new file.
func (r *trial) killDuringData() {
	size := batchLimit + r.IntN(batchLimit)
	path := fmt.Sprint(r.root, "/new", r.Uint32())
	r.note("write", path)
	must(r.t, os.WriteFile(path, r.bytes(size), 0o644))
	r.touch(path)
	after := r.IntN(size)
	if rep := r.interrupt(func(p progress) bool { return p.bytes > after }); rep.exit != -1 {
		r.t.Fatalf("the run ended before it had copied %q:\n%s", path, rep.output)
	}
}

// interrupt kills a run once stop holds. Every file must then have its old or its new content.
// The source may change before the next run.
func (r *trial) interrupt(stop func(progress) bool) report {
	before, source := walk(r.t, r.dest), walk(r.t, r.root)
	rep := r.run(stop)
	for path, e := range walk(r.t, r.dest) {
		old, was := before[path]
		wanted, is := source[path]
		if (was || is) && e.fileType() == unix.S_IFREG && e.Content != old.Content && e.Content != wanted.Content {
			r.t.Fatalf("%q after a kill:\n   now: %v\nbefore: %v\nsource: %v", path, e, old, wanted)
		}
	}
	r.change(pick(r.generator, 0, 8))
	return rep
}

// copyUnchanged requires that a run without changes at the source writes nothing.
func (r *trial) copyUnchanged() {
	before := walk(r.t, r.dest)
	rep := r.run(nil)
	if rep.exit != 0 || rep.Files+rep.Bytes+rep.Directories+rep.Links+rep.Other+rep.Attributes+rep.Deleted != 0 {
		r.t.Fatalf("a run without changes, exit status %d:\n%s", rep.exit, rep.output)
	}
	r.requireUntouched(before)
}

func (r *trial) requireUntouched(before listing) {
	r.t.Helper()
	after := walk(r.t, r.dest)
	if paths := unlike(before, after); paths != nil {
		r.t.Fatalf("the run changed %q", paths)
	}
	for path, e := range after {
		probed := path == "." && r.way == syncOut // a temporary file there shows what the file system can store
		if !probed && (e.inode != before[path].inode || e.ctime != before[path].ctime) {
			r.t.Fatalf("the run wrote %q", path)
		}
	}
}

// copyNewLinks requires that new names of old files cost no content.
func (r *trial) copyNewLinks() {
	dir := r.find(fs.FileMode.IsDir)
	if dir == "" || r.excludes != nil { // under a new name, an excluded file may have to be copied
		return
	}
	r.linkTree(dir)
	if rep := r.copy(); rep.Bytes != 0 {
		r.t.Fatalf("content was copied after cp -al:\n%s", rep.output)
	}
}

// keepForeign puts a file that is excluded, or that the migration did not bring, into the copies.
// It must stay, even when the source loses its directory.
func (r *trial) keepForeign() {
	dirs := r.want.matching(func(e entry) bool { return e.fileType() == unix.S_IFDIR })
	dir := pick(r.generator, dirs...)
	r.note("plant a foreign file in", dir)
	for _, root := range []string{r.dest, r.reference} {
		path := filepath.Join(root, dir, foreign)
		must(r.t, os.WriteFile(path, []byte("not from the source"), 0o644))
		setMtime(r.t, path, unix.Timespec{Sec: 1})
	}
	if top, _, _ := strings.Cut(dir, "/"); top != "." {
		r.note("delete", top)
		must(r.t, os.RemoveAll(filepath.Join(r.root, top)))
	}
	r.copy()
}
