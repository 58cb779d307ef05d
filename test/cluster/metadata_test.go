package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
)

// says waits until the status of a machine has a problem with a text.
func (m *machine) says(text string) {
	m.t.Helper()
	m.until(m.host+" says "+text, func() string {
		out, failure := m.try("status")
		if strings.Contains(out+failure, text) {
			return ""
		}
		return out + failure
	})
}

// TestMetadataIsLost: a node whose metadata is damaged, or gone, starts all the same and lends its drives.
// It gets the metadata anew from the others, and can be the home after that.
func TestMetadataIsLost(t *testing.T) {
	n := newNetwork(t)
	all := n.trio("hot:2", 0)
	home, _ := n.home(all...)
	file := n.file(2 << 20)
	home.run("put", file, "/file")
	home.whole()
	for _, way := range []struct {
		what string
		do   func(raft string) error
	}{
		{"the log is damaged", func(raft string) error { return spoil(filepath.Join(raft, "log", "*.log")) }},
		{"a table is missing", func(raft string) error {
			tables, err := filepath.Glob(filepath.Join(raft, "tables-*", "*.sst"))
			if err == nil && len(tables) == 0 {
				err = fmt.Errorf("there are no tables in %s", raft)
			}
			for _, name := range tables {
				err = os.Remove(name)
			}
			return err
		}},
		{"everything is gone", os.RemoveAll},
	} {
		t.Log(way.what)
		home, _ = n.home(all...)
		other := all[0]
		if other == home {
			other = all[1]
		}
		other.stop()
		if err := way.do(filepath.Join(other.in(n.group).data, "raft")); err != nil {
			t.Fatal(err)
		}
		copies := func() int {
			log, _ := os.ReadFile(other.log.Name()) // else the wait fails
			return strings.Count(string(log), "copies all metadata again")
		}
		before := copies()
		other.start()
		// A restart between two heartbeats leaves the leader's status clean until the next one.
		harness.Until(t, other.host+" is told to copy the metadata", func() bool { return copies() > before })
		n.voters(3, all...)
		home.drives(3)
		n.until("nothing is wrong", func() string {
			for _, m := range all {
				if s := told[api.Status](m, "status"); len(s.Problems) > 0 {
					return fmt.Sprintf("%s: %v", m.host, s.Problems)
				}
			}
			return ""
		})
		home.run("cluster", "move", other.host)
		n.until(other.host+" is the home", func() string {
			if h, _ := n.home(all...); h != other {
				return h.host
			}
			return ""
		})
		other.holds("/file", file)
	}
}

// spoil changes bytes in the first half of each file of a pattern.
func spoil(pattern string) error {
	files, err := filepath.Glob(pattern)
	if err == nil && len(files) == 0 {
		err = fmt.Errorf("there are no %s", pattern)
	}
	for _, name := range files {
		b, rerr := os.ReadFile(name)
		if rerr != nil {
			return rerr
		}
		for i := 100; i < 300; i++ {
			b[i] ^= 0x55
		}
		if werr := os.WriteFile(name, b, 0o600); werr != nil {
			return werr
		}
	}
	return err
}
