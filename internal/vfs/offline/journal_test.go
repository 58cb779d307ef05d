package offline

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func batchOf(contents ...[]byte) []*batch {
	b := &batch{}
	for _, data := range contents {
		b.Entries = append(b.Entries, &entry{writes: writes{{Size: new(int64(0))}, {Data: data}}})
	}
	return []*batch{b}
}

// One file stays undelivered while many others pass through.
func TestJournalStaysBounded(t *testing.T) {
	j, stuck := journal{dir: Dir(t.TempDir())}, []byte("stuck")
	const passing = 4 << 20
	for range 12 {
		must(t, j.save(batchOf(stuck, make([]byte, passing))))
		files, err := os.ReadDir(j.path(""))
		must(t, err)
		info, err := os.Stat(j.path(j.data))
		must(t, err)
		if len(files) != 2 || info.Size() > 3*passing+maxGarbage+4096 {
			t.Fatalf("it has %v, with %d bytes", files, info.Size())
		}
	}
	got, err := (&journal{dir: j.dir}).load(true)
	must(t, err)
	if w := got[0].Entries[0].writes; len(w) != 2 || w[0].Size == nil || !bytes.Equal(w[1].Data, stuck) {
		t.Errorf("it has %v", w)
	}
}

func TestJournalWithoutItsKeyIsKept(t *testing.T) {
	j := journal{dir: Dir(t.TempDir()), keyFile: filepath.Join(t.TempDir(), "keys", "key")}
	must(t, j.save(batchOf([]byte("text"))))
	must(t, os.Rename(j.keyFile, j.keyFile+".away"))
	if _, err := j.dir.Remove(); !errors.Is(err, fsapi.Corrupt) {
		t.Errorf("its removal: %v", err)
	}
	must(t, os.Rename(j.keyFile+".away", j.keyFile))
	if s, err := j.dir.Status(); err != nil || s.UnsentFiles != 1 {
		t.Errorf("it has %+v: %v", s, err)
	}
}

// Damage is never taken for data, or for an empty spool.
func FuzzDamagedJournal(f *testing.F) {
	for _, at := range []uint16{0, 13, 31} {
		f.Add(true, at, byte(1))
		f.Add(false, at, byte(1))
		f.Add(false, at, byte(0))
	}
	f.Fuzz(func(t *testing.T, inIndex bool, at uint16, flip byte) {
		j := journal{dir: Dir(t.TempDir())}
		must(t, j.save(batchOf([]byte("text"))))
		name := j.path(j.data)
		if inIndex {
			name = j.path(indexName)
		}
		content, err := os.ReadFile(name)
		must(t, err)
		if content[int(at)%len(content)] ^= flip; flip == 0 {
			content = content[:int(at)%len(content)]
		}
		must(t, os.WriteFile(name, content, 0o600))
		got, err := (&journal{dir: j.dir}).load(true)
		if inIndex {
			if !errors.Is(err, fsapi.Corrupt) {
				t.Errorf("it loads as %v: %v", got, err)
			}
			return
		}
		must(t, err)
		// A truncation that removes only zeros from the ciphertext leaves it readable.
		if e := got[0].Entries[0]; !e.Damaged && (flip != 0 || string(e.writes[1].Data) != "text") {
			t.Errorf("it loads as %v", e.writes)
		}
	})
}
