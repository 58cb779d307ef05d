package sweep

import (
	"bytes"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
)

// trial is one life of a store after its faults.
type trial struct {
	*store
	faults []damage
	lost   []string // the paths that the first read could not get
}

func (r *trial) check(how end) {
	r.copyTree(r.root+".base", r.root)
	for _, d := range r.faults {
		r.apply(d)
	}
	if how == lost {
		r.recoverFromKit()
	} else if err := r.start(); err != nil {
		r.followAdvice(err)
	}
	// If a drive proves that changes after the last shipped one are lost, the server is read-only until the owner accepts that.
	if how == killed && r.hitsEngine() {
		if advice := takeOver.FindString(r.run("status")); advice != "" {
			r.run(strings.Fields(advice)...)
		}
	}
	r.lost = r.read(r.heldOnlyByFaults)

	// Deletions come before the scrub, while the damage may be unknown. They may refuse, but must keep what is good.
	r.try("gc", "--now")
	if strings.Contains(r.copies, "evictable") {
		r.try("evict", "--tier", "hot")
	}
	r.run("job", "start", "--wait", "scrub", "deep")
	r.run("debug", "quiesce")
	r.checkReports()

	// Only a repaired drive can stand in for the spare one, and for the data directory.
	if r.spare != "" && len(r.nodes) == 1 {
		r.run("drive", "remove", "--yes", r.spare)
	}
	r.stop()
	r.destroyDataDirs()
	if r.spare != "" {
		r.destroy(r.path(r.spare))
	}
	r.recoverFromKit()
	r.read(func(f file) bool { return slices.Contains(r.lost, f.path) })
}

var takeOver = regexp.MustCompile(`drive set \w+ --take-over`)

// hitsEngine reports whether a fault is in the database of a single server.
func (r *trial) hitsEngine() bool {
	return len(r.nodes) == 1 && slices.ContainsFunc(r.faults, func(d damage) bool { return strings.HasPrefix(d.file, "data0/meta/") })
}

// heldOnlyByFaults reports whether a damaged file had the only copy of a part of f.
func (r *trial) heldOnlyByFaults(f file) bool {
	if f.path == unshipped {
		return r.hitsEngine()
	}
	return r.spare == "" && slices.ContainsFunc(r.faults, func(d damage) bool {
		return strings.Contains(d.file, "/seg/") && strings.Contains(f.explained, path.Base(d.file))
	})
}

// followAdvice handles a refused start. That is right only where going on could drop the last changes, which the owner must decide.
func (r *trial) followAdvice(refusal error) {
	if !r.hitsEngine() || !strings.Contains(refusal.Error(), "strake fsck --rebuild") {
		r.t.Fatal(refusal)
	}
	r.kill()
	r.must(os.Rename(r.path("data0/meta"), r.path("data0/meta.damaged")))
	r.run("fsck", "--rebuild", "--config", r.config(0))
	r.must(r.start())
}

func (r *trial) recoverFromKit() {
	// Exit status 3 reports lost files, which the next read compares.
	if _, err := r.try("recover", r.root+".kit", "--yes"); err != nil && !strings.Contains(err.Error(), "exit status 3") {
		r.t.Fatal(err)
	}
	r.must(r.serve("--data", r.dataDir(0)).Ready())
}

// read compares all files, and returns the paths of those that fail with an error, as only those of mayFail may.
func (r *trial) read(mayFail func(file) bool) (failed []string) {
	r.t.Helper()
	for _, f := range r.files {
		got, err := r.try("cat", "-V", f.volume, f.path)
		switch {
		case !bytes.HasPrefix(f.content, []byte(got)), err == nil && len(got) != len(f.content):
			r.t.Fatalf("%s has wrong content", f.path)
		case err != nil && !mayFail(f):
			r.t.Fatalf("%s is lost: %v", f.path, err)
		case err != nil:
			failed = append(failed, f.path)
		}
	}
	return failed
}

var saysLost = regexp.MustCompile(`(?m)^problem: .*(cannot be read|damaged)`)

// checkReports checks that status reports damage only if a file is lost, and that fsck names exactly those files.
func (r *trial) checkReports() {
	damaged := slices.DeleteFunc(slices.Clone(r.lost), func(p string) bool { return p == unshipped }) // that one has left no trace
	if status := r.run("status"); saysLost.MatchString(status) != (len(damaged) > 0) {
		r.t.Fatalf("the lost files are %q, and status says:\n%s", damaged, status)
	}
	out, err := r.try("fsck", "--online")
	if (err != nil) != (len(damaged) > 0) {
		r.t.Fatalf("the lost files are %q, and fsck says: %v\n%s", damaged, err, out)
	}
	for _, f := range r.files {
		if strings.Contains(out, "/"+path.Base(f.path)) != slices.Contains(damaged, f.path) {
			r.t.Fatalf("the lost files are %q, and fsck says:\n%s", damaged, out)
		}
	}
}
