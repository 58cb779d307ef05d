package groups

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/test/harness"
)

// volume is what 'strake volume show' says of one.
type volume struct {
	ID     int    `json:"id"`
	Group  int    `json:"group"`
	There  string `json:"there"`
	Moving *struct {
		State, Waits string
	} `json:"moving"`
}

func (r *rig) volume(name string) (v volume) {
	r.Helper()
	out := r.run("--json", "volume", "show", name)
	if err := json.Unmarshal([]byte(out), &v); err != nil {
		r.Fatalf("%v:\n%s", err, out)
	}
	return v
}

// writers write to a volume by all doors until they are stopped, and know what was acknowledged.
type writers struct {
	*testing.T
	ways    map[string]way
	stop    atomic.Bool
	acked   atomic.Int64 // writes
	running sync.WaitGroup

	mu      sync.Mutex
	have    map[string]string // files with their content; guarded by mu
	longest time.Duration     // that a write took; guarded by mu
}

// write begins to write files by each door, and to append to one.
func (r *rig) write(name string) *writers {
	w := &writers{T: r.T, ways: r.ways(name), have: map[string]string{}}
	for door, to := range w.ways {
		w.running.Go(func() {
			for i := 0; !w.stop.Load(); i++ {
				file, text := fmt.Sprint(door, i%10), fmt.Sprint(door, i)
				w.until(func() error { return to.put(file, text) })
				w.note(file, text)
			}
		})
	}
	w.running.Go(func() {
		token := r.token()
		var all bytes.Buffer
		w.until(func() error { return w.ways["rest"].put("log", "") })
		for i := 0; !w.stop.Load(); i++ {
			line := fmt.Sprintln("line", i)
			w.until(func() error { return r.writeAt(name, token, all.Len(), line) })
			all.WriteString(line)
			w.note("log", all.String())
		}
	})
	return w
}

// until tries again as clients do that hear that a server is away. It gives up after a minute.
func (w *writers) until(do func() error) {
	begun := time.Now()
	for end := begun.Add(time.Minute); ; time.Sleep(20 * time.Millisecond) {
		err := do()
		if err == nil {
			w.mu.Lock()
			w.longest = max(w.longest, time.Since(begun))
			w.mu.Unlock()
			return
		}
		if time.Now().After(end) {
			w.Errorf("a door does not come back: %v", err)
			w.stop.Store(true)
			return
		}
	}
}

func (w *writers) note(file, text string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.have[file] = text
	w.acked.Add(1)
}

// more waits until n more writes have been acknowledged.
func (w *writers) more(n int64) {
	for to := w.acked.Load() + n; w.acked.Load() < to && !w.stop.Load(); {
		time.Sleep(10 * time.Millisecond)
	}
}

// end stops the writers, and looks for all that was acknowledged.
func (w *writers) end() {
	w.Helper()
	w.stop.Store(true)
	w.running.Wait()
	w.Logf("%d writes, the longest took %v", w.acked.Load(), w.longest)
	for file, text := range w.have {
		for door, from := range w.ways {
			if got, err := from.get(file); err != nil || got != text {
				w.Errorf("%s: %s has %d bytes %.40q, %v; want %d bytes %.40q", door, file, len(got), got, err, len(text), text)
			}
		}
	}
}

// writeAt writes to the log of a volume at an offset.
func (r *rig) writeAt(volume, token string, at int, text string) error {
	q, err := http.NewRequest(http.MethodPatch, r.url("rest")+"/v1/files/log?sync=true&volume="+volume, strings.NewReader(text))
	if err != nil {
		return err
	}
	q.Header.Set("Authorization", "Bearer "+token)
	q.Header.Set("Content-Range", fmt.Sprintf("bytes %d-%d/*", at, at+len(text)-1))
	resp, err := http.DefaultClient.Do(q)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode >= 300 {
		return fmt.Errorf("%s", resp.Status)
	}
	return nil
}

// TestMove moves a volume to another group, on to a third, and back to the first, while all doors write to it.
func TestMove(t *testing.T) {
	harness.Slow(t)
	t.Parallel()
	r := newRig(t)
	r.another(2)
	r.run("volume", "create", "v", "--group", "0", "--quota-bytes", "1GB")
	r.run("mkdir", "/kept", "--volume", "v")
	r.run("quota", "set", "/kept", "--bytes", "5MB", "--volume", "v")
	r.run("quota", "set", "--user", "41000", "--bytes", "3MB", "--volume", "v")
	r.run("policy", "set", "/kept", "compression=zstd-9", "--volume", "v")
	before := r.volume("v")
	ino := r.run("info", "/kept", "--volume", "v")
	w := r.write("v")
	w.more(50)
	for _, group := range []int{1, 2, 0} {
		r.run("volume", "move", "v", "--group", fmt.Sprint(group), "--without-history", "--wait")
		w.more(50)
		if after := r.volume("v"); after.Group != group || group != 0 && after.ID != before.ID || after.Moving != nil {
			t.Errorf("the volume was %+v, and is %+v", before, after)
		}
	}
	w.end()
	if out := r.run("--json", "volume", "list"); strings.Count(out, `"name"`) != 2 {
		t.Errorf("the volumes are\n%s", out)
	}
	if out := r.run("snapshot", "list", "--volume", "v"); strings.Contains(out, "replica-") || strings.Contains(out, "before-") {
		t.Errorf("the move left snapshots:\n%s", out)
	}
	for _, x := range []struct{ command, says string }{
		{"quota show /kept --volume v", "5.0 MiB"},
		{"quota show --user 41000 --volume v", "3.0 MiB"},
		{"policy show /kept --volume v", "compression=zstd-9"},
		{"info /kept --volume v", ino},
	} {
		if out := r.run(strings.Fields(x.command)...); !strings.Contains(out, x.says) {
			t.Errorf("strake %s does not say %q:\n%s", x.command, x.says, out)
		}
	}
}

// TestMoveKilled kills the servers in turn while a volume moves, each time a little later. The move ends well, and
// at no time two places take changes.
func TestMoveKilled(t *testing.T) {
	harness.Slow(t)
	t.Parallel()
	r := newRig(t)
	r.run("volume", "create", "v", "--group", "0")
	w := r.write("v")
	for _, group := range []int{1, 0} {
		w.more(50)
		r.moveKilled("v", group)
	}
	w.end()
}

// moveKilled moves a volume from or to group 1, while both servers are killed in turn.
func (r *rig) moveKilled(name string, group int) {
	r.run("volume", "move", name, "--group", fmt.Sprint(group))
	for kills := range 4 {
		time.Sleep(time.Duration(kills) * 200 * time.Millisecond)
		if kills%2 == 0 {
			r.first.Kill()
			r.startFirst()
		} else {
			r.group.Kill()
			r.startGroup()
		}
	}
	if v := r.moved(name); v.Group != group {
		r.Errorf("the volume is %+v", v)
	}
}

// moved waits until a volume does not move any more.
func (r *rig) moved(name string) volume {
	r.Helper()
	return r.until(name, func(v volume) bool { return v.Moving == nil })
}

func (r *rig) until(name string, is func(volume) bool) volume {
	r.Helper()
	var v volume
	err := harness.Poll(3*time.Minute, func() error {
		if v = r.volume(name); !is(v) {
			return fmt.Errorf("the volume stays in group %d: %+v", v.Group, v.Moving)
		}
		return nil
	})
	if err != nil {
		r.Fatal(err)
	}
	return v
}

// TestMoveRefused asks for what cannot be, and ends a move.
func TestMoveRefused(t *testing.T) {
	harness.Slow(t)
	t.Parallel()
	r := newRig(t)
	r.run("volume", "create", "v", "--group", "0")
	r.run("volume", "create", "far", "--group", "1")
	for _, x := range []struct{ command, says string }{
		{"volume move main --group 1", "default volume"},
		{"volume move v --group 0", "already"},
		{"volume move far --group 1", "already"},
		{"volume move v --group 7", "no group 7"},
		{"volume move v", "--group N"},
		{"volume move v --cancel", "not moving"},
		{"volume move nothing --group 1", "nothing"},
	} {
		if out, err := r.try(strings.Fields(x.command)...); err == nil || !strings.Contains(out, x.says) {
			t.Errorf("strake %s: %v\n%s", x.command, err, out)
		}
	}

	// While the other group is away, the volume is used where it was, and the move can be ended.
	name := r.stuck()
	for _, line := range []string{"volume delete " + name + " --confirm " + name, "volume set " + name + " --rename other", "volume move " + name + " --group 2"} {
		if out, err := r.try(strings.Fields(line)...); err == nil || !strings.Contains(out, "--cancel") {
			t.Errorf("strake %s, while it moves: %v\n%s", line, err, out)
		}
	}
	if out := r.run("volume", "list"); !strings.Contains(out, name+" moves from group 0 to group 1") {
		t.Errorf("the volumes are\n%s", out)
	}
	if err := r.ways(name)["rest"].put("during", "it"); err != nil {
		t.Errorf("while the other group is away: %v", err)
	}
	r.run("volume", "move", name, "--cancel")
	r.startGroup()
	r.moved(name)
	if got, err := r.ways(name)["rest"].get("during"); err != nil || got != "it" || r.volume(name).Group != 0 {
		t.Errorf("the volume stayed, and has %q, %v", got, err)
	}
	if out := r.run("volume", "list"); strings.Count(out, name) != 1 {
		t.Errorf("after the move was ended, there are\n%s", out)
	}
}

// stuck is a volume on its way to a group that is killed before it is there.
func (r *rig) stuck() string {
	for i := 0; ; i++ {
		name := fmt.Sprint("stuck", i)
		r.run("volume", "create", name, "--group", "0")
		r.run("volume", "move", name, "--group", "1")
		r.group.Kill()
		if v := r.volume(name); v.Moving != nil && v.Moving.State == "copying" {
			return name
		}
		r.startGroup() // it was faster
	}
}

// TestMoveLateRequests: what an earlier attempt asks for after the move changes nothing.
func TestMoveLateRequests(t *testing.T) {
	harness.Slow(t)
	t.Parallel()
	r := newRig(t)
	r.run("volume", "create", "v", "--group", "0")
	r.run("volume", "move", "v", "--group", "1", "--wait")
	there, group := r.volume("v").There, client.Dial("", "", filepath.Join(r.data, "groups", "1"))
	r.group.Kill()
	r.startGroup()
	for path, req := range map[string]any{
		"/v1/replication/sessions/dismiss": api.ReplicationUsers{Volume: there, Fence: 1},
		"/v1/replication/sessions/expect":  api.ReplicationSession{Volume: there, ID: 1, State: []byte("{}"), Fence: 1},
		"/v1/replication/freeze":           api.ReplicationFreeze{Volume: there, ReplicaName: "moving-to-group-0", Unfreeze: true, Fence: 1},
		"/v1/admin/replicas":               api.ReplicaCreate{Volume: there, DemoteExisting: true, Group: new(uint32(0)), Source: "v", ReplicaName: "moving-to-group-1"},
	} {
		if _, err := client.Call[api.Empty](t.Context(), group, http.MethodPost, path, req); !errors.Is(err, fsapi.Stale) {
			t.Errorf("%s: %v", path, err)
		}
	}
}
