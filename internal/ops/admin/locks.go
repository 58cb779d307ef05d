package admin

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/cluster/route"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/door/webdav"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs"
)

// Locker is a door whose clients have locks that outlast their connections.
type Locker interface {
	// Holder returns the client behind a lock owner, or "" if it is not a client of this door.
	Holder(o vfs.LockOwner) string
	// FreeLocks releases all locks of a client and counts them; ok is false for an unknown client.
	FreeLocks(client string) (n int, ok bool)
}

// lockAdmin lists and frees file locks.
type lockAdmin struct {
	volumes *volumes.Table
	routes  *route.Table
	lockers func() []Locker
	webdav  *webdav.Door
}

func (h *lockAdmin) listLocks(ctx context.Context, req api.Named) (api.Locks, error) {
	out := api.Locks{Locks: []api.Lock{}}
	if req.Name != "" {
		if _, err := h.volumes.Number(req.Name); err != nil {
			return out, err
		}
	}
	lockers := h.lockers()
	for _, v := range h.volumes.All() {
		name := v.Name()
		if req.Name != "" && name != req.Name {
			continue
		}
		out.Locks = append(out.Locks, locksOf(ctx, v, name, lockers)...)
	}
	for _, l := range h.routes.Locks(ctx, req.Name) {
		if l.ProxiedOwner != nil && strings.HasPrefix(l.Client, h.routes.Host()+":") { // only this leader's lock owners can be resolved here
			l.Door, l.Client = describeOwner(vfs.LockOwner{Door: l.ProxiedOwner.Door, Owner: l.ProxiedOwner.Owner}, lockers)
		}
		l.ProxiedOwner = nil
		out.Locks = append(out.Locks, l)
	}
	// Take WebDAV locks from the door instead, which knows their holders and also has the locks on directories.
	out.Locks = slices.DeleteFunc(out.Locks, func(l api.Lock) bool { return l.Door == "webdav" })
	for _, l := range h.webdav.Locks() {
		if req.Name == "" || l.Volume == req.Name {
			out.Locks = append(out.Locks, l)
		}
	}
	slices.SortFunc(out.Locks, func(a, b api.Lock) int {
		return cmp.Or(cmp.Compare(a.Volume, b.Volume), cmp.Compare(a.Path, b.Path), cmp.Compare(a.Start, b.Start), cmp.Compare(a.Client, b.Client),
			cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Type, b.Type))
	})
	return out, ctx.Err()
}

// nfs4Door is api.Lock.Door for clients of NFSv4, at whichever node.
const nfs4Door = "nfs4"

// locksOf lists the locks, share reservations, delegations and grace periods in a local volume.
func locksOf(ctx context.Context, v *volumes.Volume, name string, lockers []Locker) (list []api.Lock) {
	pathOf := func(ino fsapi.Ino) string {
		path, err := vfs.PathOf(ctx, v.Local, ino)
		if err != nil {
			return ""
		}
		return path
	}
	holders := v.Local.NFSClients()
	for ino, locks := range v.Local.Locks().Held() {
		path := pathOf(ino)
		for _, l := range locks {
			x := describeLock(name, path, &l, lockers)
			if client := holders.LockOwnerName(ino, l.Owner); client != "" {
				x.Door, x.Client, x.ProxiedOwner = nfs4Door, client, nil
			}
			list = append(list, x)
		}
	}
	for _, c := range holders.Claims() {
		path := pathOf(c.Ino)
		add := func(held bool, kind, typ string) {
			if held {
				list = append(list, api.Lock{Volume: name, Path: path, Kind: kind, Type: typ, End: -1, Door: nfs4Door, Client: c.ClientName})
			}
		}
		add(c.Delegation == vfs.LockRead, api.LockDelegation, "read")
		add(c.Delegation == vfs.LockWrite, api.LockDelegation, "write")
		add(c.Deny&vfs.OpenRead != 0, api.LockShare, "read")
		add(c.Deny&vfs.OpenWrite != 0, api.LockShare, "write")
	}
	for _, client := range holders.NamesInGrace() {
		list = append(list, api.Lock{Volume: name, Path: "/", Kind: api.LockGrace, Type: "write", End: -1, Door: nfs4Door, Client: client})
	}
	return list
}

func describeLock(volume, path string, l *vfs.Lock, lockers []Locker) api.Lock {
	door, client := describeOwner(l.Owner, lockers)
	x := api.Lock{Volume: volume, Path: path, Type: "read", Flock: l.Flock, Start: l.Start, End: l.End, Door: door, Client: client, Pid: l.Pid}
	if l.Type == vfs.LockWrite {
		x.Type = "write"
	}
	if l.Flock || l.End == math.MaxInt64 {
		x.End = -1
	}
	if words := strings.SplitN(l.Owner.Door, ":", 3); len(words) == 3 && strings.HasPrefix(client, volumes.DoorsHost) { // remote:SESSION:DOOR
		x.ProxiedOwner = &api.LockOwner{Door: words[2], Owner: l.Owner.Owner}
	}
	return x
}

func describeOwner(o vfs.LockOwner, lockers []Locker) (door, client string) {
	door, client, _ = strings.Cut(o.Door, ":")
	for _, k := range lockers {
		client = cmp.Or(k.Holder(o), client)
	}
	if strings.HasPrefix(client, session.NodeHostPrefix) {
		door, client, _ = strings.Cut(session.InnerDoor(o.Door), ":")
	}
	return door, client
}

// HandOverLocks makes the further groups keep the locks of this leader's doors for the next leader. Call it before the
// doors release them. A group that does not answer does the same when it ends their sessions.
func (a *API) HandOverLocks() {
	if routes := a.locks.routes; !routes.Empty() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		route.CallEach(ctx, routes, apiv1.KeepLocks, api.Named{Name: routes.Host()})
	}
}

// keepLocks answers HandOverLocks in a further group.
func (h *lockAdmin) keepLocks(_ context.Context, host api.Named) (api.Empty, error) {
	lockers := h.lockers()
	for _, v := range h.volumes.All() {
		v.KeepLocks(func(_ fsapi.Ino, o vfs.LockOwner) bool {
			_, client := describeOwner(o, lockers)
			return strings.HasPrefix(client, host.Name+":")
		})
	}
	return api.Empty{}, nil
}

func (h *lockAdmin) freeLocks(ctx context.Context, req api.Named) (out api.LocksFreed, err error) {
	if out.Freed, err = h.webdav.FreeLocks(ctx, req.Name); err != nil {
		return out, err
	}
	known := out.Freed > 0
	for _, k := range h.lockers() {
		n, ok := k.FreeLocks(req.Name)
		out.Freed += n
		known = known || ok
	}
	for _, v := range h.volumes.All() {
		n, ok, err := v.Local.NFSClients().RevokeByName(ctx, req.Name)
		if err != nil {
			return out, err
		}
		out.Freed += n
		known = known || ok
	}
	n, ok := h.routes.FreeLocks(ctx, req.Name)
	if out.Freed += n; !known && !ok {
		return out, fsapi.Errorf(fsapi.NotExist, "no client %q has locks that can be freed: 'strake lock list' shows the holders "+
			"(locks of programs on this machine end with the program)", req.Name)
	}
	return out, nil
}
