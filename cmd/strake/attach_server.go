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
	"github.com/strakefs/strake/internal/door/fuse/keeper"
	"github.com/strakefs/strake/internal/transport/discovery"
)

// mountedMarker starts the line by which a background mount process reports success to its parent.
const mountedMarker = "mounted"

// limitMemory limits the process to --memory, or to the default for a small machine, and returns the scale of its
// buffers. A large machine gets no default limit, because the kernel decides how many inodes a mount must
// remember.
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

// attach mounts a volume over a session with a server. The mount has its own process, which exits at the unmount:
// this one with --foreground, and otherwise a child. server is a comma-separated list of addresses, or "" for the
// cluster node that runs on the local data directory.
func (c *mountCmd) attach(g *globals, server string) error {
	secret, err := c.secret()
	if err != nil {
		return err
	}
	mount.CloseInherited(c.Dir)
	if !c.Foreground {
		return c.background(g, server, secret)
	}
	keeper.Revive()
	at := &leaderDialer{g: g, saved: c.saved, user: c.User, secret: secret, addresses: map[string]bool{}, stale: make(chan struct{}, 1)}
	if server != "" {
		at.add(strings.Split(server, ",")...)
		at.refresh(g.ctx, leaderTimeout)
		go at.refreshLoop(g.ctx)
	}
	name, _, _ := strings.Cut(server, ",")
	if u, err := url.Parse(name); err == nil && u.Host != "" {
		name = u.Hostname()
	}
	a := mount.Options{
		Server: name, HasFailover: func() bool { return server == "" || len(at.snapshot()) > 1 }, Volume: c.Volume,
		Dir: c.Dir, Options: c.Options, AllowOther: mayAllowOther(os.Getuid()),
		ServersChanged: at.requestRefresh, Scale: c.limitMemory(), Places: g.spoolPlaces(), User: c.User,
		RestartTimeout: mount.DefaultRestartTimeout, Replace: c.Replace,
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
		a.Dial, a.StoreID = route.Dial, route.StoreID
	}
	return c.runMount(g, a, func(hides bool) {
		if g.background {
			fmt.Println(mountedMarker, hides)
			_ = os.Stdout.Close() // the parent process reads this pipe
			return
		}
		_ = c.mounted(g, hides)
	})
}

// leaderDialer connects a mount to whichever server of a cluster is the leader. It starts with the addresses from
// the command line, and adds those that the cluster reports or that multicast discovery finds. It never drops an
// address. It is safe for concurrent use.
type leaderDialer struct {
	g            *globals
	saved        *connection.Server // creates the clients; nil if the flags name the server
	user, secret string             // sent instead of the token, if set
	stale        chan struct{}      // capacity 1; wakes refreshLoop
	// refused is set if the credential was refused since the mount last connected. Periodic refreshes then stop,
	// because the server would count them as password guessing.
	refused atomic.Bool
	store   client.StorePin
	// authority identifies the cluster for discovery (api.Cluster.Authority). It is nil until a server reports one.
	authority atomic.Pointer[string]

	mu        sync.Mutex
	clients   []*client.Client // guarded by mu; copied on write
	addresses map[string]bool  // the addresses of the clients; guarded by mu
}

func (h *leaderDialer) add(list ...string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, one := range list {
		one = strings.TrimSuffix(strings.TrimSpace(one), "/")
		if h.addresses[one] {
			continue
		}
		h.addresses[one] = true
		h.clients = append(slices.Clip(h.clients), h.client(one))
	}
}

// client creates the client for an address. The caller must hold mu.
func (h *leaderDialer) client(address string) *client.Client {
	switch {
	case h.saved != nil && len(h.clients) == 0: // only the first client searches the network for a server that has moved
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

func (h *leaderDialer) snapshot() []*client.Client {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.clients
}

// refresh asks all known servers for the cluster's nodes and adds their addresses. It reports whether any server
// replied within the timeout. Nodes that do not vote yet are included, since one may soon be the only node left.
func (h *leaderDialer) refresh(ctx context.Context, timeout time.Duration) (answered bool) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	type answer struct {
		list []string
		err  error
	}
	all, route := h.snapshot(), apiv1.ShowCluster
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
		answered = answered || a.err == nil || errors.Is(a.err, fsapi.NotExist) // NotExist: the server is in no cluster
	}
	return answered
}

// requestRefresh makes refreshLoop run a refresh now.
func (h *leaderDialer) requestRefresh() { chans.Wake(h.stale) }

// refreshInterval is the time between periodic refreshes. They are needed because neither older servers nor the
// leaders of additional metadata groups announce new nodes.
const refreshInterval = 15 * time.Second

// refreshLoop keeps the address list current until ctx ends. If no server replies, it searches the network and
// retries with twice the timeout.
func (h *leaderDialer) refreshLoop(ctx context.Context) {
	next, timeout := time.After(refreshInterval), leaderTimeout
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
		if h.refresh(ctx, timeout) {
			next, timeout = time.After(refreshInterval), leaderTimeout
		} else {
			timeout = min(2*timeout, refreshInterval)
			h.search(ctx)
		}
	}
}

// search looks in the local network for nodes at new addresses, and adds them with the schemes and ports of the known
// ones.
func (h *leaderDialer) search(ctx context.Context) {
	h.mu.Lock()
	known := slices.Collect(maps.Keys(h.addresses))
	h.mu.Unlock()
	var doors []*url.URL
	for _, at := range known {
		base, _ := client.Base(at) // "" on an error, which is skipped below
		if u, err := url.Parse(base); err == nil && discovery.IsNonLoopback(u.Host) {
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

// leaderTimeout bounds one attempt to reach the leader among several servers. It is short because leadership may
// move during the attempt.
const leaderTimeout = 1500 * time.Millisecond

// directWait is how long Upgrade waits for a direct connection to the leader once it has a proxied one.
const directWait = 300 * time.Millisecond

// Upgrade opens a session connection. It tries all servers concurrently, so that a dead or hung one delays
// nothing, and prefers a direct connection to one that another node proxies. It closes the connections that it
// does not return.
func (h *leaderDialer) Upgrade(ctx context.Context, path, protocol string) (net.Conn, error) {
	all := h.snapshot()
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
			direct = !client.Detour(a.conn)
			if best != nil {
				_ = best.Close()
			}
			best, late = a.conn, time.After(directWait)
		case <-late:
			direct = true // settle for the proxied connection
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
	for _, err := range errs { // a refusal by the leader matters more than unreachable nodes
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

// background re-executes this program as a detached mount process, and waits until that has mounted or failed.
// Secrets travel in the environment, because other users can read command lines.
func (c *mountCmd) background(g *globals, server, secret string) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	name := mount.LogPath(c.Dir)
	if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
		return err
	}
	own := name
	if mount.Running(c.Dir) { // that process keeps its log unless this one replaces it
		own = fmt.Sprint(name, ".", os.Getpid())
		defer func() { _ = os.Remove(own) }()
	}
	log, err := os.OpenFile(own, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := exec.Command(self, "mount", "--foreground", fmt.Sprint("--connected=", c.saved != nil), "--server", server,
		"--data", g.Data, "--volume", c.Volume, "--user="+c.User, "--options="+c.Options,
		fmt.Sprint("--memory=", int64(c.Memory)), fmt.Sprint("--replace=", c.Replace), "--", c.Dir)
	cmd.Env = append(os.Environ(), "NOTIFY_SOCKET=", backgroundEnv+"=1", "STRAKE_TOKEN="+g.Token, "STRAKE_TOKEN_FILE=", "STRAKE_CA="+g.CA, secretEnv+"="+secret)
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
	line, _ := bufio.NewReader(out).ReadString('\n') // empty if the process has exited
	if word, hides, _ := strings.Cut(strings.TrimSpace(line), " "); word == mountedMarker {
		_ = os.Rename(own, name) // the mount works without a log
		return c.mounted(g, hides == "true")
	}
	_ = cmd.Wait()
	return errors.New(lastError(log))
}

// lastError returns the last error message in the log of a failed mount process, without the "strake: " prefix.
func lastError(log io.ReadSeeker) string {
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

// removeParked unmounts dir if its server has stopped and left it mounted. It reports whether it did.
func removeParked(dir string) bool { return mount.RemoveParked(dir) }

// attached reports whether attach has mounted dir, and its process still runs.
func attached(dir string) bool { return mount.Running(dir) }

// detach unmounts a directory that attach has mounted. It returns fsapi.NotExist for any other directory.
func detach(g *globals, dir string, force bool) error {
	slow := time.AfterFunc(10*time.Second, func() {
		if !force {
			fmt.Fprintln(os.Stderr, "strake: waiting for the server to save what was written. --force ends the wait, and 'strake spool' names the files")
		}
	})
	final, err := g.spoolPlaces().Unmount(g.ctx, dir, force)
	slow.Stop()
	if errors.Is(err, fsapi.Lost) {
		err = fmt.Errorf("%s is unmounted, but %w", dir, err)
	}
	printConflicts(onTerminal(os.Stderr), dir, &final.Changes)
	return err
}
