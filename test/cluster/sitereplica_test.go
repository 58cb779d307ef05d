package cluster

import (
	"path/filepath"
	"testing"

	"github.com/strakefs/strake/test/harness"
)

// TestReplicaLearnsVoters: a site replica that was given one node of its source remembers the others. It follows them,
// and is promoted only when all are gone.
func TestReplicaLearnsVoters(t *testing.T) {
	harness.NightlyOnly(t)
	n := newNetwork(t)
	all := n.trio("hot:2", 0)
	site := n.machine()
	site.start()
	site.run("replica", "create", "copy", "--source", "main",
		"--from", "http://"+all[0].address+":7420", "--from-token", filepath.Join(all[0].data, "token"))
	site.kill()
	all[0].kill()
	leader, _ := n.home(all...)
	leader.run("put", n.file(100), "/later")
	site.start()
	site.prints("later", "ls", "/", "--volume", "copy")
	site.refused("would keep taking writes", "replica", "promote", "copy")
	all[1].kill()
	all[2].kill()
	site.run("replica", "promote", "copy")
}
