package transfer_test

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/client/exclude"
	"github.com/strakefs/strake/internal/client/transfer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/model"
)

// migration is a copy with a journal, which is run again and again.
type migration struct {
	*testing.T
	transfer.Options
	from, journal string
}

func newMigration(t *testing.T, dest transfer.Tree, files map[string]string) *migration {
	m := &migration{T: t, from: t.TempDir(), journal: filepath.Join(t.TempDir(), "journal")}
	m.Options = transfer.Options{Sources: source(transfer.NewLocal(m.from)), Dest: dest}
	writeFiles(t, m.from, files)
	return m
}

func (m *migration) by(do func(*testing.T, transfer.Options) *transfer.Run) *transfer.Run {
	m.Helper()
	var err error
	m.Journal, err = transfer.OpenJournal(m.journal, "this", m.DryRun)
	must(m, err)
	defer func() { must(m, m.Journal.Close()) }()
	return do(m.T, m.Options)
}

// sh runs a script in the source.
func (m *migration) sh(script string) {
	m.Helper()
	cmd := exec.CommandContext(m.Context(), "sh", "-ec", script)
	cmd.Dir = m.from
	if out, err := cmd.CombinedOutput(); err != nil {
		m.Fatalf("%s: %v: %s", script, err, out)
	}
}

func differences(r *transfer.Run) (list []string) {
	for _, d := range r.Differences() {
		list = append(list, d.Path+" "+string(d.Kind))
	}
	return list
}

// A migration names what the source has deleted, and on request removes that and nothing else.
func TestLeftovers(t *testing.T) {
	c := server(t)
	put := func(p string) {
		must(t, c.Batch(t.Context(), "", api.BatchOp{Op: "put", Path: p, Data: []byte("mine"), Parents: true}))
	}
	m := newMigration(t, transfer.NewRemote(c, "", "/"), map[string]string{
		"db": "", "db-wal": "", "edited": "", "gone/a": "", "gone/deep/b": "", "merged/a": "", "used/a": "", "skipped/a.tmp": "",
	})
	m.sh("ln -s db link; ln db hard")
	put("/before")
	put("/merged/mine")
	m.by(run)
	put("/edited")
	put("/used/mine")
	m.sh("rm -r db-wal edited gone merged used skipped link hard")
	m.Exclude = &exclude.List{}
	must(t, m.Exclude.Add("*.tmp"))

	all := paths(t, m.Dest)
	want := []string{
		"before extra", "db-wal leftover", "edited extra", "gone leftover", "gone/a leftover", "gone/deep leftover", "gone/deep/b leftover", "hard leftover",
		"link leftover", "merged extra", "merged/a leftover", "merged/mine extra", "skipped extra", "used extra", "used/a leftover", "used/mine extra",
	}
	r := m.by(copied)
	equal(t, "named by the copy", differences(r), want)
	equal(t, "failures of the copy", r.Failed.Load(), 0)
	must(t, r.Verify(t.Context()))
	equal(t, "named by the verification", differences(r), want)
	equal(t, "failures of the verification", r.Failed.Load(), 9)

	m.Delete, m.DryRun = true, true
	equal(t, "deleted by a dry run", m.by(run).Deleted.Load(), 6)
	equal(t, "after a dry run", paths(t, m.Dest), all)
	m.DryRun = false
	equal(t, "deleted", m.by(run).Deleted.Load(), 6)
	equal(t, "the copy", paths(t, m.Dest), []string{"before", "db", "edited", "merged", "merged/mine", "skipped", "skipped/a.tmp", "used", "used/mine"})

	m.sh("rm db")
	m.by(func(t *testing.T, o transfer.Options) *transfer.Run {
		r, err := transfer.New(t.Context(), o)
		must(t, err)
		if err := r.Copy(t.Context()); !errors.Is(err, fsapi.Invalid) || r.Deleted.Load() != 0 {
			t.Errorf("an empty source: %v", err)
		}
		return r
	})
}

// observed is a destination that calls a function before it is changed.
type observed struct {
	transfer.Tree
	before func(changes []*transfer.Change)
}

func (o observed) Apply(ctx context.Context, changes ...*transfer.Change) {
	o.before(changes)
	o.Tree.Apply(ctx, changes...)
}

// A run that is killed right after a change has recorded it.
func TestJournalComesFirst(t *testing.T) {
	dest := transfer.NewRemote(server(t), "", "/")
	m := newMigration(t, dest, map[string]string{"stays": "", "wal": ""})
	var atKill []byte
	m.Dest = observed{dest, func(changes []*transfer.Change) {
		for _, c := range changes {
			if len(c.Steps) > 0 && c.Steps[0].Path == "wal" {
				atKill, _ = os.ReadFile(m.journal)
			}
		}
	}}
	m.by(run)
	must(t, os.WriteFile(m.journal, atKill, 0o600))
	m.sh("rm wal")
	equal(t, "differences", differences(m.by(copied)), []string{"wal leftover"})
}

// The journal of release 0.13.0 spares the next run from reading the files, and counts them as brought.
func TestFormerJournal(t *testing.T) {
	m := newMigration(t, transfer.NewRemote(server(t), "", "/"), map[string]string{"stays": "stays", "wal": "wal"})
	run(t, m.Options)
	text := "strake copy journal 1 " + hex.EncodeToString([]byte("this")) + "\n"
	for e, err := range m.Sources[0].Tree.List(t.Context(), "") {
		must(t, err)
		sum := sha256.Sum256(fmt.Appendf(nil, "path\x00%s\x00%d\x00%d\x00%d", e.Path, e.Size, e.Mtime.UnixNano(), e.Ctime.UnixNano()))
		key := hex.EncodeToString(sum[:16])
		text += fmt.Sprintf("%s %08x\n", key, crc32.Checksum([]byte(key), crc32.MakeTable(crc32.Castagnoli)))
	}
	must(t, os.WriteFile(m.journal, []byte(text), 0o600))
	read := int64(0)
	m.Sources = source(counted{m.Sources[0].Tree, &read})
	m.by(copied)
	equal(t, "bytes read", read, 0)
	m.sh("rm wal")
	equal(t, "differences", differences(m.by(copied)), []string{"wal leftover"})
}

// Sources that share a directory do not take each other's files for leftovers.
func TestSourcesInOneDirectory(t *testing.T) {
	m := newMigration(t, transfer.NewRemote(server(t), "", "/"), map[string]string{"x/a": "", "x/both/a": "", "y/b": "", "y/both/b": "", "y/both/old": "", "z/c": ""})
	m.Sources = source(transfer.NewLocal(m.from+"/x"), transfer.NewLocal(m.from+"/y"))
	m.Sources = append(m.Sources, transfer.Source{Tree: transfer.NewLocal(m.from + "/z"), Into: "z"})
	m.Delete = true
	m.by(run)
	m.sh("rm y/both/old")
	equal(t, "differences", differences(m.by(run)), nil)
	equal(t, "the copy", paths(t, m.Dest), []string{"a", "b", "both", "both/a", "both/b", "z", "z/c"})
}

// Hard links follow the source, and content that the destination has under any name is not copied again.
func TestHardLinksBetweenRuns(t *testing.T) {
	for _, dest := range destinations(t) {
		m := newMigration(t, dest, map[string]string{"m/a": "aaa", "m/b": "bbb", "m/c": "ccc"})
		m.Delete = true
		for _, step := range []struct {
			script string
			files  int64
		}{
			{"true", 3},
			{"cp -al m earlier; cp -al m z", 0},
			{"cp -p m/a new; mv new m/a", 1}, // broken, and the two look alike
			{"chmod 600 m/a", 0},
			{"ln -f m/a z/a; rm earlier/a", 0},
			{"ln -f m/c earlier/b", 0}, // it has the size and time of what it replaces
			{"rm -r earlier", 0},
			{"cp -p m/c time; echo -n CCC >m/c; touch -r time m/c; rm time; ln m/c d", 1},
		} {
			m.sh(step.script)
			equal(t, dest.String()+": files copied after "+step.script, m.by(run).Files.Load(), step.files)
			equal(t, dest.String()+": after "+step.script, picture(t, dest), picture(t, m.Sources[0].Tree))
		}
	}
}

// Without a journal, too, a link to a file of the same size and time does not spread the content that it replaces.
func TestLinkReplacesItsLike(t *testing.T) {
	for _, dest := range destinations(t) {
		m := newMigration(t, dest, map[string]string{"a": "aaa", "b": "bbb"})
		run(t, m.Options)
		m.sh("ln -f b a")
		run(t, m.Options)
		equal(t, dest.String(), picture(t, dest), picture(t, m.Sources[0].Tree))
	}
}

// A directory of several pages is changed while it is listed.
func TestLargeDirectory(t *testing.T) {
	c, files := realServer(t, "trash=1d"), map[string]string{}
	for i := range 2500 {
		files[fmt.Sprintf("#%04d", i)] = ""
	}
	m := newMigration(t, transfer.NewRemote(c, "", "/"), files)
	m.Delete = true
	copied(t, m.Options)
	for i := range 2500 {
		if name := filepath.Join(m.from, fmt.Sprintf("#%04d", i)); i%3 == 0 {
			must(t, os.Rename(name, name+"x"))
		} else if i%3 == 1 {
			must(t, os.WriteFile(name, []byte("other"), 0o644))
		}
	}
	r := run(t, m.Options)
	equal(t, "copied, unchanged and deleted", []int64{r.Files.Load(), r.Same.Load(), r.Deleted.Load()}, []int64{834 + 833, 833, 834})
}

// restarting is a volume that loses what was written through a handle and not synced, as if its server
// restarted after every request.
type restarting struct{ vfs.FS }

type volatileFile struct {
	vfs.File
	lose func() // nil: nothing is unsynced
}

func (r restarting) Open(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (vfs.File, error) {
	f, err := r.FS.Open(ctx, c, ino, flags)
	if err != nil || flags&vfs.OpenWrite == 0 {
		return f, err
	}
	a, err := f.Attr(ctx)
	return &volatileFile{f, func() { _, _ = r.Setattr(ctx, c, ino, vfs.SetAttr{Size: &a.Size}) }}, err
}

func (f *volatileFile) Sync(ctx context.Context, dataOnly bool) error {
	f.lose = nil
	return f.File.Sync(ctx, dataOnly)
}

func (f *volatileFile) Close() error {
	if f.lose != nil {
		f.lose()
	}
	return f.File.Close()
}

// A file that takes several requests has all its parts, whenever the server restarts.
func TestRestartBetweenParts(t *testing.T) {
	m := newMigration(t, transfer.NewRemote(serve(t, restarting{model.New(model.Options{})}), "", "/"), map[string]string{"sparse": "first"})
	m.sh("truncate -s 1M sparse; echo last >>sparse")
	run(t, m.Options)
}

// interrupted is a destination that ends the run when a second large file is begun.
type interrupted struct {
	transfer.Tree
	writes *int
	cancel func()
}

func (i interrupted) Write(ctx context.Context, p string, from transfer.Reader, tick func(int64)) error {
	if *i.writes++; *i.writes == 2 {
		i.cancel()
	}
	return i.Tree.Write(ctx, p, from, tick)
}

// An interruption costs only the large files that are under way.
func TestFinishedFilesStay(t *testing.T) {
	dest, large := transfer.NewRemote(server(t), "", "/"), string(make([]byte, 1<<20))
	m := newMigration(t, dest, map[string]string{"a": large, "b": large})
	ctx, cancel := context.WithCancel(t.Context())
	r, err := transfer.New(ctx, transfer.Options{Sources: m.Sources, Dest: interrupted{dest, new(int), cancel}, Workers: 1})
	must(t, err)
	if err := r.Copy(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("interrupted: %v", err)
	}
	equal(t, "the copy", paths(t, dest), []string{"a"})
}

// writtenTo is a destination whose changes go to another tree.
type writtenTo struct {
	transfer.Tree
	other transfer.Tree
}

func (w writtenTo) Apply(ctx context.Context, changes ...*transfer.Change) {
	w.other.Apply(ctx, changes...)
}

// Without a server a run ends with one error.
func TestServerGone(t *testing.T) {
	m := newMigration(t, transfer.NewRemote(server(t), "", "/"), map[string]string{"a": "", "b/c": ""})
	m.Dest = writtenTo{m.Dest, transfer.NewRemote(client.Dial("", "", t.TempDir()), "", "/")}
	r, err := transfer.New(t.Context(), m.Options)
	must(t, err)
	if err := r.Copy(t.Context()); !errors.Is(err, client.ErrNoServer) || r.Failed.Load() > 0 {
		t.Errorf("%v, and the failures %v", err, r.Failures())
	}
}
