package export

import (
	"cmp"
	"context"
	"hash/fnv"
	"net"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Squash selects the users of a client that are mapped to the anonymous user.
type Squash string

// The kinds of squashing (exports(5)).
const (
	SquashRoot Squash = "root"
	SquashNone Squash = "none"
	SquashAll  Squash = "all"
)

// Nobody is the usual uid and gid of the anonymous user.
const Nobody = 65534

// Export allows clients to mount a directory and any directory below it.
type Export struct {
	// Path is a directory of the default volume, or /VOLUME followed by a directory of that volume.
	Path string
	// Clients lists addresses, networks such as 10.0.0.0/8, host names, or * for all. An empty list admits only
	// this machine.
	Clients  []string
	ReadOnly bool
	Squash   Squash // empty: SquashRoot
	Uid, Gid uint32 // of the anonymous user
	// AnyPort also accepts calls from source ports above 1023. Any user of a client can bind those, and can
	// thus impersonate another.
	AnyPort bool
	// ManageGIDs replaces the supplementary groups that a client sends by those of Groups.Of.
	ManageGIDs bool
}

// Rule is a validated Export. It is safe for concurrent use.
type Rule struct {
	Export
	ID    uint32 // a hash of Path, and thus stable across restarts
	nets  []netip.Prefix
	hosts []*hostName

	mu    sync.RWMutex
	views map[viewKey]*confined // guarded by mu
}

// newRule validates an Export, and returns fsapi.Invalid if it is malformed.
func newRule(e Export) (*Rule, error) {
	x := &Rule{Export: e, views: map[viewKey]*confined{}}
	x.Path = Clean(e.Path)
	h := fnv.New32a()
	_, _ = h.Write([]byte(x.Path))
	x.ID = h.Sum32()
	x.Squash = cmp.Or(x.Squash, SquashRoot)
	if !slices.Contains([]Squash{SquashRoot, SquashNone, SquashAll}, x.Squash) {
		return nil, fsapi.Errorf(fsapi.Invalid, "export %s: squash=%s: give root, none or all", x.Path, x.Squash)
	}
	for _, c := range e.Clients {
		if c == "*" {
			x.nets = append(x.nets, netip.PrefixFrom(netip.IPv4Unspecified(), 0), netip.PrefixFrom(netip.IPv6Unspecified(), 0))
			continue
		}
		if a, err := netip.ParseAddr(c); err == nil {
			x.nets = append(x.nets, netip.PrefixFrom(a.Unmap(), a.Unmap().BitLen()))
			continue
		}
		if p, err := netip.ParsePrefix(c); err == nil {
			x.nets = append(x.nets, p.Masked())
			continue
		}
		if c == "" || strings.ContainsAny(c, "/*@? ") {
			return nil, fsapi.Errorf(fsapi.Invalid,
				"export %s: client %q: give an address, a network as in 192.168.1.0/24, the name of a host, or *", x.Path, c)
		}
		x.hosts = append(x.hosts, &hostName{name: c})
	}
	return x, nil
}

// Rules lists validated exports, longest path first, so that the first match is the most specific.
type Rules []*Rule

// Check validates exports, and returns fsapi.Invalid if one is malformed or listed twice. An empty list exports
// everything to the superuser of this machine, who could read it anyway.
func Check(list []Export) (out Rules, err error) {
	if len(list) == 0 {
		list = []Export{{Path: "/", Squash: SquashNone}}
	}
	for _, e := range list {
		x, err := newRule(e)
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(out, func(o *Rule) bool { return o.ID == x.ID }) {
			return nil, fsapi.Errorf(fsapi.Invalid, "export %s is given twice: name all its clients in one", x.Path)
		}
		out = append(out, x)
	}
	slices.SortFunc(out, func(a, b *Rule) int { return len(b.Path) - len(a.Path) })
	return out, nil
}

// Change validates the exports that replace rs, as Check does. An unchanged export keeps its Rule. kept reports
// whether every rule of rs was kept.
func (rs Rules) Change(list []Export) (out Rules, kept bool, err error) {
	if out, err = Check(list); err != nil {
		return nil, false, err
	}
	same := 0
	for i, x := range out {
		if at := slices.IndexFunc(rs, func(was *Rule) bool { return reflect.DeepEqual(&was.Export, &x.Export) }); at >= 0 {
			out[i] = rs[at]
			same++
		}
	}
	return out, same == len(rs), nil
}

// For returns the most specific export that covers a clean path. It returns fsapi.Access if there is none, or
// if that export does not admit the client.
func (rs Rules) For(ctx context.Context, path string, client netip.AddrPort) (*Rule, error) {
	i := slices.IndexFunc(rs, func(x *Rule) bool { return x.covers(path) })
	if i < 0 {
		return nil, fsapi.Errorf(fsapi.Access, "%s is not exported", path)
	}
	x := rs[i]
	if !x.acceptsPort(client) {
		return nil, fsapi.Errorf(fsapi.Access, "export %s takes no calls from ports above 1023, such as %d: any_port = true allows them", x.Path, client.Port())
	}
	if !x.Admits(ctx, client) {
		return nil, fsapi.Errorf(fsapi.Access, "export %s is not for %v: its clients are %s", x.Path, client.Addr(), x.describeClients())
	}
	return x, nil
}

// describeClients lists the export's clients for a message.
func (x *Rule) describeClients() string {
	if len(x.Clients) == 0 {
		return "programs on this machine"
	}
	return strings.Join(x.Clients, ", ")
}

// acceptsPort reports whether the client's source port is allowed. By default it must be one that only root can
// bind.
func (x *Rule) acceptsPort(client netip.AddrPort) bool {
	return x.AnyPort || !client.IsValid() || client.Port() < 1024
}

// covers reports whether a clean path is the export's, or lies below it.
func (x *Rule) covers(path string) bool {
	return x.Path == "/" || path == x.Path || strings.HasPrefix(path, x.Path+"/")
}

// Admits reports whether a client may use the export. A client without an address is always admitted: it came
// through the Unix socket, which has its own permissions.
func (x *Rule) Admits(ctx context.Context, from netip.AddrPort) bool {
	if !from.IsValid() {
		return true
	}
	if !x.acceptsPort(from) {
		return false
	}
	if len(x.Clients) == 0 {
		return from.Addr().IsLoopback()
	}
	return slices.ContainsFunc(x.nets, func(p netip.Prefix) bool { return p.Contains(from.Addr().WithZone("")) }) ||
		slices.ContainsFunc(x.hosts, func(h *hostName) bool { return h.hasAddr(ctx, from.Addr()) })
}

// As applies the export's squashing to the credentials that a client sent. It also marks them as unprivileged
// unless the export is only for this machine's superuser, who alone may administer the server.
func (x *Rule) As(c fsapi.Cred) fsapi.Cred {
	c.Unprivileged = c.Unprivileged || len(x.Clients) > 0 || x.AnyPort
	c.FSetID = true
	switch {
	case x.Squash == SquashAll || x.Squash == SquashRoot && c.Uid == 0:
		c.Uid, c.Gid, c.Groups = x.Uid, x.Gid, nil
	case x.Squash == SquashRoot:
		groups := make([]uint32, len(c.Groups))
		for i, g := range c.Groups {
			groups[i] = g
			if g == 0 {
				groups[i] = x.Gid
			}
		}
		c.Groups = groups
		if c.Gid == 0 {
			c.Gid = x.Gid
		}
	}
	return c
}

// hostName is a client that is configured by name, with its cached addresses. It is safe for concurrent use.
type hostName struct {
	name string

	resolveMu sync.Mutex // held while the name is looked up
	last      atomic.Pointer[hostAddrs]
}

// hostAddrs is the result of one DNS lookup.
type hostAddrs struct {
	at    time.Time
	addrs []netip.Addr
}

// hostAge is how long the addresses of a host are remembered.
const hostAge = time.Minute

// hasAddr reports whether a is an address of the host. One caller at a time refreshes an expired result, and
// the others use the old one meanwhile.
func (h *hostName) hasAddr(ctx context.Context, a netip.Addr) bool {
	last := h.last.Load()
	if last == nil {
		h.resolveMu.Lock()
		if last = h.last.Load(); last == nil {
			last = h.resolveLocked(ctx, nil)
		}
		h.resolveMu.Unlock()
	} else if time.Since(last.at) > hostAge && h.resolveMu.TryLock() {
		last = h.resolveLocked(ctx, last.addrs)
		h.resolveMu.Unlock()
	}
	return slices.ContainsFunc(last.addrs, func(x netip.Addr) bool { return x.Unmap() == a })
}

// resolveLocked looks up the name and caches the result. If the lookup fails, it keeps addrs. A cancelled
// lookup says nothing about the name, and is not cached. REQUIRES h.resolveMu.
func (h *hostName) resolveLocked(ctx context.Context, addrs []netip.Addr) *hostAddrs {
	if found, err := net.DefaultResolver.LookupNetIP(ctx, "ip", h.name); err == nil {
		addrs = found
	}
	now := &hostAddrs{time.Now(), addrs}
	if ctx.Err() == nil {
		h.last.Store(now)
	}
	return now
}
