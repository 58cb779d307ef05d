package health

import (
	"context"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/telemetry"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/transport/discovery"
)

// DoorReporter is a door that clients mount. Status and the metrics show its state, and `strake mount
// --via` learns from it where to connect.
type DoorReporter interface {
	// State returns the door's Name, and its Listen, Socket, Connections and Mounts where they apply. The
	// caller fills in Locks: those whose vfs.LockOwner.Door is Name, or Name followed by a colon. State may be
	// called at any time until Shutdown returns, and must not wait for a client.
	State() api.Door
}

// Doors reports on the doors that clients mount. Its methods are safe for concurrent use.
type Doors struct {
	Volumes *volumes.Table
	Open    func() []DoorReporter // returns none while the server starts or stops
	// OnNodes returns the states of the doors that the nodes of a cluster run; it may be nil.
	OnNodes func() []api.Door
}

// States describes each open door.
func (n *Doors) States() []api.Door {
	out, open := []api.Door{}, n.Open()
	if len(open) == 0 {
		return out
	}
	locks := map[string]int{}
	for _, v := range n.Volumes.All() {
		for owner, n := range v.Local.Locks().CountByDoor() {
			name, _, _ := strings.Cut(session.InnerDoor(owner), ":")
			if name == "nfs4" { // one door serves all versions
				name = "nfs"
			}
			locks[name] += n
		}
	}
	var onNodes []api.Door
	if n.OnNodes != nil {
		onNodes = n.OnNodes()
	}
	for _, d := range open {
		st := d.State()
		for i := range onNodes {
			if there := &onNodes[i]; there.Name == st.Name {
				st.Connections += there.Connections
				for _, m := range there.Mounts {
					if !slices.Contains(st.Mounts, m) { // an NFS client may have mounted at several nodes
						st.Mounts = append(st.Mounts, m)
					}
				}
			}
		}
		if st.Mounts == nil {
			st.Mounts = []api.DoorMount{}
		}
		st.Locks, st.Address = locks[st.Name], discovery.Address(st.Listen)
		out = append(out, st)
	}
	return out
}

// List answers GET /v1/doors. Only callers with access to all volumes see the mounts.
func (n *Doors) List(ctx context.Context, _ api.Empty) (api.Doors, error) {
	out := api.Doors{Doors: n.States()}
	for i := range out.Doors {
		if rest.VolumeLimited(ctx) {
			out.Doors[i].Mounts = []api.DoorMount{}
		}
	}
	return out, nil
}

// Samples returns the connections, mounts and locks of each door.
func (n *Doors) Samples() (out []telemetry.Sample) {
	for _, d := range n.States() {
		out = append(out,
			telemetry.Gauge("door_connections", "Connections of clients to a door.", d.Connections, "door", d.Name),
			telemetry.Gauge("door_mounts", "Mounts that clients of a door have.", len(d.Mounts), "door", d.Name),
			telemetry.Gauge("door_locks", "Locks held through a door.", d.Locks, "door", d.Name))
	}
	return out
}
