package cluster

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// copies are the names of the metadata's blobs on a machine's drive: KIND/EPOCH-….
func (m *machine) copies(kind string) (names []string) {
	m.t.Helper()
	files, err := filepath.Glob(filepath.Join(m.data, "drives", "main", "meta", kind, "*"))
	if err != nil {
		m.t.Fatal(err)
	}
	for _, f := range files {
		names = append(names, filepath.Base(f))
	}
	return names
}

// TestCopiesGoOn: a new home goes on with the copies of the metadata that the last one left on the drives,
// whether that was stopped or killed.
func TestCopiesGoOn(t *testing.T) {
	n := newNetwork(t)
	all := n.trio("hot:2", 0)
	home, _ := n.home(all...)
	newest := func(m *machine, kind string) string {
		if list := m.copies(kind); len(list) > 0 {
			return slices.Max(list)
		}
		return ""
	}
	// A voter has no batches from before its snapshot, so it cannot resume from what the drives have now.
	early := newest(home, "b")
	for i := range 5 {
		home.run("put", n.file(1000), fmt.Sprintf("/file%d", i))
	}
	var base string
	n.until("all drives have a copy of the metadata", func() string {
		base = newest(home, "c")
		for _, m := range all {
			run := strings.Split(newest(m, "b"), "-") // epoch, first and last batch; it may begin before the copy
			if c := newest(m, "c"); c != base || newest(m, "b") <= early || run[0]+"-"+run[len(run)-1] <= base {
				return fmt.Sprint(m.host, m.copies("c"), m.copies("b"))
			}
		}
		return ""
	})
	epoch, _, _ := strings.Cut(base, "-")
	for i, end := range []func(*machine){(*machine).kill, (*machine).stop} {
		old := home
		end(old)
		home, _ = n.home(all...)
		before := newest(home, "b")
		home.run("put", n.file(1000), fmt.Sprintf("/later%d", i))
		n.until("the next home adds to the copies", func() string {
			if c := newest(home, "c"); c != base {
				t.Fatalf("%s was the newest copy, and now %s is", base, c)
			}
			if b := newest(home, "b"); b == before || !strings.HasPrefix(b, epoch) {
				return b
			}
			return ""
		})
		old.start()
		n.voters(3, all...)
		home, _ = n.home(all...)
	}
}
