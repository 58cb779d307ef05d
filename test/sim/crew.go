package sim

import (
	"context"
	"errors"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/backend/drive"
)

// crew is the nodes of a store, each with the real worker and all with the keys.
type crew struct {
	disks *disks
	hands []blob.WorkerNode
	nodes map[string]*hand
}

// hand is one node.
type hand struct {
	worker *blob.Worker
	card   *card
	disks  []*disk
}

var _ blob.WorkerPool = (*crew)(nil)

// newCrew gives each node memory for so many segments.
func newCrew(ds *disks, images int) (*crew, error) {
	c := &crew{disks: ds, nodes: map[string]*hand{}}
	for _, d := range ds.list {
		node := d.Info().Node
		if c.nodes[node] == nil {
			w, err := blob.NewWorker(int64(images) * (chunkBytes + 384)) // with header, directory and footer
			if err != nil {
				return nil, err
			}
			c.nodes[node], c.hands = &hand{worker: w, card: d.card}, append(c.hands, blob.WorkerNode{Node: node, HasKeys: true})
		}
		c.nodes[node].disks = append(c.nodes[node].disks, d)
	}
	return c, nil
}

func (c *crew) close() (err error) {
	for _, h := range c.nodes {
		err = errors.Join(err, h.worker.Close())
	}
	return err
}

// Workers implements blob.WorkerPool: the nodes that have a disk left.
func (c *crew) Workers() []blob.WorkerNode {
	list := make([]blob.WorkerNode, 0, len(c.hands))
	for _, h := range c.hands {
		for _, d := range c.nodes[h.Node].disks {
			if !d.broken.Load() {
				list = append(list, h)
				break
			}
		}
	}
	return list
}

// NodeOf implements blob.WorkerPool.
func (c *crew) NodeOf(d drive.Info) string { return d.Node }

// taskTrips is how many round trips a task costs the leader: for grants, the task, the look at what was
// written, and the end of the grants.
const taskTrips = 4

// Send implements blob.WorkerPool.
func (c *crew) Send(ctx context.Context, node string, e *blob.Task) (blob.TaskReport, error) {
	time.Sleep(time.Duration(taskTrips * float64(c.disks.trip) * c.disks.calls))
	h := c.nodes[node]
	return h.worker.Run(ctx, e, blobtest.Keys{}, func(p *blob.Part) drive.Drive {
		return seenFrom{c.disks.list[p.Grant.Drive-1], h.card}
	})
}

// Grant implements drive.GrantIssuer.
func (d *disk) Grant(context.Context, drive.BlobAccess) (drive.Grant, func(bool), error) {
	return drive.Grant{Drive: d.Info().ID}, func(bool) {}, d.away()
}

// seenFrom is a disk as a node other than the leader uses it.
type seenFrom struct {
	*disk
	user *card
}

// ReadAt implements drive.Drive.
func (d seenFrom) ReadAt(ctx context.Context, name string, off int64, p []byte) (int, error) {
	return d.read(ctx, d.user, name, off, p)
}

// Create implements drive.Drive.
func (d seenFrom) Create(ctx context.Context, name string, _ int64) (drive.Writer, error) {
	return d.create(ctx, d.user, name)
}
