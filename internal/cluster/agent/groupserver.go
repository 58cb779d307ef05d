package agent

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/backoff"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/host"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/store/datadir"
)

// groupServer keeps the process running that serves a node's part in a group. Safe for concurrent use.
type groupServer struct {
	ps     *groupParts
	number uint32
	end    context.CancelFunc // of run
	ended  chan struct{}      // closed when it has, and is started no more

	mu      sync.Mutex
	process *os.Process         // guarded by mu
	stdin   io.Closer           // of the process: it ends at once when this is closed; guarded by mu
	killed  bool                // guarded by mu
	state   peer.GroupPartState // guarded by mu
}

// A process that ends is started again: soon at first, then ever later. One that has run for groupSteady was well.
var groupPace = backoff.Policy{Base: 2 * time.Second, Max: time.Minute}

const (
	groupSteady = time.Minute
	groupLock   = 200 * time.Millisecond // between two looks whether the last process has ended
)

func startGroupServer(ps *groupParts, number uint32) *groupServer {
	g := &groupServer{ps: ps, number: number, ended: make(chan struct{})}
	ctx, end := context.WithCancel(context.Background())
	g.end = end
	go func() {
		defer close(g.ended)
		g.run(ctx)
	}()
	return g
}

func (g *groupServer) currentState() peer.GroupPartState {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.state
}

func (g *groupServer) setState(s peer.GroupPartState) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.state = s
}

// run starts the process again and again, until ctx ends and the last has, too.
func (g *groupServer) run(ctx context.Context) {
	log, c := g.ps.node.Log.With("group", g.number), g.ps.node.Clock
	for times := 0; ; times++ {
		begun := c.Now()
		err := g.once(ctx)
		if ctx.Err() != nil {
			if err != nil && !g.wasKilled() {
				log.Error("the server of a group did not end well", "err", err)
			}
			return
		}
		if c.Now().Sub(begun) > groupSteady {
			times = 0
		}
		if err == nil {
			err = errors.New("its process was ended by somebody else")
		}
		again := groupPace.Wait(times)
		log.Error("this node does not serve its part in a group; trying again", "again_in", again.Round(time.Millisecond), "err", err)
		g.setState(peer.GroupPartState{Error: problem.OneLine(err), Missing: errors.Is(err, errPartMissing)})
		if clock.Sleep(ctx, c, again) != nil {
			return
		}
	}
}

// once runs the process until it ends. The error says why it did.
func (g *groupServer) once(ctx context.Context) error {
	if err := g.ps.checkPresent(g.number); err != nil {
		return err
	}
	if err := g.awaitUnlock(ctx, g.ps.node.Dir.Group(g.number)); err != nil || ctx.Err() != nil {
		return err
	}
	cfg, err := g.ps.prepare(g.number)
	if err != nil {
		return err
	}
	given, err := json.Marshal(cfg)
	if err != nil {
		return err
	}

	self, err := host.Executable()
	if err != nil {
		return fsapi.Wrap(fsapi.IO, err, "find this program")
	}
	cmd := exec.Command(self, "cluster", "group", "serve", "--data", cfg.Data.Dir)
	cmd.Args[0], cmd.Env, cmd.Stderr = "strake", groupEnv(os.Environ()), os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // Ctrl-C is for this process, which ends the others in order
	life, err := cmd.StdinPipe()
	if err != nil {
		return err
	}
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return errors.Join(fsapi.Wrap(fsapi.IO, err, "start the server of a group"), life.Close())
	}
	g.mu.Lock()
	g.process, g.stdin = cmd.Process, life
	g.mu.Unlock()
	if g.wasKilled() {
		g.kill()
	}
	_, err = life.Write(append(given, '\n'))
	share := g.ps.node.Config.Share
	defer share.Follow(func() { _, _ = fmt.Fprintln(life, share.Groups()) })() // a process that has ended needs no share
	asked := context.AfterFunc(ctx, func() { _, _ = life.Write([]byte{'\n'}) })
	defer asked()
	why := g.follow(out)
	werr := cmd.Wait()
	g.mu.Lock()
	g.process, g.stdin = nil, nil
	g.mu.Unlock()
	switch {
	case werr == nil:
		return nil
	case why != "":
		return errors.New(why)
	}
	return errors.Join(err, werr)
}

// awaitUnlock waits until no process has the directory: one whose parent was killed ends by itself.
func (g *groupServer) awaitUnlock(ctx context.Context, dir datadir.Layout) error {
	for {
		lock, err := dir.Take(g.ps.node.FS)
		if err == nil {
			return lock.Close()
		}
		if !errors.Is(err, fsapi.Busy) {
			return err
		}
		g.setState(peer.GroupPartState{Error: "its last process has not ended yet"})
		if clock.Sleep(ctx, g.ps.node.Clock, groupLock) != nil {
			return nil
		}
	}
}

// GroupFailed begins the line with which a group's server says why it ends.
const GroupFailed = "failed "

// follow reads what the process prints for people, until it ends.
func (g *groupServer) follow(out io.Reader) (why string) {
	for lines := bufio.NewScanner(out); lines.Scan(); {
		switch text := lines.Text(); {
		case strings.HasPrefix(text, "ready"):
			g.setState(peer.GroupPartState{Ready: true})
			if err := g.ps.checkPresent(g.number); err != nil { // it notes that the store was made
				g.ps.node.Log.Error("cannot record this node's part in a group", "group", g.number, "err", err)
			}
		case strings.HasPrefix(text, GroupFailed):
			why = strings.TrimPrefix(text, GroupFailed)
		}
	}
	return why
}

// stop has the process end in order, for good.
func (g *groupServer) stop() { g.end() }

// kill ends the process at once, for good.
func (g *groupServer) kill() {
	g.stop()
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.killed = true; g.process != nil {
		_ = g.process.Kill()
		_ = g.stdin.Close()
	}
}

func (g *groupServer) wasKilled() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.killed
}

// groupEnv is the environment without what is between this process and its supervisor.
func groupEnv(env []string) []string {
	return slices.DeleteFunc(slices.Clone(env), func(v string) bool {
		name, _, _ := strings.Cut(v, "=")
		return name == "NOTIFY_SOCKET" || strings.HasPrefix(name, "WATCHDOG_")
	})
}
