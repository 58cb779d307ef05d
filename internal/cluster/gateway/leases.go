package gateway

import (
	"cmp"
	"context"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/telemetry"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/store/tokens"
	"github.com/strakefs/strake/internal/store/volumes"
)

// LeaderOptions are the dependencies of Leases. All but Audit are required.
type LeaderOptions struct {
	Config   func() *config.Config // returns the current configuration
	Settings Settings
	Users    *iam.Table
	Tokens   *tokens.Table
	// Volumes lists the volumes of all metadata groups.
	Volumes func() []volumes.Entry
	Members func() []member.Member
	// Confirm returns once a majority has stored everything read so far, and has confirmed this leader after the
	// call began.
	Confirm func(context.Context) error
	// Started is called for each new process of a node, with the host and directory that its sessions use. The
	// node's other sessions are then dead.
	Started func(host, dir string)
	// Locked is webdav.Door.Locked.
	Locked func(volume string, paths []string) (href string)
	Audit  *audit.Log
	Clock  clock.Clock
}

// Settings reads the records of the metadata.
type Settings interface {
	Settings(ctx context.Context, prefix string, fn func(name string, value []byte) bool) error
}

// Leases is the leader's end. It sends nodes the catalog, and tracks which of them may still trust an older one.
// Safe for concurrent use.
type Leases struct {
	o     LeaderOptions
	first round

	mu        sync.Mutex
	round     round                     // guarded by mu
	layout    *layout                   // guarded by mu
	layoutAt  round                     // when it changed last; guarded by mu
	records   [2]uint64                 // generations of users and tokens; guarded by mu
	recordsAt round                     // guarded by mu
	refreshed time.Time                 // when the catalog was last checked for changes; guarded by mu
	holders   map[member.NodeID]*holder // guarded by mu
	begun     chans.Broadcast           // notified when a round begins
	reported  chans.Broadcast           // notified when a node has reported
}

// holder is a node that has or had a lease.
type holder struct {
	renewal // the last one received
	name    string
	address string
	until   time.Time // when its lease has certainly expired
}

// NewLeases returns the Leases for a new term. It assumes that every trusted node holds a fresh lease from the
// previous leader.
func NewLeases(o LeaderOptions) *Leases {
	first := round(rand.Uint64()>>2 + 1)
	l := &Leases{
		o: o, first: first, round: first, layoutAt: first, recordsAt: first,
		holders: map[member.NodeID]*holder{},
	}
	l.layout, l.records = l.read()
	for _, m := range o.Members() {
		if m.Trusted() {
			l.holders[m.NodeID] = &holder{renewal: renewal{Done: first}, name: m.Name, until: time.Now().Add(leaseTerm + leaseSlack)}
		}
	}
	return l
}

func (l *Leases) read() (*layout, [2]uint64) {
	c := l.o.Config()
	now := &layout{Store: storeSettings{Volume: c.Volume.Name, Umask: c.Users.Umask, Audit: c.Users.Audit}, Terms: doorDigests(c), NFS4: true}
	for _, v := range l.o.Volumes() {
		now.Volumes = append(now.Volumes, volume{Numbers: v.Numbers, Name: []byte(v.Name), Group: v.Group, There: v.RemoteName, Encrypted: v.Encrypted})
	}
	for _, m := range l.o.Members() {
		now.Nodes = append(now.Nodes, peer{Number: m.NodeID, Key: m.KeyFingerprint, Trusted: m.Trusted()})
	}
	return now, [2]uint64{l.o.Users.Generation(), l.o.Tokens.Generation()}
}

// refreshLocked rereads the catalog, and begins a round if it has changed or always is set. REQUIRES l.mu.
func (l *Leases) refreshLocked(always bool) {
	now, records := l.read()
	next := l.round + 1
	if l.refreshed = time.Now(); !reflect.DeepEqual(now, l.layout) {
		l.layout, l.layoutAt, always = now, next, true
	}
	if records != l.records {
		l.records, l.recordsAt, always = records, next, true
	}
	if always {
		l.round = next
		l.begun.Notify()
	}
}

// Publish blocks until every node with a lease uses the current catalog. It does not wait if nothing has changed.
// It returns fsapi.TimedOut if a node has the catalog but an older request there does not end. l may be nil.
func (l *Leases) Publish(ctx context.Context) error {
	if l == nil {
		return nil
	}
	return l.publish(ctx, false)
}

// Revoked is Publish for access.Checker.AfterRevoke: the nodes check their requests again even if the catalog is
// the same, since the rules of buckets are not in it.
func (l *Leases) Revoked(ctx context.Context) error { return l.publish(ctx, true) }

// publishTimeout must be shorter than the time that clients and nodes wait for a revocation.
const publishTimeout = 20 * time.Second

func (l *Leases) publish(ctx context.Context, always bool) error {
	l.mu.Lock()
	l.refreshLocked(always)
	wanted := l.round
	l.mu.Unlock()
	for timeout := time.After(publishTimeout); ; {
		name, left, reported := l.behind(wanted)
		if left <= 0 {
			return nil
		}
		select {
		case <-reported:
		case <-time.After(left):
		case <-ctx.Done():
			return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for node "+name)
		case <-timeout:
			return fsapi.Errorf(fsapi.TimedOut,
				"the change is in force, but a request that began before it on node %s has not ended after %v: "+
					"'strake status' shows whether a drive is stalled", name, publishTimeout)
		}
	}
}

// behind returns a node with a valid lease that has not completed round wanted, the time left on that lease, and
// a channel that the next report closes. left is 0 if there is no such node.
func (l *Leases) behind(wanted round) (name string, left time.Duration, reported <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, h := range l.holders {
		if left := time.Until(h.until); h.Done < wanted && left > 0 {
			return h.name, left, l.reported.Next()
		}
	}
	return "", 0, nil
}

// renew answers a renewal.
func (l *Leases) renew(ctx context.Context, q renewal) (grant, error) {
	members := l.o.Members()
	i := slices.IndexFunc(members, func(m member.Member) bool { return m.NodeID == q.Node })
	if i < 0 || !members[i].Trusted() {
		return grant{}, fsapi.Errorf(fsapi.Unauthorized, "node %d is not trusted with the keys", q.Node)
	}
	h, started, nextRound := l.report(&members[i], &q)
	if started {
		l.o.Started(session.NodeHostPrefix+members[i].Name, q.Process)
	}
	if q.End {
		return grant{}, nil
	}
	if q.Wait && nextRound != nil {
		select {
		case <-nextRound:
		case <-clock.Aligned(clock.Real).After(renewEvery):
		case <-ctx.Done():
			return grant{}, ctx.Err()
		}
	}
	g := l.extend(h, q.Have)
	if g.Records != nil { // read after their generation, so they are at least as new
		for _, prefix := range []string{iam.RecordPrefix, tokens.Setting} {
			err := l.o.Settings.Settings(ctx, prefix, func(name string, value []byte) bool {
				g.Records[name] = value
				return true
			})
			if err != nil {
				return grant{}, err
			}
		}
	}
	return g, l.o.Confirm(ctx)
}

// report records a node's renewal. started is set if its process is new to this leader. nextRound is closed when
// the next round begins, and is nil if the node lacks the current one.
func (l *Leases) report(m *member.Member, q *renewal) (h *holder, started bool, nextRound <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range []*round{&q.Have, &q.Done} {
		if *r < l.first || *r > l.round { // of another leader
			*r = 0
		}
	}
	if h = l.holders[m.NodeID]; h == nil {
		h = &holder{}
		l.holders[m.NodeID] = h
	}
	started = h.Process != q.Process
	if h.renewal, h.name, h.address = *q, m.Name, m.Address; q.End {
		h.until = time.Time{}
	}
	l.reported.Notify()
	if q.Have == l.round {
		nextRound = l.begun.Next()
	}
	return h, started, nextRound
}

// extend renews a lease. If the node's users and tokens are stale, Records is an empty map for the caller to
// fill.
func (l *Leases) extend(h *holder, have round) grant {
	l.mu.Lock()
	defer l.mu.Unlock()
	if have == 0 || time.Since(l.refreshed) > renewEvery/2 { // for changes that no command waits for
		l.refreshLocked(false)
	}
	h.until = time.Now().Add(leaseTerm + leaseSlack)
	g := grant{Round: l.round, Now: l.o.Clock.Now()}
	if have < l.layoutAt {
		g.Layout = l.layout
	}
	if have < l.recordsAt {
		g.Records = map[string][]byte{}
	}
	return g
}

// Serving lists the nodes whose doors take clients now, by number.
func (l *Leases) Serving() (list []member.DoorHost) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for number, h := range l.holders {
		if len(h.Doors) > 0 && time.Now().Before(h.until) {
			list = append(list, member.DoorHost{NodeID: number, Address: h.address, Doors: h.Doors})
		}
	}
	slices.SortFunc(list, func(a, b member.DoorHost) int { return cmp.Compare(a.NodeID, b.NodeID) })
	return list
}

// States returns the states of the doors that clients mount on nodes. l may be nil.
func (l *Leases) States() (list []api.Door) {
	if l == nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, number := range slices.Sorted(maps.Keys(l.holders)) {
		if h := l.holders[number]; time.Now().Before(h.until) {
			list = append(list, h.States...)
		}
	}
	return list
}

// Samples returns the metrics of the nodes' doors.
func (l *Leases) Samples() (out []telemetry.Sample) {
	members := l.o.Members()
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range members {
		h := l.holders[members[i].NodeID]
		if h == nil || !time.Now().Before(h.until) {
			continue
		}
		for _, door := range h.Doors {
			out = append(out, telemetry.Gauge("node_door_open",
				"1 for each door at which a node serves clients itself, and does not forward them.", 1, "node", h.name, "door", door))
		}
		for door, n := range h.Requests {
			out = append(out, telemetry.Counter("node_door_requests_total",
				"HTTP requests that a node has answered itself while it did not lead.", n, "node", h.name, "door", door))
		}
	}
	return out
}
