package cluster

import (
	"crypto/rand"
	"encoding/xml"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
)

// TestOtherVersion: the nodes of a cluster that runs an older version are upgraded one after the other and set back, under
// a leader of either version, and at last get the new format.
// Meanwhile programs work on two mounts, one of either version, and S3 clients at every node.
func TestOtherVersion(t *testing.T) {
	other := otherVersion(t)
	s := newStorm(t, 3)
	this := s.bin
	for _, m := range s.nodes {
		m.other = other
		m.config(doors)
	}
	home := s.begin(3, "hot:2", "n1", "n2", "n3")
	client, old := s.machine(), s.machine()
	old.other = other
	s.dirs = []string{s.mount(client, home), s.mount(old, home)}
	before := s.file(20 << 20)
	home.run("put", before, "/before")
	s.load()
	s.loadS3(client, home)
	s.progress()
	home, _ = s.home(s.nodes...)
	last := slices.Index(s.nodes, home) // as the docs have it
	first, second := s.nodes[(last+1)%3], s.nodes[(last+2)%3]

	s.install(this, doors, first, second)
	s.lead(first) // as after a failover in the middle of an upgrade
	if help, err := exec.CommandContext(t.Context(), other, "volume", "create", "--help").Output(); err != nil {
		t.Fatal(err)
	} else if hasFormat15 := strings.Contains(string(help), "--hash"); !hasFormat15 {
		first.refused("needs format 15", createWithBLAKE3...)
	}
	s.install(other, doors, second, first)
	s.lead(home)
	s.install(this, doors+oldFormat, first, second, home)
	s.lead(home)
	home.serving(s.nodes...)
	s.progress()
	s.install(other, doors, first, second, home)
	s.install(this, doors, first, second, home)
	s.awaitNewFormat(home)
	s.progress()
	s.end()
	s.check(client).holds("/before", before)
}

// otherVersion is the older program, $STRAKE_OTHER_BIN. tools/upgrade builds it.
func otherVersion(t *testing.T) string {
	other := os.Getenv("STRAKE_OTHER_BIN")
	if other == "" {
		t.Skip("tools/upgrade runs this with an older version")
	}
	harness.Tool(t, "curl")
	return other
}

const oldFormat = "\n[data]\nmax_format = 14\n"

var createWithBLAKE3 = []string{"volume", "create", "fast", "--hash", "blake3"}

func (n *network) awaitNewFormat(m *machine) {
	n.t.Helper()
	n.until("the cluster has format 15", func() string {
		_, failure := m.try(createWithBLAKE3...)
		return failure
	})
}

// TestFormatWaitsForAllNodes: the format is not raised while a node is unreachable, which may run an older version.
func TestFormatWaitsForAllNodes(t *testing.T) {
	n := newNetwork(t)
	one, two := n.machine(), n.machine()
	one.config(oldFormat)
	one.start()
	one.run("cluster", "init")
	two.join(one)
	one.drives(2)
	one.stop()
	two.stop()
	one.config("")
	one.start()
	one.refused("needs format 15", createWithBLAKE3...)
	two.start()
	n.awaitNewFormat(one)
}

// install restarts one node after the other with a version of the program, and a configuration.
func (s *storm) install(program, config string, nodes ...*machine) {
	s.t.Helper()
	for _, m := range nodes {
		m.stop()
		m.other = program
		m.config(config)
		m.start()
		s.progress()
		leader := s.voters(3, s.nodes...)
		leader.drives(len(s.nodes))
		s.say("%s runs %s; the leader %s runs %s", m.host, program, leader.host, leader.other)
	}
}

// lead makes a node the leader.
func (s *storm) lead(m *machine) {
	s.t.Helper()
	s.until(m.host+" leads", func() string {
		leader, _ := s.home(s.nodes...)
		if leader == m {
			return ""
		}
		_, failure := leader.try("cluster", "move", m.host)
		return leader.host + " does; " + failure
	})
	s.progress()
	s.voters(3, s.nodes...).drives(3)
	s.say("the leader %s runs %s", m.host, m.other)
}

// loadS3 starts a program for each node, which replaces objects of a versioned bucket there and reads them at the next
// node. Every other object is deleted and restored in between.
func (s *storm) loadS3(client, home *machine) {
	s.t.Helper()
	home.run("user", "create", "ann", "--policy", "readwrite")
	key := told[api.AccessKey](home, "access-key", "create", "ann")
	c := web{client, key.ID + ":" + key.Secret}
	if s.volume == "" { // see oldGroup
		c.want("200", home, "/shop", "-X", "PUT")
	}
	c.want("200", home, "/shop?versioning=", "-X", "PUT", "-H", "Content-Type: application/xml",
		"-d", "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>")
	sizes := []int{100, 100_000, 2 << 20}
	for i, m := range s.nodes {
		file, next := filepath.Join(s.t.TempDir(), "object"), s.nodes[(i+1)%len(s.nodes)]
		stored := map[string]string{}
		step := func(step int) error {
			name, data := fmt.Sprintf("/shop/%s-%d", m.host, step%8), make([]byte, sizes[step%len(sizes)])
			rand.Read(data)
			if err := os.WriteFile(file, data, 0o600); err != nil {
				return err
			}
			if _, err := c.insist("200", m, name, "-T", file); err != nil {
				return err
			}
			stored[name] = string(data)
			if step%2 == 0 {
				if err := c.deleteAndRestore(m, next, name); err != nil {
					return err
				}
			}
			return c.finds(next, name, stored[name])
		}
		s.start("S3 at "+m.host, step, func(_ string, home *machine) {
			for name, want := range stored {
				if err := c.finds(home, name, want); err != nil {
					s.t.Error(err)
				}
			}
		})
	}
}

// deleteAndRestore hides an object behind a delete marker at one node, and removes the marker at another.
func (c web) deleteAndRestore(at, other *machine, path string) error {
	if _, err := c.insist("204", at, path, "-X", "DELETE"); err != nil {
		return err
	}
	bucket, key, _ := strings.Cut(path[1:], "/")
	text, err := c.insist("200", other, "/"+bucket+"?prefix="+key+"&versions=")
	if err != nil {
		return err
	}
	var list struct {
		Markers []string `xml:"DeleteMarker>VersionId"` // several if the deletion was repeated
	}
	if xml.Unmarshal([]byte(text), &list) != nil || len(list.Markers) == 0 {
		return fmt.Errorf("%s has no delete marker at %s: %s", path, other.host, text)
	}
	for _, id := range list.Markers {
		if _, err := c.insist("204", other, path+"?versionId="+id, "-X", "DELETE"); err != nil {
			return err
		}
	}
	return nil
}

// insist repeats a request, as S3 clients do, while its connection fails or the node is unavailable. It must end
// with status.
func (c web) insist(status string, at *machine, path string, args ...string) (body string, err error) {
	for end := time.Now().Add(bearable); ; time.Sleep(200 * time.Millisecond) {
		// The last -w counts. It adds curl's exit code, which tells of a body that was cut short.
		exit, body := c.s3(at, path, slices.Concat(args, []string{"-w", "%{http_code}  %{exitcode}"})...)
		if body, ok := strings.CutSuffix(body, status); ok && exit == "  0" {
			return body, nil
		}
		if exit == "  0" && !strings.HasSuffix(body, "503") || time.Now().After(end) {
			return "", fmt.Errorf("%s %v at %s: %q, exit code %s", path, args, at.host, body[max(0, len(body)-400):], exit)
		}
	}
}

// finds checks the content of an object.
func (c web) finds(at *machine, path, want string) error {
	got, err := c.insist("200", at, path)
	if err == nil && got != want {
		err = fmt.Errorf("%s has %d bytes at %s, other than the %d written", path, len(got), at.host, len(want))
	}
	return err
}
