package agent

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/cluster/forward"
	"github.com/strakefs/strake/internal/cluster/history"
	"github.com/strakefs/strake/internal/cluster/locate"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/telemetry"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/transport/rpc"
)

// Joined describes the node that Join has created.
type Joined struct {
	Node   string `json:"node"`
	Number uint32 `json:"number"`
	ID     string `json:"id"` // of the cluster
	Data   string `json:"data"`
	Role   string `json:"role"`
	// Notes name the shared settings that this machine cannot honour.
	Notes []string `json:"notes,omitempty"`
}

// Join redeems an invite and stores the node's certificate in its data directory. It returns fsapi.Exist if that
// directory holds a store or belongs to another cluster. The node serves its drives once its server is started.
func Join(ctx context.Context, cfg config.Config, invite string) (out Joined, err error) {
	i, err := member.ParseInvite(invite)
	if err != nil {
		return out, err
	}
	log, err := telemetry.NewLogger(os.Stderr, "warn", cfg.Log.Format) // the command prints the result itself
	if err != nil {
		return out, err
	}
	n := datadir.New(cfg, log)
	made, err := n.Dir.Exists(n.FS)
	switch {
	case err != nil:
		return out, err
	case cfg.Engine.Shared():
		return out, fsapi.Errorf(fsapi.Invalid, "the configuration keeps a store in a bucket or in TiKV, and a node has none: take [engine] out of it")
	case made && osfs.MayExist(n.FS, n.Dir.Voter()):
		return out, fsapi.Errorf(fsapi.Exist, "%s holds the metadata of a voter. If this machine was removed from its cluster, "+
			"or is to replace itself ('strake cluster invite --replace NAME'), give another directory with --data; "+
			"its drives can stay where they are", n.Dir.Path)
	case made:
		return out, errOwnStore(n.Dir.Path, cfg.Drives)
	}
	was, err := member.OpenMembership(n.FS, n.Dir.Cluster(), n.Clock)
	if err == nil && !was.MatchesInvite(i) {
		return out, fsapi.Errorf(fsapi.Exist,
			"this machine is node %s of another cluster: run 'strake cluster leave' first, or give another directory with --data", was.Name())
	} else if err != nil && !errors.Is(err, fsapi.NotExist) {
		return out, err
	}
	lock, err := n.Dir.Take(n.FS)
	if err != nil {
		return out, err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	c := &cfg.Cluster
	m, err := joinWithRetry(ctx, member.JoinOptions{
		FS: n.FS, Dir: n.Dir.Cluster(), Invite: i, Name: forward.NodeName(c), Address: locate.OwnAddress(c), Site: c.Site, Rack: c.Rack, Clock: n.Clock,
		HasDrives: len(cfg.Drives) > 0,
	})
	if err == nil && (was == nil || was.NodeID != m.NodeID) {
		err = setGroupsAside(&n)
	}
	if err == nil { // the node follows the leader that has invited it
		err = fsapi.Wrap(fsapi.IO, n.FS.RemoveAll(history.File(n.Dir)), "forget the former history of this machine")
	}
	if err != nil {
		return out, err
	}
	return Joined{
		Node: m.Name(), Number: uint32(m.NodeID), ID: m.Cluster.String(), Data: n.Dir.Path, Role: m.Role().Name(),
		Notes: fetchSettings(ctx, &n, m),
	}, nil
}

// setGroupsAside deletes the cluster map and renames the groups directory, so that a machine that rejoins under a
// new node number does not reuse its former replicas.
func setGroupsAside(n *datadir.Node) error {
	err := n.FS.RemoveAll(n.Dir.ClusterMap())
	if groups := n.Dir.Groups(); err == nil && osfs.MayExist(n.FS, groups) {
		err = n.FS.Rename(groups, groups+".before-"+datadir.Timestamp(n.Clock.Now()))
		if err == nil {
			err = n.FS.SyncDir(n.Dir.Path)
		}
	}
	return fsapi.Wrap(fsapi.IO, err, "put the former groups of this machine aside")
}

// errOwnStore returns the error for joining with an existing store. It lists every directory that must be
// renamed, because the cluster would refuse a drive that still belongs to that store.
func errOwnStore(data string, drives []config.Drive) error {
	dirs := []string{data}
	for i := range drives {
		dirs = append(dirs, drives[i].Path)
	}
	if len(drives) == 0 {
		dirs = append(dirs, "the directories of its drives")
	}
	return fsapi.Errorf(fsapi.Exist, "%s holds a store of its own, which a node cannot have. "+
		"If its server was started by mistake, stop it, rename each of these, and join again: %s. "+
		"To go on using that store, give another directory with --data, and other drives", data, strings.Join(dirs, ", "))
}

// Unused reports whether the data directory holds neither a store nor a node of a cluster.
func Unused(cfg *config.Config) (bool, error) {
	n := datadir.New(*cfg, slog.New(slog.DiscardHandler))
	if made, err := n.Dir.Exists(n.FS); made || err != nil {
		return false, err
	}
	_, err := member.OpenMembership(n.FS, n.Dir.Cluster(), n.Clock)
	if errors.Is(err, fsapi.NotExist) {
		return true, nil
	}
	return false, err
}

// The leader is briefly unreachable while it restarts as a voter, and during a failover.
const (
	joinTimeout = 5 * time.Second
	joinRetry   = 250 * time.Millisecond
)

// joinWithRetry calls member.Join, and retries for up to joinTimeout while no leader answers.
func joinWithRetry(ctx context.Context, o member.JoinOptions) (*member.Membership, error) {
	for start := time.Now(); ; {
		m, err := member.Join(ctx, o)
		unreachable := errors.Is(err, fsapi.NoDevice) || errors.Is(err, rpc.ErrBroken)
		if !unreachable || time.Since(start) > joinTimeout || clock.Sleep(ctx, clock.Real, joinRetry) != nil {
			return m, err
		}
	}
}
