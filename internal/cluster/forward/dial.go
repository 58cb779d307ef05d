package forward

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/voter"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/store/datadir"
)

// localTimeout is how long the local server may take to connect a mount to the leader.
const localTimeout = 1500 * time.Millisecond

// Dial opens a session with the current leader for a mount on a node. It goes through the server on the data
// directory, which reads from the node's own drives. If that does not answer, it dials the other voters with
// the node's identity. fsapi.NoDevice if no leader is found.
func Dial(ctx context.Context, dataDir string, readOnly bool) (net.Conn, error) {
	localCtx, cancel := context.WithTimeout(ctx, localTimeout)
	conn, err := client.Dial("", "", dataDir).Upgrade(localCtx, apiv1.SessionFor(readOnly).Path, api.SessionProtocol)
	cancel()
	if err == nil || ctx.Err() != nil {
		return conn, err
	}
	dir := datadir.Layout{Path: dataDir}
	fs := dir.FS()
	state, merr := voter.OpenState(fs, dir.Voter())
	if errors.Is(merr, fsapi.NotExist) {
		return dialAsNonVoter(ctx, dir, readOnly, err)
	}
	if merr != nil {
		return nil, errors.Join(err, merr)
	}
	m, merr := member.OpenMembership(fs, dir.Cluster(), clock.Real)
	// The directory of a further group is named after its number, and may use the first group's node identity.
	if group, err := strconv.ParseUint(filepath.Base(dataDir), 10, 32); err == nil && errors.Is(merr, fsapi.NotExist) {
		if m, merr = member.OpenMembership(fs, dir.First().Cluster(), clock.Real); merr == nil {
			lookUp := func(n member.NodeID) (member.Member, bool) {
				v := state.Member(n)
				return v, v.Trusted()
			}
			m = m.InGroup(uint32(group), lookUp, nil)
		}
	}
	if merr != nil {
		return nil, errors.Join(err, merr)
	}
	var others []string
	for _, v := range state.Members() {
		if v.Voter && v.NodeID != m.NodeID {
			others = append(others, v.Address)
		}
	}
	leader, merr := m.Forward(ctx, others, 0, member.ForwardedClient{Door: SocketPort})
	if merr != nil {
		return nil, fsapi.Errorf(fsapi.NoDevice, "%w", errors.Join(err, merr))
	}
	return client.UpgradeOn(ctx, leader, apiv1.SessionFor(readOnly).Path, api.SessionProtocol)
}

// dialAsNonVoter dials the voters that a node without the metadata has last heard of. It returns localErr, the error of the
// node's own server, if that has refused, or if no voter accepts the node.
func dialAsNonVoter(ctx context.Context, dir datadir.Layout, readOnly bool, localErr error) (net.Conn, error) {
	m, err := member.OpenMembership(dir.FS(), dir.Cluster(), clock.Real)
	if err != nil || errors.Is(localErr, fsapi.NotSupported) || m.Role() != member.RoleFull {
		return nil, localErr
	}
	leader, err := m.Forward(ctx, m.LeaderAddresses(), 0, member.ForwardedClient{Door: SocketPort})
	if err != nil {
		return nil, localErr
	}
	return client.UpgradeOn(ctx, leader, apiv1.SessionFor(readOnly).Path, api.SessionProtocol)
}

// HasPart reports whether this node has a member of the further metadata group whose data directory is dir.
func HasPart(dir datadir.Layout) bool {
	_, err := os.Stat(dir.Cluster())
	hasStore, _ := dir.Exists(osfs.OS{})
	return hasStore || err == nil
}

// ErrNoPart means that this node cannot reach a further metadata group directly. The caller should go through
// the first group's leader.
var ErrNoPart = errors.New("this node has no part in the group that serves sessions")

// DialGroup calls Dial for the local member of a further metadata group. It returns ErrNoPart if there is no
// such member, if the group does not trust this node with its keys, or if the member is not a voter and is not
// running.
func DialGroup(ctx context.Context, dir datadir.Layout, readOnly bool) (net.Conn, error) {
	if !HasPart(dir) {
		return nil, ErrNoPart
	}
	c, err := Dial(ctx, dir.Path, readOnly)
	if err == nil {
		return c, nil
	}
	hasStore, _ := dir.Exists(osfs.OS{})
	if errors.Is(err, fsapi.NotSupported) || !hasStore && !listens(ctx, dir) {
		return nil, ErrNoPart
	}
	return nil, err
}

func listens(ctx context.Context, dir datadir.Layout) bool {
	c, err := (&net.Dialer{}).DialContext(ctx, "unix", client.Socket(dir.Path))
	if err == nil {
		_ = c.Close()
	}
	return err == nil
}
