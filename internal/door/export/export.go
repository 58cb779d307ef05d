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

// Squash says which users of clients become the anonymous one.
type Squash string

// The kinds of squashing (exports(5)).
const (
	SquashRoot Squash = "root"
	SquashNone Squash = "none"
	SquashAll  Squash = "all"
)

// Nobody is the usual uid and gid of the anonymous user.
const Nobody = 65534

// Export lets clients mount a directory and all below it.
type Export struct {
	// Path is what clients mount: a directory of the default volume, or /VOLUME and a
	// directory in that volume.
	Path string
	// Clients are addresses, networks as in 10.0.0.0/8, names of hosts, or * for all;
	// empty: programs on this machine.
	Clients  []string
	ReadOnly bool
	Squash   Squash // empty: SquashRoot
	Uid, Gid uint32 // of the anonymous user
	// AnyPort takes calls from ports above 1023, from which every user of a client can
	// call and say that he is another.
	AnyPort bool
	// ManageGIDs replaces the supplementary groups that a client sends by those of Groups.Of.
	ManageGIDs bool
}

// Rule is an Export that has been checked. Safe for concurrent use.
type Rule struct {
	Export
	ID    uint32 // of its Path, the same after a restart
	nets  []netip.Prefix
	hosts []*hostName

	mu    sync.RWMutex
	views map[viewKey]*confined // guarded by mu
}

// newRule checks an Export: fsapi.Invalid.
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
			return nil, fsapi.Errorf(fsapi.Invalid, "export %s: client %q: give an address, a network as in 192.168.1.0/24, the name of a host, or *", x.Path, c)
		}
		x.hosts = append(x.hosts, &hostName{name: c})
	}
	return x, nil
}

// Rules are exports that have been checked: the longest path first, which is the one that fits
// best.
type Rules []*Rule

// Check checks exports: fsapi.Invalid. None: everything, for the superuser of this machine, who
// could read it anyway.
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

// Change is Check for exports that replace rs. An export that stays as it is keeps its Rule; kept says
// that all do.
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

// For is the export by which a client may use a clean path, if it may: fsapi.Access.
func (rs Rules) For(ctx context.Context, path string, client netip.AddrPort) (*Rule, error) {
	i := slices.IndexFunc(rs, func(x *Rule) bool { return x.covers(path) })
	if i < 0 {
		return nil, fsapi.Errorf(fsapi.Access, "%s is not exported", path)
	}
	x := rs[i]
	if !x.trusts(client) {
		return nil, fsapi.Errorf(fsapi.Access, "export %s takes no calls from ports above 1023, such as %d: any_port = true allows them", x.Path, client.Port())
	}
	if !x.Admits(ctx, client) {
		return nil, fsapi.Errorf(fsapi.Access, "export %s is not for %v: its clients are %s", x.Path, client.Addr(), x.whom())
	}
	return x, nil
}

// whom are the clients as the configuration names them.
func (x *Rule) whom() string {
	if len(x.Clients) == 0 {
		return "programs on this machine"
	}
	return strings.Join(x.Clients, ", ")
}

// trusts reports whether only the superuser of a client can have called from its port.
func (x *Rule) trusts(client netip.AddrPort) bool {
	return x.AnyPort || !client.IsValid() || client.Port() < 1024
}

// covers reports whether a clean path is the export's, or lies below it.
func (x *Rule) covers(path string) bool {
	return x.Path == "/" || path == x.Path || strings.HasPrefix(path, x.Path+"/")
}

// Admits reports whether a client may use the export. One without an address is on this
// machine, and could open its socket.
func (x *Rule) Admits(ctx context.Context, from netip.AddrPort) bool {
	if !from.IsValid() {
		return true
	}
	if !x.trusts(from) {
		return false
	}
	if len(x.Clients) == 0 {
		return from.Addr().IsLoopback()
	}
	return slices.ContainsFunc(x.nets, func(p netip.Prefix) bool { return p.Contains(from.Addr().WithZone("")) }) ||
		slices.ContainsFunc(x.hosts, func(h *hostName) bool { return h.is(ctx, from.Addr()) })
}

// As is who somebody may be whom a client names: the one, or the anonymous user. Only the superuser
// of this machine administers the server.
func (x *Rule) As(c fsapi.Cred) fsapi.Cred {
	c.Unprivileged, c.FSetID = c.Unprivileged || len(x.Clients) > 0 || x.AnyPort, true
	switch {
	case x.Squash == SquashAll || x.Squash == SquashRoot && c.Uid == 0:
		c.Uid, c.Gid, c.Groups = x.Uid, x.Gid, nil
	case x.Squash == SquashRoot:
		groups := make([]uint32, len(c.Groups))
		for i, g := range c.Groups {
			if groups[i] = g; g == 0 {
				groups[i] = x.Gid
			}
		}
		if c.Groups = groups; c.Gid == 0 {
			c.Gid = x.Gid
		}
	}
	return c
}

// hostName is a client that is known by its name. Safe for concurrent use.
type hostName struct {
	name string

	asks sync.Mutex // held while the name is looked up
	last atomic.Pointer[hostAddrs]
}

// hostAddrs are those that a host had at some time.
type hostAddrs struct {
	at    time.Time
	addrs []netip.Addr
}

// hostAge is how long the addresses of a host are remembered.
const hostAge = time.Minute

// is reports whether a is an address of the host. One call at a time looks up what has become
// old; the others use that meanwhile.
func (h *hostName) is(ctx context.Context, a netip.Addr) bool {
	last := h.last.Load()
	if last == nil {
		h.asks.Lock()
		if last = h.last.Load(); last == nil {
			last = h.ask(ctx, nil)
		}
		h.asks.Unlock()
	} else if time.Since(last.at) > hostAge && h.asks.TryLock() {
		last = h.ask(ctx, last.addrs)
		h.asks.Unlock()
	}
	return slices.ContainsFunc(last.addrs, func(x netip.Addr) bool { return x.Unmap() == a })
}

// ask looks the name up. Without an answer the last one holds. REQUIRES h.asks.
func (h *hostName) ask(ctx context.Context, addrs []netip.Addr) *hostAddrs {
	if found, err := net.DefaultResolver.LookupNetIP(ctx, "ip", h.name); err == nil {
		addrs = found
	}
	now := &hostAddrs{time.Now(), addrs}
	h.last.Store(now)
	return now
}
