package forward

import (
	"context"
	"errors"
	"net"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/client/mount"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/voter"
	"github.com/strakefs/strake/internal/core/api"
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
	own, cancel := context.WithTimeout(ctx, localTimeout)
	conn, err := client.Dial("", "", dataDir).Upgrade(own, mount.SessionPath(readOnly), api.SessionProtocol)
	cancel()
	if err == nil || ctx.Err() != nil {
		return conn, err
	}
	dir, fs := datadir.Layout{Path: dataDir}, osfs.OS{}
	b, merr := voter.OpenState(fs, dir.Voter())
	if errors.Is(merr, fsapi.NotExist) { // it knows no other voters
		return nil, err
	}
	if merr != nil {
		return nil, errors.Join(err, merr)
	}
	m, merr := member.OpenMembership(fs, dir.Cluster(), clock.Real)
	if merr != nil {
		return nil, errors.Join(err, merr)
	}
	var others []string
	for _, v := range b.Members() {
		if v.Voter && v.NodeID != m.NodeID {
			others = append(others, v.Address)
		}
	}
	leader, merr := m.Forward(ctx, others, 0, member.ForwardedClient{Door: SocketPort})
	if merr != nil {
		return nil, fsapi.Errorf(fsapi.NoDevice, "%w", errors.Join(err, merr))
	}
	return client.UpgradeOn(ctx, leader, mount.SessionPath(readOnly), api.SessionProtocol)
}
