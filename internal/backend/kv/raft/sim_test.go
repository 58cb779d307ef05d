package raft

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"hash/fnv"
	"log/slog"
	"math/rand/v2"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
	"github.com/strakefs/strake/test/harness"
)

var (
	flagSeed  = flag.Uint64("seed", 0, "the only seed to simulate; 0: those there is time for")
	flagStory = flag.Bool("story", false, "print what happened, also where all went well")
)

// TestSimulation runs groups of nodes in simulated time. Disks, clocks and the network
// fail as the seed says while clients write. What the clients were told must be
// explained by one order of their requests, every node must see the same batches, and
// in the end all must hold the same.
func TestSimulation(t *testing.T) {
	harness.Slow(t)
	from, to := uint64(1), uint64(harness.Size(4, 8))
	if os.Getenv("STRAKE_LONG") != "" {
		to = 1000
	}
	if text := os.Getenv("STRAKE_RAFT_SEEDS"); text != "" {
		n, err := strconv.ParseUint(text, 10, 64)
		must(t, err)
		to = n
	}
	if *flagSeed != 0 {
		from, to = *flagSeed, *flagSeed
	}
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // fewer ways to go
	for seed := from; seed <= to; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			story, err := simulate(t, seed)
			if err != nil || *flagStory {
				t.Log("\n" + strings.Join(story, "\n"))
			}
			if err != nil {
				t.Errorf("%v\n\nagain: go test ./internal/backend/kv/raft -run '^TestSimulation$' -seed %d -count 5 -failfast\n"+
					"and if it is not always the same: tools/simulate %d %d", err, seed, seed, seed)
			}
		})
	}
}

// simulate is one life of a group.
func simulate(t *testing.T, seed uint64) (story []string, err error) {
	cryptotest.SetGlobalRandom(t, seed) // the library draws the time until an election from it
	var w *world
	synctest.Test(t, func(t *testing.T) {
		w = newWorld(seed)
		err = w.live(t.Context())
	})
	if err == nil {
		err = w.explain()
	}
	return w.story, err
}

// simNode is a node from one start of its machine to the next.
type simNode struct {
	id   NodeID
	disk *simDisk
	node atomic.Pointer[Node] // nil: it does not run
	skew atomic.Int64         // nanoseconds that its clock is ahead
	slow atomic.Int64         // how much longer its timers take than they should; 0: not at all
	r    *rand.Rand           // guarded by mu
	mu   sync.Mutex
}

var _ clock.Clock = (*simNode)(nil)

// Now implements clock.Clock.
func (n *simNode) Now() time.Time { return time.Now().Add(time.Duration(n.skew.Load())) }

// After implements clock.Clock. No two nodes ever wake at the same moment, so that their
// order is not left to chance.
func (n *simNode) After(d time.Duration) <-chan time.Time {
	return time.After(d*time.Duration(1+n.slow.Load()) + time.Duration(n.rand(int64(100*time.Microsecond))))
}

// home is the engine of the term in which the node leads; nil: it does not.
func (n *simNode) home() *Leader {
	if node := n.node.Load(); node != nil {
		if h := node.leader.Load(); h != nil && h.term.failure() == nil {
			return h
		}
	}
	return nil
}

func (n *simNode) term() uint64 {
	if h := n.home(); h != nil {
		return h.Term()
	}
	return 0
}

func (n *simNode) rand(limit int64) int64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.r.Int64N(limit)
}

// world is all there is.
type world struct {
	seed    uint64
	r       *rand.Rand // of the one who breaks things
	net     *simNet
	history history
	begun   time.Time
	lives   uint64
	last    NodeID // the newest node
	want    Members
	quiet   atomic.Bool // clients only read

	mu      sync.Mutex
	story   []string          // guarded by mu
	batches map[kv.Seq]uint64 // hashes of what nodes saw committed; guarded by mu
	err     error             // the first thing that is wrong; guarded by mu
	work    sync.WaitGroup
}

func newWorld(seed uint64) *world {
	return &world{
		seed: seed, r: rand.New(rand.NewPCG(seed, 0)), net: newSimNet(seed), begun: time.Now(), batches: map[kv.Seq]uint64{},
	}
}

func (w *world) tell(format string, args ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.story = append(w.story, fmt.Sprintf("%9.3fs  ", time.Since(w.begun).Seconds())+fmt.Sprintf(format, args...))
}

func (w *world) fail(format string, args ...any) {
	w.tell("WRONG: "+format, args...)
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.err == nil {
		w.err = fmt.Errorf(format, args...)
	}
}

func (w *world) failure() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.err
}

// alive is the nodes that run, by number.
func (w *world) alive() (nodes []*simNode) {
	w.net.change(func() {
		for _, n := range w.net.nodes {
			if n.node.Load() != nil {
				nodes = append(nodes, n)
			}
		}
	})
	slices.SortFunc(nodes, func(a, b *simNode) int { return int(a.id) - int(b.id) })
	return nodes
}

func (w *world) options(n *simNode) Options {
	return Options{
		ID: n.id, FS: n.disk.fault, Dir: "/raft", Transport: simWire{w.net, n}, Clock: n, Rand: n.rand,
		MemTableBytes: 64 << 10, CacheBytes: 256 << 10, TailBytes: 256 << 10, LogBytes: 64 << 10, PendingBytes: 128 << 10,
		rotateBytes: 64 << 10, Log: slog.New(slog.DiscardHandler),
	}
}

// boot starts a machine with a disk.
func (w *world) boot(id NodeID, disk *simDisk) *simNode {
	w.lives++
	n := &simNode{id: id, disk: disk, r: rand.New(rand.NewPCG(w.seed, uint64(id)<<32|w.lives))}
	w.net.change(func() { w.net.nodes[id] = n })
	return n
}

// open starts the program on a machine.
func (w *world) open(n *simNode) error {
	node, err := Open(w.options(n))
	if err != nil {
		w.tell("node %d does not start: %v", n.id, err)
		return err
	}
	w.tell("node %d starts at batch %d", n.id, node.Follower().LastSeq())
	n.node.Store(node)
	w.work.Go(func() { w.watch(n, node) })
	return nil
}

// watch compares what a node sees committed with what others did.
func (w *world) watch(n *simNode, node *Node) {
	f := node.Follower()
	for {
		t, err := f.Tail(f.LastSeq() + 1)
		if err != nil {
			if fsapi.KindOf(err) == fsapi.NotExist {
				continue // it has moved on
			}
			return
		}
		for err == nil {
			var b kv.Batch
			if b, err = t.Next(context.Background()); err == nil {
				w.see(n, b)
			}
		}
		t.Close()
	}
}

func (w *world) see(n *simNode, b kv.Batch) {
	h := fnv.New64a()
	h.Write(kv.AppendBatch(nil, b))
	w.mu.Lock()
	old, ok := w.batches[b.Seq]
	w.batches[b.Seq] = h.Sum64()
	w.history.commit(b)
	w.mu.Unlock()
	if ok && old != h.Sum64() {
		w.fail("node %d has another batch %d than others", n.id, b.Seq)
	}
}

// crash cuts the power of a machine and starts it again.
func (w *world) crash(n *simNode, mode osfstest.CrashMode) *simNode {
	w.tell("node %d loses its power (%v)", n.id, mode)
	disk := n.disk.powerOff(w.r, mode)
	old := n.node.Swap(nil)
	next := w.boot(n.id, disk)
	if old != nil {
		w.work.Go(func() { _ = old.Close() })
	}
	return next
}

// live is the whole life.
func (w *world) live(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	err := w.birth(ctx)
	clients, stop := context.WithCancel(ctx)
	var asking sync.WaitGroup
	for id := range 4 {
		c := &client{w: w, id: id, r: rand.New(rand.NewPCG(w.seed, uint64(id)<<48))}
		asking.Go(func() { c.run(clients) })
	}
	if err == nil {
		for range 25 {
			w.sleep(3000)
			w.harm(ctx)
		}
		err = w.heal(ctx)
	}
	stop()
	asking.Wait()
	if err == nil {
		err = w.settle(ctx)
	}
	for _, n := range w.alive() {
		if cerr := n.node.Load().Close(); cerr != nil && err == nil {
			err = fmt.Errorf("node %d does not close: %w", n.id, cerr)
		}
	}
	w.work.Wait()
	if err := w.failure(); err != nil {
		return err
	}
	if err != nil {
		return err
	}
	return nil
}

// explain looks for an order of the requests that explains all answers.
func (w *world) explain() error {
	ops := w.history.settled(len(w.batches))
	w.tell("%d requests, %d answered; %d looks at followers", len(ops), w.history.known, len(w.history.looks))
	if kv.Seq(len(w.batches)) == w.history.last { // nobody missed a batch
		if err := w.history.check(); err != nil {
			return err
		}
	}
	if res := porcupine.CheckOperationsTimeout(registers(), ops, time.Minute); res != porcupine.Ok {
		return fmt.Errorf("an order of the requests that explains the answers: %v", res)
	}
	return nil
}

func (w *world) sleep(ms int) {
	time.Sleep(time.Duration(1+w.r.IntN(ms*1000)) * time.Microsecond)
}

// birth makes a group of three or five.
func (w *world) birth(ctx context.Context) error {
	size := NodeID(3 + 2*w.r.IntN(2))
	for id := NodeID(1); id <= size; id++ {
		n := w.boot(id, newSimDisk(osfstest.NewMem(osfstest.MemOptions{})))
		if id == 1 {
			if err := Bootstrap(w.options(n), ""); err != nil {
				return err
			}
		}
		if err := w.open(n); err != nil {
			return err
		}
		w.want.Voters = append(w.want.Voters, id)
	}
	w.last = size
	first := w.alive()[0].node.Load()
	if _, err := first.AwaitLeadership(ctx); err != nil {
		return err
	}
	if err := first.Reconfigure(ctx, Members{Voters: w.want.Voters[:1], Learners: w.want.Voters[1:]}); err != nil {
		return err
	}
	err := first.Reconfigure(ctx, w.want)
	w.tell("%d nodes vote", size)
	return err
}

// harm does one thing that may happen.
func (w *world) harm(ctx context.Context) {
	w.revive()
	nodes := w.alive()
	if len(nodes) == 0 {
		return
	}
	n := nodes[w.r.IntN(len(nodes))]
	switch w.r.IntN(16) {
	case 0, 1:
		w.crash(n, osfstest.AnyCrash(w.r))
	case 2:
		for _, n := range nodes { // the whole room is dark
			w.crash(n, osfstest.AnyCrash(w.r))
		}
	case 3, 4:
		w.cut(n, nodes)
	case 5:
		w.tell("messages get lost")
		loss, delay := w.r.Float64()*0.4, time.Duration(1+w.r.IntN(200))*time.Millisecond
		w.net.change(func() { w.net.loss, w.net.delay = loss, delay })
	case 6, 7:
		w.tell("the network works")
		w.net.change(func() { clear(w.net.cut); w.net.loss, w.net.delay = 0, 5*time.Millisecond })
	case 8:
		errno := []syscall.Errno{syscall.ENOSPC, syscall.EIO}[w.r.IntN(2)]
		w.tell("the disk of node %d: %v", n.id, errno)
		n.disk.trip.Store(&errno)
	case 9:
		d := time.Duration(w.r.IntN(4000)) * time.Millisecond
		w.tell("the disk of node %d takes %v", n.id, d)
		n.disk.slow.Store(int64(d))
	case 10:
		w.mend(nodes)
	case 11:
		n.skew.Store(w.r.Int64N(int64(time.Hour)) - int64(30*time.Minute))
		w.tell("the clock of node %d jumps to %v", n.id, time.Duration(n.skew.Load()))
	case 12:
		w.transfer(ctx, n.id)
	case 13:
		w.replace(ctx)
	case 14, 15:
		w.forget(nodes)
	}
}

// forget cuts off a leader that does not notice for long, while it has nothing to write
// that would be missed. What others read there meanwhile must not be old.
func (w *world) forget(nodes []*simNode) {
	l := w.leader()
	if l == nil {
		return
	}
	w.quiet.Store(true)
	defer w.quiet.Store(false)
	time.Sleep(time.Second)
	n := w.net.at(l.opts.ID)
	n.slow.Store(50)
	w.tell("node %d leads and dreams", n.id)
	w.cut(n, nodes)
	time.Sleep(3 * time.Second)
	w.quiet.Store(false)
	time.Sleep(2 * time.Second)
	n.slow.Store(0)
}

// revive starts the nodes that are down.
func (w *world) revive() {
	var down []*simNode
	w.net.change(func() {
		for _, n := range w.net.nodes {
			if n.node.Load() == nil {
				down = append(down, n)
			}
		}
	})
	slices.SortFunc(down, func(a, b *simNode) int { return int(a.id) - int(b.id) })
	for _, n := range down {
		if w.r.IntN(3) > 0 {
			_ = w.open(n) // again later
		}
	}
}

func (w *world) cut(n *simNode, nodes []*simNode) {
	ways := w.r.IntN(3)
	w.tell("node %d is cut off (%s)", n.id, []string{"both ways", "hears nothing", "is not heard"}[ways])
	w.net.change(func() {
		for _, o := range nodes {
			if ways != 2 {
				w.net.cut[link{o.id, n.id}] = true
			}
			if ways != 1 {
				w.net.cut[link{n.id, o.id}] = true
			}
		}
	})
}

func (w *world) mend(nodes []*simNode) {
	w.tell("the disks work")
	for _, n := range nodes {
		n.disk.trip.Store(nil)
		n.disk.slow.Store(0)
	}
}

// leader is the node that leads, if one does.
func (w *world) leader() *Node {
	for _, n := range w.alive() {
		if h := n.home(); h != nil {
			return h.node
		}
	}
	return nil
}

func (w *world) transfer(ctx context.Context, to NodeID) {
	l := w.leader()
	if l == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	w.tell("node %d gives the lead to %d: %v", l.opts.ID, to, l.TransferLeadership(ctx, to))
}

// replace loses a machine for good, and puts another in its place.
func (w *world) replace(ctx context.Context) {
	l := w.leader()
	if l == nil || len(w.alive()) < len(w.want.Voters) {
		return // one at a time
	}
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	w.last++
	learner := Members{Voters: w.want.Voters, Learners: []NodeID{w.last}}
	n := w.boot(w.last, newSimDisk(osfstest.NewMem(osfstest.MemOptions{})))
	if w.open(n) != nil {
		return
	}
	err := l.Reconfigure(ctx, learner)
	voters := slices.Clone(w.want.Voters)
	i := w.r.IntN(len(voters))
	gone := voters[i]
	voters[i] = w.last
	if err == nil {
		err = l.Reconfigure(ctx, Members{Voters: voters})
	}
	w.tell("node %d takes the place of %d: %v", w.last, gone, err)
	if err != nil { // whatever came of it, heal finds out
		return
	}
	slices.Sort(voters)
	w.want = Members{Voters: voters}
	w.scrap(gone)
}

// scrap takes a machine away.
func (w *world) scrap(id NodeID) {
	n := w.net.at(id)
	if n == nil {
		return
	}
	n.disk.dead.Store(true)
	if old := n.node.Swap(nil); old != nil {
		w.work.Go(func() { _ = old.Close() })
	}
	w.net.change(func() { delete(w.net.nodes, id) })
}

// heal ends all that is wrong. Then the group must answer again.
func (w *world) heal(ctx context.Context) error {
	w.tell("all is well")
	w.net.change(func() { clear(w.net.cut); w.net.loss, w.net.delay = 0, 5*time.Millisecond })
	w.net.change(func() {
		for _, n := range w.net.nodes {
			n.disk.trip.Store(nil)
			n.disk.slow.Store(0)
		}
	})
	for tries := 0; ; tries++ {
		w.revive()
		if len(w.alive()) == len(w.net.nodes) {
			break
		}
		if tries > 100 {
			return errors.New("a node does not start, though its disk works")
		}
		w.sleep(100)
	}
	before := w.history.answered()
	for waited := 0; w.history.answered() < before+20; waited++ {
		if waited > 600 {
			return fmt.Errorf("a minute after all was well, clients get no answers: %s", w.state())
		}
		time.Sleep(100 * time.Millisecond)
	}
	return w.members(ctx)
}

// members ends a replacement that was interrupted: who is no voter goes.
func (w *world) members(ctx context.Context) error {
	for range 100 {
		time.Sleep(100 * time.Millisecond)
		l := w.leader()
		if l == nil {
			continue
		}
		w.want = Members{Voters: l.Status().Members.Voters}
		step, cancel := context.WithTimeout(ctx, 30*time.Second)
		err := l.Reconfigure(step, w.want)
		cancel()
		if err != nil {
			w.tell("the members stay: %v", err)
			continue
		}
		for _, n := range w.alive() {
			if !slices.Contains(w.want.Voters, n.id) {
				w.scrap(n.id)
			}
		}
		return nil
	}
	return fmt.Errorf("the members cannot be changed: %s", w.state())
}

func (w *world) state() string {
	var b strings.Builder
	for _, n := range w.alive() {
		s := n.node.Load().Status()
		fmt.Fprintf(&b, "\n\tnode %d: %+v", n.id, s)
	}
	return b.String()
}

// settle compares what all nodes hold, takes a minority away, and reads once more from
// what a power cut leaves of the others.
func (w *world) settle(ctx context.Context) error {
	if err := w.same(ctx); err != nil {
		return err
	}
	nodes := w.alive()
	for _, i := range w.r.Perm(len(nodes))[:(len(nodes)-1)/2] {
		w.tell("node %d is lost for good", nodes[i].id)
		w.scrap(nodes[i].id)
	}
	for _, n := range w.alive() {
		if err := w.open(w.crash(n, osfstest.CrashLose)); err != nil {
			return err
		}
	}
	c := &client{w: w, id: 9, r: w.r}
	for i, waited := 0, 0; i < 4; waited++ {
		if waited > 600 {
			return fmt.Errorf("what is left of the group does not answer: %s", w.state())
		}
		time.Sleep(100 * time.Millisecond)
		before := w.history.answered()
		q := request{key: string(rune('a' + i))}
		if n, h := c.home(q); h != nil {
			c.ask(ctx, n, h, q)
		}
		i += w.history.answered() - before
	}
	return w.same(ctx)
}

// same waits until all nodes have applied the same, and compares it.
func (w *world) same(ctx context.Context) error {
	for range 600 {
		time.Sleep(100 * time.Millisecond)
		l := w.leader()
		if l == nil || l.leader.Load().Sync(ctx) != nil {
			continue
		}
		last, even := l.leader.Load().LastSeq(), true
		for _, n := range w.alive() {
			even = even && n.node.Load().Follower().LastSeq() == last
		}
		if !even {
			continue
		}
		var want []byte
		for i, n := range w.alive() {
			got, err := contents(ctx, n.node.Load())
			if err != nil {
				return err
			}
			if i > 0 && !bytes.Equal(got, want) {
				return fmt.Errorf("node %d holds something else than others at batch %d", n.id, last)
			}
			want = got
		}
		w.tell("%d nodes hold the same at batch %d", len(w.alive()), last)
		return nil
	}
	return fmt.Errorf("the nodes do not come to the same batch: %s", w.state())
}

// contents is a hash of all keys.
func contents(ctx context.Context, n *Node) ([]byte, error) {
	var e kv.Engine = n.Follower()
	if home := n.leader.Load(); home != nil && home.term.failure() == nil {
		e = home
	}
	h := fnv.New128a()
	err := e.View(ctx, func(r kv.Reader) error {
		return r.Scan(nil, nil, func(k, v []byte) (bool, error) {
			fmt.Fprintf(h, "%d %s %d %s", len(k), k, len(v), v)
			return true, nil
		})
	})
	return h.Sum(nil), err
}
