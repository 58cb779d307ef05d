package live

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
)

var jargon = regexp.MustCompile(`(?i)\b(pebble|raft|batch|doors?|segments?|inodes|journal|dirty|metadata|evictable|PiB)\b`)

// contradictions are pairs of statements that no status may make together.
var contradictions = [][2]string{
	{`any one drive may fail`, `if a drive fails|worst next failure|^risk|^problem`},
	{`any one node may fail`, `if a node is lost|^problem`},
	{`survives no failure`, `nothing is lost|come back|may fail|only the (newest|last)`},
	{`all is well$`, `^problem|^risk|if a (drive|disk) fails: (everything|new|\d)`},
	{`all is well as long as the bucket is safe`, `^problem|if a disk fails: (everything|new|\d)`},
	{`all is well as long as the bucket is safe`, `^risk: .*if drive (a|nas) fails`},
	{`^all is well(.|\n)*^more`, `with the password`},
	{`the recovery kit brings`, `'strake kit'`},
	{`nothing is pending$`, `still being copied|fewer copies|cannot be read`},
	{`^copies lost`, `Bring back`},
}

func matches(pattern, text string) bool {
	return regexp.MustCompile("(?m)" + pattern).MatchString(text)
}

// look checks what holds for each form of status at any moment, and that the short one matches all patterns.
func (h *host) look(patterns ...string) (short, long string) {
	h.Helper()
	short, long = h.onTerminal("status"), h.run("status")
	h.Log("\n" + short)
	for _, text := range []string{short, long} {
		for _, c := range contradictions {
			if matches(c[0], text) && matches(c[1], text) {
				h.Errorf("%q contradicts %q:\n%s", c[0], c[1], text)
			}
		}
	}
	for _, p := range patterns {
		if !matches(p, short) {
			h.Errorf("status lacks %q", p)
		}
	}
	if matches(`^problem`, short) {
		return short, long
	}
	if n := strings.Count(short, "\n"); n > 12 || jargon.MatchString(short) {
		h.Errorf("a healthy status has %d lines, and the internals %q", n, jargon.FindAllString(short, -1))
	}
	for line := range strings.SplitSeq(short, "\n") {
		if utf8.RuneCountInString(line) > 80 {
			h.Errorf("too wide: %s", line)
		}
	}
	return short, long
}

// atRest is look after background work. Then the terminal also agrees with the JSON, which the console shows.
func (h *host) atRest(patterns ...string) (long string) {
	h.Helper()
	h.run("debug quiesce")
	var s api.Status
	h.must(json.Unmarshal([]byte(h.run("status --json")), &s))
	short, long := h.look(append(patterns, `\A`+s.Summary+`$`)...)
	for _, p := range s.Problems {
		if !strings.Contains(strings.Join(strings.Fields(short), " "), p) {
			h.Errorf("status hides the problem %q", p)
		}
	}
	return long
}

// live takes a store from empty to one with data and a kit, whose status must match the patterns.
func (h *host) live(patterns ...string) {
	h.Helper()
	h.atRest(`'strake kit'`, `^files +0 B used`)
	h.put()
	h.look()
	h.saveKit()
	h.atRest(append(patterns, `^files +2.0 MiB used`)...)
}

// lose unplugs a drive. Status must lead with it, and say what to type.
func (h *host) lose(name string, patterns ...string) (long string) {
	h.Helper()
	h.unplug(name)
	if long := h.run("status"); strings.Contains(long, "drive "+name+" is unreachable") && matches(`^`+name+` +\w+ +online`, long) {
		h.Errorf("the status that notices the failure lists the drive as online:\n%s", long)
	}
	long = h.atRest(append(patterns, `\A.*\nproblem`, `'strake drive replace `+name+` PATH'`, name+` unreachable`)...)
	if strings.Count(long, "\nproblem: ") != 1 {
		h.Errorf("one outage is not one problem:\n%s", long)
	}
	return long
}

// kept is the answer for a failure that is survived. The server may write a record of its own at any moment.
const kept = `: (nothing is|only the last moments are) lost$`

func TestStatusOfOneDisk(t *testing.T) {
	h := newHost(t)
	h.start("hot:1")
	h.live(`survives no failure`, `a second copy.*'strake setup'`)
	if out := h.onTerminal("status --verbose"); !strings.Contains(out, "meta   pebble, batch") {
		t.Error(out)
	}
}

func TestStatusOfMirror(t *testing.T) {
	h := newHost(t)
	h.start("hot:2", h.disk("a"), h.disk("b"))
	h.live(`\Aall is well$`, `drive fails`+kept, `machine is lost: everything`, `, 10\d\d\.\d MiB free`)
	h.lose("a", `drive fails: 2.0 MiB are lost`)
	if long := h.lose("b", `\Asome data cannot be read`); !matches(`^copies unreadable`, long) { // D28
		t.Error(long)
	}
}

func TestStatusOfManyDrivesAndVolumes(t *testing.T) {
	h := newHost(t)
	var disks []string
	for i := range 8 {
		disks = append(disks, h.disk(fmt.Sprint("disk", i)))
	}
	h.start("hot:6+2", disks...)
	for i := range 5 {
		h.run(fmt.Sprint("volume create --policy copies=hot:3 v", i))
	}
	h.live(`\Aall is well$`, `8 online`, `6 volumes`)
	h.lose("disk3", `drive fails`+kept)
}

func TestStatusWithNAS(t *testing.T) {
	h := newHost(t)
	h.start("hot:1,warm:1", h.disk("a"), h.nas())
	h.live(`\Aall is well$`, `machine is lost`+kept, `burglary: no copy`)
	h.lose("nas", `^counting only`)
	h.put()
	h.look(`2.0 MiB are still to be copied`)
}

func TestStatusWithBucket(t *testing.T) {
	h := newHost(t)
	h.start("hot:1,cold:1", h.disk("a"), driveConfig("cloud", "cold", h.bucket()))
	h.live(`\Aall is well$`, `drive fails`+kept, `burglary`+kept)
	h.lose("a", `bucket is lost: 2.0 MiB are lost`)
}

func TestStatusOfThreeTiers(t *testing.T) {
	h := newHost(t)
	h.start("hot:1:evictable,warm:1:evictable,cold:1", h.disk("a"), h.nas(), driveConfig("cloud", "cold", h.bucket()))
	h.live(`\Aall is well$`, `disk fails`+kept, `burglary`+kept, `bucket is lost: nothing is lost until drive nas fills up`)
	h.lose("nas")
}

func TestStatusOfStoreInBucket(t *testing.T) {
	h := newHost(t)
	h.configure("")
	h.serve("--bucket " + h.bucket())
	h.live(`\Aall is well as long as the bucket is safe$`, `burglary`+kept, `bucket is lost: everything`, `no limit`)
}

func TestStatusOfConnectedComputer(t *testing.T) {
	h := newHost(t)
	h.start("hot:1")
	var code api.PairingCode
	h.must(json.Unmarshal([]byte(h.run("debug quiesce", "pair --json")), &code))
	laptop := h.neighbour()
	laptop.run("connect --no-mount --no-login " + code.Code + " 127.0.0.1")
	laptop.look(`\Aconnected to`, `^on the server: nothing is damaged`, `free$`)
}

func TestStatusOfCluster(t *testing.T) {
	harness.Slow(t)
	h := newHost(t)
	nodes := []*host{h, h.neighbour(), h.neighbour()}
	for i, n := range nodes {
		n.configure(fmt.Sprintf("[cluster]\nname = \"n%d\"\nlisten = \"127.0.0.1:750%[1]d\"\nmulticast = false\n[rest]\nlisten = \"127.0.0.1:760%[1]d\"\n%s", i+1, n.disk("a")))
		if i > 0 {
			n.run("cluster join --config conf " + regexp.MustCompile(`strake-join-\S+`).FindString(h.run("cluster invite")))
		}
		if n.serve(""); i == 0 {
			n.run("cluster init")
		}
		if i < 2 { // with the third node, the leader restarts as a voter
			h.look()
		}
	}
	harness.Eventually(t, "any one node may fail", func() error {
		if out, err := h.strake("cluster check").CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
	h.live(`\Aall is well$`, `node is lost`+kept, `3 of 3 online`)
	nodes[1].look(`\Aall is well$`, `node is lost`+kept, `^files +2.0 MiB used`)
	nodes[2].server.Kill()
	harness.Until(t, "the node is missed", func() bool { return strings.Contains(h.run("status"), "1 unreachable") })
	for _, n := range nodes[:2] {
		n.look(`\A.*\nproblem`, `2 of 3 online`)
	}
}
