package remote_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/drive/drivetest"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/backend/drive/remote"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/transport/rpc"
)

const testID = 0x1234

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// machine is another machine with one drive, which can be started anew.
type machine struct {
	t     testing.TB
	fs    osfs.FS
	dir   string
	clock clock.Clock

	mu     sync.Mutex
	lender *remote.Server
	lanes  [2]*rpc.Client
	serve  sync.WaitGroup
	away   bool
}

func newMachine(t testing.TB) *machine {
	t.Helper()
	return newMachineOn(t, osfs.OS{})
}

func newMachineOn(t testing.TB, fsys osfs.FS) *machine {
	t.Helper()
	m := &machine{t: t, fs: fsys, dir: t.TempDir(), clock: clock.Real}
	must(t, dir.Init(osfs.OS{}, m.disk(), dir.Identity{ID: testID, Created: time.Unix(1_700_000_000, 0)}))
	m.start()
	t.Cleanup(func() { m.stop(true) })
	return m
}

func (m *machine) disk() string { return filepath.Join(m.dir, "disk") }

func (m *machine) start() {
	m.lender = remote.NewServer(remote.ServerOptions{FS: m.fs, FallbackTermDir: filepath.Join(m.dir, "terms"), Clock: m.clock})
	m.lender.SetOffers([]remote.Offer{{ID: testID, Name: "one", Path: m.disk()}})
	m.away = false
}

// stop stops the machine. clean: it closes its drives.
func (m *machine) stop(clean bool) {
	m.cut()
	m.serve.Wait()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.away = true
	if clean {
		must(m.t, m.lender.Close())
	}
}

// cut ends the connections.
func (m *machine) cut() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for i, c := range m.lanes {
		if c != nil {
			c.Close()
		}
		m.lanes[i] = nil
	}
}

func (m *machine) connect(ctx context.Context, i int) (*rpc.Client, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.away {
		return nil, fsapi.Errorf(fsapi.NoDevice, "the machine is off")
	}
	if c := m.lanes[i]; c != nil {
		return c, nil
	}
	c, err := m.talk(ctx, m.lender.Handler())
	m.lanes[i] = c
	return c, err
}

// talk connects to what answers on the machine.
func (m *machine) talk(ctx context.Context, h rpc.Handler) (*rpc.Client, error) {
	a, b := net.Pipe()
	m.serve.Go(func() {
		s, _, err := rpc.Accept(b, rpc.Versions{Min: 1, Max: 1}, rpc.NewPool(64<<20), func(*rpc.Server, []byte) (rpc.Handler, []byte, error) { return h, nil, nil })
		if err == nil {
			_ = s.Serve(h)
			_ = h.(interface{ Close() error }).Close()
		}
	})
	c, _, err := rpc.Connect(ctx, a, rpc.Versions{Min: 1, Max: 1}, nil, nil)
	return c, err
}

func (m *machine) Control(ctx context.Context) (*rpc.Client, error) { return m.connect(ctx, 0) }
func (m *machine) Bulk(ctx context.Context) (*rpc.Client, error)    { return m.connect(ctx, 1) }

// home opens the machine's drive.
type home struct {
	term     remote.Term
	owner    identity.Owner
	takeOver bool
	claiming identity.ClaimHook
	returned func(*remote.Drive)
}

func (h home) open(m *machine) (*remote.Drive, error) {
	if h.owner.Store == (identity.StoreID{}) {
		h.owner = identity.Owner{Store: identity.StoreID{1}, Incarnation: identity.Incarnation{1}, Host: "here", Since: time.Unix(1_700_000_000, 0)}
	}
	if h.term.Number == 0 {
		h.term = remote.Term{Number: 1, Leader: "a"}
	}
	return remote.Open(m.t.Context(), remote.Options{
		Node: m, Info: drive.Info{ID: testID, Name: "one", Kind: "node", Where: "n2:/disk"}, Owner: &h.owner, TakeOver: h.takeOver, BeforeClaim: h.claiming,
		Term: func() remote.Term { return h.term }, Reserve: -1, OnUncleanRestart: h.returned,
	})
}

func (h home) mustOpen(m *machine) *remote.Drive {
	m.t.Helper()
	d, err := h.open(m)
	must(m.t, err)
	return d
}

func TestConformance(t *testing.T) {
	var m *machine
	drivetest.Run(t, func(t *testing.T) drive.Drive {
		m = newMachine(t)
		return home{}.mustOpen(m)
	}, drivetest.Capabilities{Reopen: func(*testing.T, drive.Drive) drive.Drive { return home{}.mustOpen(m) }})
}

// TestCopies: of two copies of a store, which have one term, the first has a drive until the other
// takes it over, and does nothing there from then on.
func TestCopies(t *testing.T) {
	ctx, m := t.Context(), newMachine(t)
	refuse := errors.New("not known")
	copyOf := func(i byte, takeOver bool) home {
		return home{
			takeOver: takeOver, owner: identity.Owner{Store: identity.StoreID{1}, Incarnation: identity.Incarnation{i}, Host: "here", Since: time.Unix(1_700_000_000, 0)},
			claiming: func(_ context.Context, found identity.Owner) error {
				if found != (identity.Owner{}) && !takeOver {
					return refuse
				}
				return nil
			},
		}
	}
	d := copyOf(1, false).mustOpen(m)
	must(t, drivetest.Put(ctx, d, "a", nil, 0, 1))
	if _, err := copyOf(2, false).open(m); !errors.Is(err, refuse) {
		t.Fatalf("a copy opened the drive: %v", err)
	}
	must(t, drivetest.Put(ctx, d, "b", nil, 0, 1)) // which did not harm the first
	other := copyOf(2, true).mustOpen(m)
	for range 2 {
		err := d.Delete(ctx, "a")
		if fsapi.KindOf(err) != fsapi.NoDevice || !strings.Contains(err.Error(), "another copy of this store") {
			t.Errorf("delete where a copy has the drive: %v", err)
		}
	}
	_, err := other.Stat(ctx, "a")
	must(t, errors.Join(err, d.Close(), other.Close()))
	stranger := home{owner: identity.Owner{Store: identity.StoreID{2}, Since: time.Unix(1_700_000_000, 0)}}
	if _, err := stranger.open(m); !errors.Is(err, fsapi.Busy) {
		t.Errorf("another store opened the drive: %v", err)
	}
}

// TestTerms: an old home changes nothing any more, also after the machine was started anew (D7).
func TestTerms(t *testing.T) {
	ctx, m := t.Context(), newMachine(t)
	old := home{term: remote.Term{Number: 3, Leader: "old"}}
	d := old.mustOpen(m)
	must(t, drivetest.Put(ctx, d, "a", []byte("x"), 1, 1))
	w, err := d.Create(ctx, "late", 1)
	must(t, err)
	_, err = w.Write([]byte("x"))
	must(t, err)

	next := home{term: remote.Term{Number: 4, Leader: "next"}}.mustOpen(m)
	for what, err := range map[string]error{
		"commit": w.Commit(ctx), "delete": d.Delete(ctx, "a"), "replace": d.Replace(ctx, "a", nil), "claimed": d.CheckOwner(ctx), "create": drivetest.Put(ctx, d, "b", nil, 0, 1),
	} {
		if err == nil {
			t.Errorf("%s: an old home changed the drive", what)
		}
	}
	must(t, d.Close())
	must(t, drivetest.Put(ctx, next, "c", nil, 0, 1)) // which did not harm the next

	for _, clean := range []bool{true, false} {
		m.stop(true)
		if !clean { // as a machine that lost its power: the file is all there is
			must(t, os.Remove(filepath.Join(m.disk(), ".strake", "attachment")))
		}
		m.start()
		for _, h := range []home{old, {term: remote.Term{Number: 4, Leader: "copy"}}} {
			if _, err := h.open(m); !errors.Is(err, fsapi.Fenced) {
				t.Errorf("term %+v after a restart: %v", h.term, err)
			}
		}
	}
	highest, err := remote.HighestTerm(ctx, m, testID)
	if err != nil || highest != 4 {
		t.Errorf("highest term %d, %v", highest, err)
	}
	must(t, drivetest.Put(ctx, next, "d", nil, 0, 1)) // it goes on by itself
	for name, want := range map[string]error{"a": nil, "late": fsapi.NotExist, "b": fsapi.NotExist, "c": nil, "d": nil} {
		if _, err := next.Stat(ctx, name); !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", name, err, want)
		}
	}
	must(t, next.Close())
}

// third is a machine that is not the home, as it reaches another.
type third struct {
	m *machine
	c *rpc.Client
}

func (o third) Control(context.Context) (*rpc.Client, error) { return o.c, nil }
func (o third) Bulk(context.Context) (*rpc.Client, error)    { return o.c, nil }

// TestGrantForAnyName: another machine writes what the home permits, here and from afar, and nothing once there is a new home.
func TestGrantForAnyName(t *testing.T) {
	ctx, m := t.Context(), newMachine(t)
	term := remote.Term{Number: 3, Leader: "a"}
	d := home{term: term}.mustOpen(m)
	c, err := m.talk(ctx, m.lender.DirectHandler(func() error { return nil }))
	must(t, err)
	defer c.Close()
	p, err := remote.GrantAnyName(ctx, m, testID, term)
	must(t, err)
	near := m.lender.GrantedDrive(d.Info(), p)
	far := remote.Direct(third{m, c}, d.Info(), p)
	if _, err := m.lender.GrantedDrive(d.Info(), drive.Grant{Drive: testID, Token: p.Token + 2}).Create(ctx, "x", 0); !errors.Is(err, fsapi.Access) {
		t.Errorf("a number that the home did not give: %v", err)
	}
	if err := drivetest.Put(ctx, remote.Direct(third{m, c}, d.Info(), drive.Grant{Drive: testID, Token: 1}), "x", nil, 0, 1); !errors.Is(err, fsapi.Access) {
		t.Errorf("the same from afar: %v", err)
	}

	late := map[string]drive.Writer{}
	for name, d := range map[string]drive.Drive{"near": near, "far": far} {
		must(t, drivetest.Put(ctx, d, name, []byte("text"), 4, 1))
		if err := drivetest.Put(ctx, d, name, nil, 0, 1); !errors.Is(err, fsapi.Exist) {
			t.Errorf("%s: over what is there: %v", name, err)
		}
		if err := d.Delete(ctx, name); !errors.Is(err, fsapi.ReadOnly) {
			t.Errorf("%s: delete: %v", name, err)
		}
		late[name], err = d.Create(ctx, name+"-late", 0)
		must(t, err)
	}
	p2, err := remote.GrantAnyName(ctx, m, testID, term)
	must(t, err)
	next := home{term: remote.Term{Number: 4, Leader: "next"}}.mustOpen(m)
	for name, w := range late {
		if err := w.Commit(ctx); err == nil {
			t.Errorf("%s: written as an old home permitted", name)
		}
	}
	if old := m.lender.GrantedDrive(d.Info(), p2); drivetest.Put(ctx, old, "old", nil, 0, 1) == nil {
		t.Error("begun as an old home permitted")
	}
	if _, err := remote.GrantAnyName(ctx, m, testID, term); !errors.Is(err, fsapi.Fenced) {
		t.Errorf("a grant of an old home: %v", err)
	}
	text := make([]byte, 4)
	if _, err := next.ReadAt(ctx, "far", 0, text); err != nil || string(text) != "text" {
		t.Errorf("read %q, %v", text, err)
	}
	must(t, errors.Join(d.Close(), next.Close()))
}

// TestTermsElsewhere: a drive that cannot take the term has it on the other disk, and the higher one counts.
func TestTermsElsewhere(t *testing.T) {
	m := newMachine(t)
	must(t, home{term: remote.Term{Number: 3, Leader: "a"}}.mustOpen(m).Close())
	file := filepath.Join(m.disk(), ".strake", "term")
	must(t, os.Remove(file))
	must(t, os.MkdirAll(filepath.Join(file, "in the way"), 0o700))
	must(t, home{term: remote.Term{Number: 4, Leader: "b"}}.mustOpen(m).Close())
	must(t, os.RemoveAll(file))
	m.stop(true)
	must(t, os.WriteFile(file, []byte(`{"form":1,"n":3,"home":"a"}`), 0o600))
	m.start()
	if _, err := (home{term: remote.Term{Number: 3, Leader: "a"}}).open(m); !errors.Is(err, fsapi.Fenced) {
		t.Errorf("an old home: %v", err)
	}
	must(t, home{term: remote.Term{Number: 4, Leader: "b"}}.mustOpen(m).Close())
}

// TestFencedForGood: a home that was refused once does nothing there any more, and the drive
// counts as away.
func TestFencedForGood(t *testing.T) {
	ctx, m := t.Context(), newMachine(t)
	d := home{}.mustOpen(m)
	next := home{term: remote.Term{Number: 2, Leader: "next"}}.mustOpen(m)
	err := d.Delete(ctx, "a")
	if !errors.Is(err, fsapi.Fenced) || fsapi.KindOf(err) != fsapi.NoDevice {
		t.Errorf("delete: %v", err)
	}
	if _, err := d.Stat(ctx, "a"); !errors.Is(err, fsapi.Fenced) {
		t.Errorf("stat: %v", err)
	}
	must(t, errors.Join(d.Close(), next.Close()))
}

// TestRestart: the drive comes back by itself with its machine, and says what is at risk.
func TestRestart(t *testing.T) {
	ctx, m := t.Context(), newMachine(t)
	told := 0
	d := home{returned: func(*remote.Drive) { told++ }}.mustOpen(m)
	must(t, drivetest.Put(ctx, d, "a", []byte("x"), 1, 1))
	w, err := d.Create(ctx, "b", 0)
	must(t, err)

	m.cut() // the drive stays open there
	must(t, drivetest.Put(ctx, d, "c", nil, 0, 1))
	if _, err := w.Write([]byte("x")); fsapi.KindOf(err) != fsapi.NoDevice {
		t.Errorf("a writer outlives its connection: %v", err)
	}
	w.Abort()

	m.stop(true)
	if _, err := d.Stat(ctx, "a"); fsapi.KindOf(err) != fsapi.NoDevice {
		t.Errorf("while the machine is off: %v", err)
	}
	m.start()
	if _, err := d.Stat(ctx, "a"); err != nil || told != 0 {
		t.Errorf("after a clean restart: %v, told %d times of a risk", err, told)
	}
	mark := filepath.Join(m.disk(), ".strake", "attachment")
	must(t, drivetest.Put(ctx, d, "e", nil, 0, 1))
	dirty, err := os.ReadFile(mark)
	must(t, err)
	m.stop(true)
	must(t, os.WriteFile(mark, dirty, 0o600)) // as after a power cut
	m.start()
	_, err = d.Stat(ctx, "a")
	if _, risk := d.UncleanSince(); err != nil || told != 1 || !risk {
		t.Errorf("after a power cut: %v, told %d times, at risk: %v", err, told, risk)
	}
	d.AcknowledgeUnclean()
	must(t, d.Close())
	if d = (home{}).mustOpen(m); d != nil {
		if _, risk := d.UncleanSince(); risk {
			t.Error("what was looked after is at risk still")
		}
	}
	must(t, d.Close())
}

// TestOffers: a disk that is not there is no drive, and one that goes is away.
func TestOffers(t *testing.T) {
	ctx, m := t.Context(), newMachine(t)
	d := home{}.mustOpen(m)
	offers, err := remote.Offers(ctx, m)
	if err != nil || len(offers) != 1 || offers[0].ID != testID || !m.lender.IsOpen(testID) {
		t.Errorf("offers %+v, %v", offers, err)
	}
	must(t, os.Rename(m.disk(), m.disk()+".away"))
	if _, err := d.Stat(ctx, "a"); fsapi.KindOf(err) != fsapi.NoDevice {
		t.Errorf("a disk that was pulled: %v", err)
	}
	must(t, os.Rename(m.disk()+".away", m.disk()))
	m.lender.SetOffers(nil)
	if _, err := (home{}).open(m); fsapi.KindOf(err) != fsapi.NoDevice {
		t.Errorf("what is not lent: %v", err)
	}
	m.lender.SetOffers(offers)
	must(t, d.Close())
	mine := &identity.Owner{Store: identity.StoreID{1}}
	if err := remote.Release(ctx, m, testID, &identity.Owner{Store: identity.StoreID{2}}, "n2:/disk", remote.Term{Number: 1, Leader: "a"}); !errors.Is(err, fsapi.Busy) {
		t.Errorf("released by another store: %v", err)
	}
	must(t, remote.Release(ctx, m, testID, mine, "n2:/disk", remote.Term{Number: 1, Leader: "a"}))
	if _, err := dir.ReadOwner(osfs.OS{}, m.disk()); !errors.Is(err, fsapi.NotExist) {
		t.Errorf("released, and owned still: %v", err)
	}
}

// TestPushAndPull: a node writes small and large blobs and reads them back, for as long as it is admitted.
func TestPushAndPull(t *testing.T) {
	ctx, m := t.Context(), newMachine(t)
	term := remote.Term{Number: 3, Leader: "a"}
	d := home{term: term}.mustOpen(m)
	var removed atomic.Bool
	c, err := m.talk(ctx, m.lender.DirectHandler(func() error {
		if removed.Load() {
			return fsapi.Access
		}
		return nil
	}))
	must(t, err)
	defer c.Close()
	p, err := remote.GrantAnyName(ctx, m, testID, term)
	must(t, err)
	to, from := remote.Direct(third{m, c}, d.Info(), p), remote.Direct(third{m, c}, d.Info(), drive.Grant{})
	for name, size := range map[string]int{"small": 1<<20 + 1, "large": 5<<20 + 1} {
		want, got := bytes.Repeat([]byte("seven b"), size/7), make([]byte, size+1)
		must(t, drivetest.Put(ctx, to, name, want, 0, 700_000))
		if n, err := from.ReadAt(ctx, name, 0, got); !errors.Is(err, io.EOF) || !bytes.Equal(got[:n], want) {
			t.Errorf("%s: read %d bytes of %d: %v", name, n, len(want), err)
		}
	}
	if err := drivetest.Put(ctx, from, "x", nil, 0, 1); err == nil {
		t.Error("written without a grant")
	}
	removed.Store(true)
	if _, err := from.ReadAt(ctx, "small", 0, make([]byte, 1)); !errors.Is(err, fsapi.Access) {
		t.Errorf("a read after its removal: %v", err)
	}
	if err := drivetest.Put(ctx, to, "x", nil, 0, 1); !errors.Is(err, fsapi.Access) {
		t.Errorf("a write after its removal: %v", err)
	}
	must(t, d.Close())
}
