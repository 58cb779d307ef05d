package cluster

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
)

// No node answers the reads of --verify from its cache, whichever group has the volume.
func TestVerifyAtEveryNode(t *testing.T) {
	harness.NightlyOnly(t)
	n := newNetwork(t)
	all := []*machine{n.machine(), n.machine(), n.machine(), n.machine()}
	for _, m := range all {
		m.config(doors + noCompaction)
	}
	all[0].start()
	all[0].run("cluster", "init")
	all[1].join(all[0])
	all[2].join(all[0])
	all[3].join(all[0], "--role", "gateway")
	n.voters(3, all...).run("cluster", "group", "add")
	n.groups(1, all...)
	leader, _ := n.home(all...)
	leader.run("volume", "create", "near")
	leader.run("volume", "create", "far", "--group", "1")
	leader.serving(all...)
	key := told[api.AccessKey](leader, "access-key", "create", "admin")
	c, source := web{n.machine(), key.ID + ":" + key.Secret}, t.TempDir()
	if err := os.Rename(n.file(900<<10), source+"/film"); err != nil {
		t.Fatal(err)
	}
	everywhere := func(do func(m *machine, volume string)) {
		for _, m := range all {
			do(m, "near")
			do(m, "far")
		}
	}
	everywhere(func(m *machine, volume string) {
		m.run("migrate", "--verify", source+"/", "/dir", "--volume", volume, "--journal", m.data+volume)
		m.run("flush", "--copies")
		m.run("cat", "/dir/film", "--volume", volume)
		c.same(c.want("200", m, "/"+volume+"/dir/film"), source+"/film")
		c.same(c.want("200", m, "/"+volume+"/dir/film", "-H", "X-Strake-Uncached: 1"), source+"/film")
	})
	for _, m := range all {
		err := filepath.Walk(m.data, func(name string, info os.FileInfo, err error) error {
			if err != nil || info.Size() < 256<<10 || !strings.Contains(name, "/seg/") {
				return nil // the server removes files meanwhile
			}
			f, err := os.OpenFile(name, os.O_WRONLY, 0)
			if err != nil {
				return err
			}
			_, err = f.WriteAt(make([]byte, info.Size()/2), info.Size()/4)
			return errors.Join(err, f.Close())
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	everywhere(func(m *machine, volume string) {
		m.refused("failed verification", "migrate", "--verify-only", source+"/", "/dir", "--volume", volume, "--journal", m.data+volume)
		c.want("500", m, "/"+volume+"/dir/film", "-H", "X-Strake-Uncached: 1")
	})
}
