package agent

import (
	"context"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/remote"
	"github.com/strakefs/strake/internal/backend/drive/watch"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
)

// tasks runs the upkeep that the leader delegates to this node: copying, rebuilding and verifying parts of
// segments. Safe for concurrent use.
type tasks struct {
	direct *directIO // has the keys
	worker *blob.Worker
	links  nodeLinks
}

// newTasks gives tasks a sixth of the memory limit, but at least enough for two segments.
func newTasks(l *Agent) (*tasks, error) {
	w, err := blob.NewWorker(max(int64(l.Config.MemoryLimit())/6, 2*l.Config.MemorySizes().Segment))
	if err != nil {
		return nil, err
	}
	return &tasks{direct: l.direct, worker: w, links: nodeLinks{self: l.member, service: peer.GrantService}}, nil
}

// service returns the RPC service at which other nodes redeem grants for this node's drives.
func (t *tasks) service() member.Service {
	return member.Service{
		Name: peer.GrantService, AllowedCallers: member.Anybody,
		Open: func(member.Caller) (rpc.Handler, error) { return t.direct.driveServer.GrantHandler(), nil },
	}
}

// answer handles peer.OpTask.
func (t *tasks) answer(ctx context.Context, q *peer.TaskRequest) (blob.TaskReport, error) {
	for _, p := range slices.Concat(q.Task.From.Parts, q.Task.To.Parts) {
		if q.Nodes[p.Node].Number == 0 {
			return blob.TaskReport{}, fsapi.Errorf(fsapi.Invalid, "a task does not say where node %q is", p.Node)
		}
	}
	var keys blob.Keys
	if q.Task.NeedsKeys() {
		s, err := t.direct.store(ctx, q.Keys)
		if err != nil {
			return blob.TaskReport{}, err
		}
		keys = s.keys
	}
	return t.worker.Run(ctx, &q.Task, keys, func(p *blob.Part) drive.Drive {
		return watch.New(t.drive(p, q.Nodes[p.Node]), watch.Options{}) // for its deadlines
	})
}

// drive returns the local or remote drive that holds part p, limited to the part's grant.
func (t *tasks) drive(p *blob.Part, on peer.TaskNode) drive.Drive {
	if on.Number == t.direct.member.NodeID {
		return t.direct.driveServer.GrantedDrive(p.Info(), p.Grant)
	}
	return remote.Redeem(t.links.get(on), p.Info(), p.Grant)
}

func (t *tasks) close() error {
	t.links.close()
	return t.worker.Close()
}
