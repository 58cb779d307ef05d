package checkpoint

import (
	"bytes"
	"maps"
	"testing"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

var otherKey = bytes.Repeat([]byte{9}, 32)

// usedDrive returns a drive with the keyring and the log of the store "old".
func usedDrive(t *testing.T) (*world, *fakeDrive) {
	w := newWorld(t, 1)
	s := w.shipper(Options{Keyring: func() []byte { return []byte("old keys") }})
	defer s.Close()
	for range 3 {
		w.commits(5)
		must(t, s.Flush(t.Context()))
	}
	return w, w.drives[0]
}

// statesDuring returns the drive as a crash after each of fn's changes would leave it.
func statesDuring(d *fakeDrive, fn func()) (states []*fakeDrive) {
	d.after = func(string, string) { states = append(states, d.clone()) }
	fn()
	return states
}

func (w *world) checkOldStore(d *fakeDrive, owner string) {
	w.t.Helper()
	ctx := w.t.Context()
	formers, err := ListFormers(ctx, d)
	must(w.t, err)
	view := []drive.Drive{formers.View(d, "old", owner)}
	if r, err := Restore(ctx, view, storeKey, nil); err != nil || r.Seq != w.last() || len(r.Problems) > 0 {
		w.t.Fatalf("restored %+v, %v from %q", r, err, d.names(""))
	}
	if copies, err := Keyrings(ctx, view); len(copies) != 1 || string(copies[0]) != "old keys" {
		w.t.Fatalf("the keyrings are %q, %v on %q", copies, err, d.names(""))
	}
}

func TestFormerStoreSurvivesACrashAtEveryStep(t *testing.T) {
	w, d := usedDrive(t)
	before := d.clone()
	handOver := func(d *fakeDrive, from, to string, key []byte) {
		_, err := SetAside(t.Context(), d, from, to, key)
		must(t, err)
		must(t, BringBack(t.Context(), d, to))
	}
	for _, crashed := range statesDuring(d, func() { handOver(d, "old", "new", otherKey) }) {
		w.checkOldStore(crashed, "new")
		for from, to := range map[string]string{"old": "new", "new": "third"} {
			next := crashed.clone()
			handOver(next, from, to, otherKey)
			w.checkOldStore(next, to)
			if left := next.names(Prefix); len(left) > 0 {
				t.Fatalf("store %s would overwrite %q", to, left)
			}
		}
		for _, again := range statesDuring(crashed, func() { handOver(crashed, "new", "old", storeKey) }) {
			w.checkOldStore(again, "old")
		}
		delete(crashed.blobs, formerDir("new")+markTaken)
		if !maps.EqualFunc(crashed.blobs, before.blobs, bytes.Equal) {
			t.Fatalf("the drive came back with %q, want %q", crashed.names(""), before.names(""))
		}
	}
}

func TestSetAsideKeepsWhatItCannotCopy(t *testing.T) {
	for _, failing := range []string{"read", "write", "commit", "flip"} {
		w, d := usedDrive(t)
		d.fail = func(op, name string) error {
			if op == failing && (op != "read" || name == nameKeyring) {
				return fsapi.Errorf(fsapi.Corrupt, "injected")
			}
			return nil
		}
		d.after = func(op, name string) {
			if op == "commit" && failing == "flip" {
				d.blobs[name][0] ^= 1
			}
		}
		if _, err := SetAside(t.Context(), d, "old", "new", otherKey); err == nil {
			t.Errorf("%s: no error", failing)
		}
		w.checkOldStore(d.clone(), "new")
	}
}

func TestDriveWithoutOwnerIsJudgedByTheKey(t *testing.T) {
	_, d := usedDrive(t)
	if dir, err := SetAside(t.Context(), d, "", "old", storeKey); dir != "" || err != nil {
		t.Errorf("the store's own metadata went to %q, %v", dir, err)
	}
	if dir, err := SetAside(t.Context(), d, "", "new", otherKey); err != nil || string(d.blobs[dir+"keyring"]) != "old keys" {
		t.Errorf("another store's metadata went to %q, %v", dir, err)
	}
}
