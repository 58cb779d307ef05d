package groups

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/test/harness"
)

// script runs commands as the manuals before 0.23.0 had it: once for each group, here with group 0 last.
type script struct {
	*cluster
	n *node
}

// in runs a command with group's data directory, which also reaches the commands that have no --group.
func (s script) in(group int, command string) (string, error) {
	at := *s.n
	if group != 0 {
		at.data = filepath.Join(at.data, "groups", fmt.Sprint(group))
	}
	return s.try(&at, strings.Fields(command)...)
}

// says runs a command in group 0, unless it has --group, and requires some words in its output.
func (s script) says(words, command string) {
	s.Helper()
	if out := s.run(s.n, strings.Fields(command)...); !strings.Contains(out, words) {
		s.Errorf("%s does not say %q:\n%s", command, words, out)
	}
}

func (s script) refuses(words, command string) {
	s.Helper()
	if out, err := s.in(0, command); err == nil || !strings.Contains(out, words) {
		s.Errorf("%s is not refused with %q:\n%s", command, words, out)
	}
}

// each runs a change for groups 1, 2 and 0. The first must say that it applies to all.
func (s script) each(command string) {
	s.Helper()
	s.says("applies to all of them", command+" --group 1")
	for _, group := range []int{2, 0} {
		_, err := s.in(group, command)
		s.ok(err)
	}
}

func (s script) drive(name string) (d api.Drive) {
	s.Helper()
	s.ok(s.call(&d, "GET", "/v1/admin/drives/show", api.Named{Name: name}))
	return d
}

func (s script) bucket(name string) string {
	s.ok(os.Mkdir(filepath.Join(s.dir, name), 0o700))
	return "file://" + filepath.Join(s.dir, name)
}

// fill gives a new volume of a group one file, whose only copy is on the cold tier.
func (s script) fill(volume string, group int) (check func()) {
	data, file := make([]byte, 1<<20), filepath.Join(s.dir, volume)
	rand.Read(data)
	s.ok(os.WriteFile(file, data, 0o600))
	s.says("", fmt.Sprintf("volume create %s --group %d --policy copies=cold:1", volume, group))
	s.says("", "put "+file+" /file --volume "+volume)
	s.says("", "flush --copies")
	return func() {
		s.Helper()
		if s.run(s.n, "cat", "/file", "--volume", volume) != string(data) {
			s.Errorf("the file of volume %s has changed", volume)
		}
	}
}

func TestScriptsNameGroupsInAnyOrder(t *testing.T) {
	harness.Slow(t)
	t.Parallel()
	c := newCluster(t, harness.NewNetns(t), "", "full", "full", "full", "storage")
	s := script{c, c.nodes[1]}
	for _, group := range []string{"1", "2"} {
		s.says("", "cluster group create")
		harness.Eventually(t, "group "+group+" is ready", func() error {
			var list api.ClusterGroups
			err := c.call(&list, "GET", "/v1/cluster/groups", nil)
			if slices.ContainsFunc(list.Groups, func(g api.ClusterGroup) bool { return g.State != api.GroupOnline || g.Note != "" }) {
				return fmt.Errorf("%+v", list)
			}
			return err
		})
	}
	s.changeSettings()
	s.changeKeys()
	s.replaceAndRemove()
	s.giveUp()
	s.changeNodes()
	s.removeDisk()
}

func (s script) changeSettings() {
	s.each("job rate 900MiB")
	spare := s.bucket("spare")
	for _, flag := range []string{"--group 1", "--group 2", ""} {
		s.says("added drive", "drive add new "+spare+" --tier warm --no-mirror "+flag)
	}
	if out := s.run(s.n, "drive", "list"); strings.Contains(out, "only group") {
		s.Errorf("the groups do not share the new drive:\n%s", out)
	}
	s.each("drive set new --rename spare --calls 48")
	if d := s.drive("spare"); d.Calls != 48 {
		s.Errorf("the drive is %+v", d)
	}
	s.refuses("no drive named", "drive set typo --rename spare --calls 7 --group 1")
	s.each("drive evacuate spare")
	s.refuses("being emptied", "drive add spare "+spare+" --tier warm --no-mirror --group 1")
	s.each("drive remove spare --lose")
	s.says("removed earlier", "drive evacuate spare --group 2")
	s.refuses("no drive named", "drive remove typo --group 1")
}

func (s script) changeKeys() {
	old, fresh := filepath.Join(s.dir, "old-password"), filepath.Join(s.dir, "new-password")
	text, err := os.ReadFile(filepath.Join(s.n.data, "password"))
	s.ok(err)
	s.ok(os.WriteFile(old, text, 0o600))
	s.ok(os.WriteFile(fresh, []byte("five words that nobody guesses\n"), 0o600))
	s.each("key passwd --old-file " + old + " --new-file " + fresh)
	s.refuses("wrong password", "key passwd --old-file "+old+" --new-file "+old+" --group 1")
	s.says("", "key wrap password --new-file "+fresh)
	s.refuses("wraps the keyring already", "key wrap password --new-file "+old)
	s.ok(os.WriteFile(fresh, []byte("words that were never on a disk\n"), 0o600))
	s.each("key protect --new-file " + fresh)
	s.each("key protect --off")
	s.each("key unwrap file")
	s.refuses("no wrapping is named", "key unwrap typo --group 1")
}

func (s script) replaceAndRemove() {
	s.says("", "drive add cloud "+s.bucket("first")+" --tier cold --no-mirror")
	near, far := s.fill("near", 0), s.fill("far", 1)
	second := s.bucket("second")
	s.says("applies to all of them", "drive replace cloud "+second+"/.strake/groups/1 --wait --group 1")
	if out := s.run(s.n, "drive", "list"); strings.Contains(out, "cloud-old") || s.drive("cloud").Location != second {
		s.Errorf("the wait has ended before all groups left the old drive:\n%s", out)
	}
	s.says("everything is copied", "drive replace cloud "+second+" --wait --group 2")
	s.says("everything is copied", "drive replace cloud "+second+" --wait")

	s.refuses("'strake drive evacuate cloud'", "drive remove cloud --lose --group 2")
	part := client.Dial("", "", filepath.Join(s.n.data, "groups", "1"))
	defer part.CloseIdle()
	if _, err := client.Invoke(s.Context(), part, apiv1.EvacuateDrive, api.Named{Name: "cloud"}); err == nil {
		s.Error("a server's request is passed back to group 0")
	}
	part.EnableRetries() // as the command line does
	_, err := client.Invoke(client.AskFirst(s.Context()), part, apiv1.SetDrive, api.DriveSet{Name: "cloud", State: new("readonly")})
	if !client.NeedsConsent(err) || !strings.Contains(err.Error(), "applies to all of them") || s.drive("cloud").State != "online" {
		s.Errorf("a terminal is not asked before the last cold drive becomes read-only: %v", err)
	}

	s.each("drive evacuate cloud") // no other drive can take its data
	s.says("group 2 only", "drive remove cloud --group 2")
	s.refuses("only readable copy", "drive remove cloud --group 1")
	s.each("drive set cloud --state online")
	harness.Eventually(s, "group 2 takes its part back", func() error { _, err := s.in(2, "drive show cloud"); return err })
	near()
	far()
}

// giveUp removes a dead drive that has the only copy of data in groups 0 and 1.
func (s script) giveUp() {
	s.ok(os.Rename(filepath.Join(s.dir, "second"), filepath.Join(s.dir, "gone")))
	s.ok(os.WriteFile(filepath.Join(s.dir, "second"), nil, 0o600))
	harness.Eventually(s, "group 1 gives its data up", func() error {
		out, err := s.in(0, "drive remove cloud --lose --group 1")
		if err == nil && !strings.Contains(out, "group 1 only") {
			s.Errorf("it does not say what is left to do:\n%s", out)
		}
		return err
	})
	var only api.LostFiles
	s.ok(json.Unmarshal([]byte(s.run(s.n, "drive", "only", "cloud", "--json")), &only))
	if len(only.Files) != 1 || only.Files[0].Volume != "near" {
		s.Errorf("the drive should still have the file of group 0: %+v", only)
	}
	harness.Eventually(s, "group 2 gives it up", func() error { _, err := s.in(2, "drive remove cloud --lose"); return err })
	s.says("", "drive remove cloud --lose --wait")
}

func (s script) changeNodes() {
	for _, change := range []string{"cordon n4", "uncordon n4", "one-copy refuse", "learners --none", "voters n1 n2 n3", "drain n4 --wait", "remove n4"} {
		for _, group := range []int{1, 2, 0} {
			_, err := s.in(group, "cluster "+change)
			s.ok(err)
			if change == "cordon n4" {
				s.says("cordoned", "cluster status")
			}
		}
	}
	if out, err := s.in(1, "cluster voters n1 n2 n5"); err == nil || !strings.Contains(out, "no node named") {
		s.Errorf("group 0 has not judged the voters: %s", out)
	}
	if out := s.run(s.n, "cluster", "status"); strings.Contains(out, "n4") {
		s.Errorf("the node is still a member:\n%s", out)
	}
	s.refuses("no node named", "cluster remove n5")
}

func (s script) removeDisk() {
	s.says("", "put "+filepath.Join(s.dir, "far")+" /file")
	s.says("is removed", "drive remove n3/main --wait --group 1")
	if out := s.run(s.n, "drive", "list"); strings.Contains(out, "n3/main") {
		s.Errorf("the wait has ended before all groups left the drive:\n%s", out)
	}
	s.says("removed earlier", "drive remove n3/main --wait")
}
