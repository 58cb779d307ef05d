package cluster

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/api"
)

// in is the same machine, of which commands ask its part in a group.
func (m *machine) in(group int) *machine {
	if group == 0 {
		return m
	}
	part := *m
	part.data = filepath.Join(m.data, "groups", strconv.Itoa(group))
	return &part
}

// groups waits until all further groups serve, and returns them.
func (n *network) groups(want int, machines ...*machine) (list []api.ClusterGroup) {
	n.t.Helper()
	n.within(5*time.Minute, fmt.Sprintf("%d further groups serve", want), func() string {
		home := n.firstLeader(machines...)
		all, err := get[api.ClusterGroups](home, "/v1/cluster/groups")
		if err != nil {
			return err.Error()
		}
		list = all.Groups
		ready := 0
		for _, g := range list {
			if g.State == api.GroupOnline && g.Note == "" {
				ready++
			}
		}
		if ready == want && len(list) == want {
			return ""
		}
		return fmt.Sprintf("%+v", list)
	})
	return list
}

// servers are the processes that serve a machine's parts in groups before 0.23.0.
func (m *machine) servers() (pids []string) {
	all, _ := filepath.Glob("/proc/[0-9]*/cmdline")
	for _, file := range all {
		if text, _ := os.ReadFile(file); strings.Contains(string(text), m.data+"/groups/") {
			pids = append(pids, filepath.Base(filepath.Dir(file)))
		}
	}
	return pids
}

// TestGroup: a further group has a home on another node than the first. Its files go on when the server of that node is
// killed, and what was stored is there when all machines died. It is removed when it is empty.
func TestGroup(t *testing.T) {
	n := newNetwork(t)
	all := []*machine{n.machine(), n.machine(), n.machine()}
	one := all[0]
	one.start()
	one.run("cluster", "init")
	one.refused("'strake cluster voters'", "cluster", "group", "add")
	all[1].join(one)
	all[2].join(one)
	one.drives(3)
	one.run("policy", "set", "/", "copies=hot:2")
	one.run("cluster", "voters", "n1", "n2", "n3")
	home := n.voters(3, all...)

	begun := time.Now()
	home.run("cluster", "group", "add")
	g := n.groups(1, all...)[0]
	t.Logf("the group was made in %v", time.Since(begun).Round(time.Millisecond))
	if g.Leader == home.host {
		t.Errorf("both homes are on %s", g.Leader)
	}
	for _, m := range all {
		if m.hasGroupPort() || len(m.servers()) > 0 {
			t.Errorf("%s has a port or a process for the group", m.host)
		}
	}
	file, later := n.file(20<<20), n.file(3<<20) // the first is more than sockets hold
	home.in(1).run("volume", "create", "photos", "--hash", "blake3", "--policy", "copies=hot:2")
	home.in(1).run("put", file, "/file", "--volume", "photos")
	home.refused("has volumes", "cluster", "group", "remove", "1")

	t.Log("commands cover the group's parts of the drives")
	drives := told[api.Drives](home, "drive", "list").Drives
	if len(drives) != 3 || !slices.ContainsFunc(drives, func(d api.Drive) bool { return d.Segments > 0 }) {
		t.Errorf("the drives are %+v", drives)
	}
	if j := told[api.Job](home, "job", "start", "scrub", "deep", drives[0].Name, "--wait"); len(j.SiblingIDs) != 1 {
		t.Errorf("the scrub is %+v", j)
	}
	home.prints("photos", "volume", "list", "--group", "1")

	t.Logf("the server of %s is killed, where the home of the group is", g.Leader)
	dead := all[slices.IndexFunc(all, func(m *machine) bool { return m.host == g.Leader })]
	left := slices.DeleteFunc(slices.Clone(all), func(m *machine) bool { return m == dead })
	finish := left[1].in(1).beginDownload("photos", "/file", file)
	dead.kill()
	left[0].in(1).same("photos", "/file", file)
	left[1].in(1).run("put", later, "/later", "--volume", "photos")
	finish()
	dead.start()
	n.groups(1, all...)

	t.Log("all machines die")
	for _, m := range all {
		m.kill()
	}
	all[0].prints("group 1 has term", "cluster", "recover")
	for _, m := range all {
		m.start()
	}
	n.groups(1, all...)
	home, _ = n.home(all...)
	home.in(1).same("photos", "/file", file)
	home.in(1).same("photos", "/later", later)

	home.in(1).run("volume", "delete", "photos", "--confirm", "photos")
	home.run("cluster", "group", "remove", "1")
	n.groups(0, all...)
	for _, m := range all {
		if _, err := os.Stat(m.in(1).data); !os.IsNotExist(err) {
			t.Errorf("%s has something of the group still: %v", m.host, err)
		}
	}
}

// same checks that a file of a volume is the same as a local one.
func (m *machine) same(volume, path, local string) {
	m.t.Helper()
	want, err := os.ReadFile(local)
	if err != nil {
		m.t.Fatal(err)
	}
	if got := m.run("cat", path, "--volume", volume); got != string(want) {
		m.t.Errorf("%s has %d bytes, other than the %d written", path, len(got), len(want))
	}
}

// beginDownload starts 'strake cat', and stalls it after its first byte. finish reads the rest, and checks that all is the same as a local file.
func (m *machine) beginDownload(volume, path, local string) (finish func()) {
	m.t.Helper()
	var stderr bytes.Buffer
	cat := m.command(m.t.Context(), "cat", path, "--volume", volume, "--data", m.data)
	cat.Stderr = &stderr
	pipe, err := cat.StdoutPipe()
	if err == nil {
		err = cat.Start()
	}
	if err != nil {
		m.t.Fatal(err)
	}
	out := bufio.NewReader(pipe)
	_, peekErr := out.Peek(1)
	return func() {
		m.t.Helper()
		got, readErr := io.ReadAll(out)
		want, err := os.ReadFile(local)
		if err = errors.Join(err, peekErr, readErr, cat.Wait()); err != nil || !bytes.Equal(got, want) {
			m.t.Errorf("the download of %s has %d of %d bytes: %v: %s", path, len(got), len(want), err, &stderr)
		}
	}
}
