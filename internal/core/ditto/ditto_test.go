package ditto_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"syscall"
	"testing"

	"github.com/strakefs/strake/internal/core/ditto"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// entry is a file of a store. A read error lasts until it is written.
type entry struct {
	data              string
	readErr, writeErr error
}

type store map[string]entry

func (s store) Read(name string) ([]byte, error) {
	e, ok := s[name]
	if !ok {
		return nil, fs.ErrNotExist
	}
	return []byte(e.data), e.readErr
}

func (s store) Write(name string, data []byte) error {
	if err := s[name].writeErr; err != nil {
		return err
	}
	s[name] = entry{data: string(data)}
	return nil
}

func (s store) Remove(name string) error { delete(s, name); return nil }

func TestEveryFaultIsSurvivedAndRepaired(t *testing.T) {
	const want = `{"term":5}`
	good := store{}
	ditto.JSON(good, "f").Write([]byte(`{"term":4}`))
	older := good["f"]
	ditto.JSON(good, "f").Write([]byte(want))
	data := good["f"].data
	faults := []entry{older, {readErr: fs.ErrNotExist}, {readErr: syscall.EIO}, {data: string(make([]byte, len(data)))}}
	for i := range len(data) {
		faults = append(faults, entry{data: data[:i]})
		for bit := range 8 {
			b := []byte(data)
			b[i] ^= 1 << bit
			faults = append(faults, entry{data: string(b)})
		}
	}
	for name := range good {
		for _, fault := range faults {
			s := maps.Clone(good)
			s[name] = fault
			f := ditto.JSON(s, "f")
			if found := f.Load().Check(false); len(found) != 1 || s[name] != fault {
				t.Fatalf("%s as %v: a check found %v, and left %v", name, fault, found, s[name])
			}
			if found := f.Load().Check(true); !found[0].Repaired || s["f"] != s["f.copy"] || string(ditto.Unseal(f.Load().Data)) != want {
				t.Fatalf("%s as %v: a repair found %v, and left %v", name, fault, found, s)
			}
		}
	}
}

func TestOutageIsNeitherDamageNorAbsence(t *testing.T) {
	down := entry{readErr: fsapi.TimedOut}
	for _, s := range []store{{"f": down, "f.copy": {data: "1"}}, {"f.copy": down}} {
		if got := ditto.JSON(s, "f").Load(); !errors.Is(got.Err, fsapi.TimedOut) || got.Check(true) != nil {
			t.Errorf("%v: %+v", s, got)
		}
	}
	if err := ditto.JSON(store{"f.copy": {data: "{"}}, "f").Load().Err; !errors.Is(err, fsapi.Corrupt) {
		t.Errorf("only a damaged copy is left: %v", err)
	}
}

func TestFileOfAnEarlierReleaseDecides(t *testing.T) {
	s := store{"f": {data: "2"}, "f.copy": {data: string(ditto.Seal([]byte("1"), 7))}}
	ditto.JSON(s, "f").Load().Check(true)
	if want := string(ditto.Seal([]byte("2"), 8)); s["f"].data != want || s["f.copy"].data != want {
		t.Errorf("got %v", s)
	}
}

func TestUnwritableCopyIsRemoved(t *testing.T) {
	s := store{"f.copy": {data: `"revoked"`, writeErr: syscall.ENOSPC}}
	if err := ditto.JSON(s, "f").Write([]byte("1")); err != nil || len(s) != 1 {
		t.Errorf("%v, and left %v", err, s)
	}
}

func TestOutageRemovesNoCopy(t *testing.T) {
	s := store{"f.copy": {data: "0", writeErr: fsapi.TimedOut}}
	if err := ditto.JSON(s, "f").Write([]byte("1")); !errors.Is(err, fsapi.TimedOut) || len(s) != 2 {
		t.Errorf("%v, and left %v", err, s)
	}
}

func FuzzSeal(f *testing.F) {
	f.Add(ditto.Seal([]byte(`{"a":1}`), 3), uint32(4))
	f.Fuzz(func(t *testing.T, data []byte, serial uint32) {
		if ditto.ValidJSON(data) != nil {
			return
		}
		if b := ditto.Seal(data, serial); ditto.ValidJSON(b) != nil || !json.Valid(b) || !bytes.Equal(ditto.Unseal(b), ditto.Unseal(data)) {
			t.Errorf("%q became %q", data, b)
		}
	})
}
