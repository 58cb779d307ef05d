//go:build (linux || darwin) && !clientonly

package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/client/connection"
	"github.com/strakefs/strake/internal/client/mount"
	"github.com/strakefs/strake/internal/cluster/forward"
	nodes "github.com/strakefs/strake/internal/cluster/locate"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/memory"
	"github.com/strakefs/strake/internal/transport/discovery"
)

// attachedLine begins what a mount in the background says when it is there.
const attachedLine = "mounted"

// limitMemory keeps the process within --memory, or what suits a small machine, and returns the scale of its buffers.
// On a large machine it has no limit: the kernel decides how many inodes a mount must remember.
func (c *mountCmd) limitMemory() memory.Scale {
	limit := c.Memory
	if limit == 0 {
		if limit, _ = memory.ReadMachine().Default(); limit == memory.Usual {
			return 1
		}
	}
	memory.LimitRuntime(int64(limit))
	return memory.ScaleOf(limit)
}

// attach mounts a volume of a server elsewhere: in a process of its own, which ends with the mount. "" is the node of a cluster
// on the data directory.
func (c *mountCmd) attach(g *globals, server string) error {
	secret, err := c.secret()
	if err != nil {
		return err
	}
	if !c.Foreground {
		return c.background(g, server, secret)
	}
	at := &leaderDialer{g: g, saved: c.saved, user: c.User, secret: secret, of: map[string]bool{}, stale: make(chan struct{}, 1)}
	if server != "" {
		at.add(strings.Split(server, ",")...)
		at.learn(g.ctx, leaderTimeout)
		go at.follow(g.ctx)
	}
	name, _, _ := strings.Cut(server, ",")
	if u, err := url.Parse(name); err == nil && u.Host != "" {
		name = u.Hostname()
	}
	a := mount.Options{
		Server: name, HasFailover: func() bool { return server == "" || len(at.now()) > 1 }, Volume: c.Volume, Dir: c.Dir, Options: c.Options, AllowOther: mayLetIn(os.Getuid()),
		ServersChanged: at.outdate, Scale: c.limitMemory(),
		Dial: func(ctx context.Context, readOnly bool) (net.Conn, error) {
			conn, err := at.Upgrade(client.ForVolume(ctx, c.Volume), apiv1.SessionFor(readOnly).Path, api.SessionProtocol)
			if fsapi.KindOf(err) == fsapi.Access && !readOnly {
				err = fsapi.Errorf(fsapi.Access, "this token is read-only: mount with -o ro, or use a token with the role write")
			}
			return conn, err
		},
	}
	if c.User != "" {
		if a.LocalUser, a.Options, err = localUser(c.Options); err != nil {
			return err
		}
		a.Dial = func(ctx context.Context, readOnly bool) (net.Conn, error) {
			return at.Upgrade(client.ForVolume(ctx, c.Volume), apiv1.UserSessionFor(readOnly).Path, api.SessionProtocol)
		}
	}
	if server == "" {
		route, err := forward.NewVolumeDialer(g.ctx, g.Data, c.Volume)
		if err != nil {
			return err
		}
		a.Dial = route.Dial
	}
	return c.runMount(g, a, func(hides bool) {
		if g.behind {
			fmt.Println(attachedLine, hides)
			_ = os.Stdout.Close() // who started this waits for the end of it
			return
		}
		_ = c.mounted(g, hides)
	})
}

// leaderDialer connects to whichever server of a cluster is the leader. Safe for concurrent use.
type leaderDialer struct {
	g            *globals
	saved        *connection.Server // makes the clients; nil: the flags do
	user, secret string             // shown in place of the token; "": none
	stale        chan struct{}      // of one: follow is to ask at once
	// refused says that the credential was refused since the mount last connected. Asking on would count as guessing.
	refused atomic.Bool
	store   client.StorePin
	// authority is api.Cluster.Authority; nil: the server is in no cluster, or has not said.
	authority atomic.Pointer[string]

	mu  sync.Mutex
	all []*client.Client // guarded by mu; not changed in place
	of  map[string]bool  // the addresses of all; guarded by mu
}

func (h *leaderDialer) add(list ...string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, one := range list {
		one = strings.TrimSuffix(strings.TrimSpace(one), "/")
		if h.of[one] {
			continue
		}
		h.of[one], h.all = true, append(slices.Clip(h.all), h.client(one))
	}
}

// client makes the client of an address. REQUIRES mu.
func (h *leaderDialer) client(address string) *client.Client {
	switch {
	case h.saved != nil && len(h.all) == 0: // one that searches is enough
		return h.saved.Client()
	case h.saved != nil:
		return h.saved.ClientAt(address)
	}
	c := client.Dial(address, h.g.Token, "")
	c.Pin(&h.store)
	if h.g.CA != "" {
		c.Trust(h.g.CA)
	}
	if h.user != "" {
		c.SignIn(h.user, h.secret)
	}
	return c
}

func (h *leaderDialer) now() []*client.Client {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.all
}

// learn asks the leader which nodes can take its place, and reports whether a server answered within a timeout. A node counts
// before it has its vote, as it may be the only one left soon after.
func (h *leaderDialer) learn(ctx context.Context, timeout time.Duration) (answered bool) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	type answer struct {
		list []string
		err  error
	}
	all, route := h.now(), apiv1.ShowCluster
	if h.user != "" {
		route = apiv1.UserMountServers
	}
	answers := make(chan answer, len(all))
	for _, c := range all {
		go func() {
			v, err := client.Invoke(ctx, c, route, api.Empty{})
			a := answer{err: err}
			if v.Authority != "" {
				h.authority.Store(&v.Authority)
			}
			for i := range v.Nodes {
				// A token that was given for HTTPS must not go to a node without it.
				if at := v.Nodes[i].HTTP; strings.HasPrefix(at, "https://") || at != "" && !strings.HasPrefix(h.g.Server, "https://") {
					a.list = append(a.list, at)
				}
			}
			answers <- a
		}()
	}
	for range all {
		a := <-answers
		if len(a.list) > 0 {
			h.add(a.list...)
			return true
		}
		if errors.Is(a.err, fsapi.Unauthorized) {
			h.refused.Store(true)
		}
		answered = answered || a.err == nil || errors.Is(a.err, fsapi.NotExist) // it is in no cluster
	}
	return answered
}

// outdate has follow ask at once.
func (h *leaderDialer) outdate() { chans.Wake(h.stale) }

// learnAgain is how often learn is called without a cause. An older server announces no new nodes, nor does the leader of a
// further group.
const learnAgain = 15 * time.Second

// follow keeps learning until ctx ends. A question that got no answer is repeated soon, with a longer timeout.
func (h *leaderDialer) follow(ctx context.Context) {
	next, timeout := time.After(learnAgain), leaderTimeout
	for {
		select {
		case <-ctx.Done():
			return
		case <-next:
			if h.refused.Load() {
				continue
			}
		case <-h.stale:
			h.refused.Store(false)
			timeout = leaderTimeout
		}
		next = time.After(timeout)
		if h.learn(ctx, timeout) {
			next, timeout = time.After(learnAgain), leaderTimeout
		} else {
			timeout = min(2*timeout, learnAgain)
			h.search(ctx)
		}
	}
}

// search looks in the local network for nodes at new addresses, and adds them with the schemes and ports of the known
// ones.
func (h *leaderDialer) search(ctx context.Context) {
	h.mu.Lock()
	known := slices.Collect(maps.Keys(h.of))
	h.mu.Unlock()
	var doors []*url.URL
	for _, at := range known {
		base, _ := client.Base(at) // "" is no door
		if u, err := url.Parse(base); err == nil && discovery.Beyond(u.Host) {
			doors = append(doors, u)
		}
	}
	authority := h.authority.Load()
	if authority == nil || len(doors) == 0 || h.refused.Load() {
		return
	}
	hosts, _ := nodes.Hosts(ctx, *authority) // without multicast, the known addresses remain
	for _, host := range hosts {
		for _, u := range doors {
			if u.Scheme == "https" || !strings.HasPrefix(h.g.Server, "https://") {
				h.add(u.Scheme + "://" + net.JoinHostPort(host, u.Port()))
			}
		}
	}
}

// leaderTimeout is how long the leader may take to answer where there are several: it may move meanwhile.
const leaderTimeout = 1500 * time.Millisecond

// directWait is how long a connection by way of another node waits for a direct one.
const directWait = 300 * time.Millisecond

// Upgrade is that of the first server that takes it. All are asked at once: one that is dead or hangs
// must not hold up the others.
func (h *leaderDialer) Upgrade(ctx context.Context, path, protocol string) (net.Conn, error) {
	all := h.now()
	if len(all) == 1 {
		return all[0].Upgrade(ctx, path, protocol)
	}
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	type answer struct {
		conn net.Conn
		err  error
	}
	answers := make(chan answer, len(all))
	for _, c := range all {
		go func() {
			conn, err := c.Upgrade(ctx, path, protocol)
			answers <- answer{conn, err}
		}()
	}
	var best net.Conn
	var errs []error
	var late <-chan time.Time
	left := len(all)
	for direct := false; left > 0 && !direct; {
		select {
		case a := <-answers:
			left--
			if a.err != nil {
				errs = append(errs, a.err)
				continue
			}
			if direct = !client.Detour(a.conn); best != nil {
				_ = best.Close()
			}
			best, late = a.conn, time.After(directWait)
		case <-late:
			direct = true // there is none
		}
	}
	go func() {
		defer cancel()
		for range left {
			if a := <-answers; a.err == nil {
				_ = a.conn.Close()
			}
		}
	}()
	if best != nil {
		return best, nil
	}
	for _, err := range errs { // what the leader says counts for more than that others are not there
		if k := fsapi.KindOf(err); k == fsapi.Access || k == fsapi.Unauthorized {
			return nil, err
		}
	}
	// One server that is not Strake's, or too old, must not end the wait for the others.
	kind := fsapi.KindOf(errs[0])
	if slices.ContainsFunc(errs, func(err error) bool { return fsapi.KindOf(err) != kind }) {
		kind = fsapi.NoDevice
	}
	return nil, fsapi.Errorf(kind, "find the leader of the cluster: %v", errors.Join(errs...))
}

// background starts this program again, to serve the mount, and waits until it is there.
func (c *mountCmd) background(g *globals, server, secret string) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	name := mount.LogPath(c.Dir)
	if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
		return err
	}
	log, err := os.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := exec.Command(self, "mount", "--foreground", fmt.Sprint("--connected=", c.saved != nil), "--server", server, "--data", g.Data, "--volume", c.Volume, "--user="+c.User, "--options="+c.Options, fmt.Sprint("--memory=", int64(c.Memory)), "--", c.Dir)
	cmd.Env = append(os.Environ(), behindEnv+"=1", "STRAKE_TOKEN="+g.Token, "STRAKE_TOKEN_FILE=", "STRAKE_CA="+g.CA, secretEnv+"="+secret)
	cmd.Stderr = log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	cmd.Dir = "/"
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	stop := context.AfterFunc(g.ctx, func() { _ = cmd.Process.Signal(os.Interrupt) })
	defer stop()
	line, _ := bufio.NewReader(out).ReadString('\n') // none: it has ended
	if word, hides, _ := strings.Cut(strings.TrimSpace(line), " "); word == attachedLine {
		return c.mounted(g, hides == "true")
	}
	_ = cmd.Wait()
	return errors.New(lastWords(log))
}

// lastWords is what a program said before it failed, without its name.
func lastWords(log io.ReadSeeker) string {
	_, _ = log.Seek(0, io.SeekStart)
	b, _ := io.ReadAll(io.LimitReader(log, 64<<10))
	b = bytes.TrimSpace(b)
	if i := bytes.LastIndex(b, []byte("\nstrake: ")); i >= 0 {
		b = b[i+1:]
	}
	if len(b) == 0 {
		return "the mount process exited at once without an error message"
	}
	return strings.TrimPrefix(string(b), "strake: ")
}

// attached reports whether attach has mounted dir, and its process still runs.
func attached(dir string) bool { return mount.Running(dir) }

// detach unmounts what attach has mounted. fsapi.NotExist: that is not it.
func detach(g *globals, dir string, force bool) error { return mount.Unmount(g.ctx, dir, force) }
