package raft

import (
	"cmp"
	"context"
	"fmt"
	"hash/maphash"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/strakefs/strake/internal/backend/kv"
)

// request is what a client asks for: to append to the value of a key, or to read it.
type request struct {
	key  string
	text string // ""; read
}

// appended is the value after a request. Values stay short, so that checking is fast.
func (q request) appended(value string) string {
	if q.text == "" {
		return value
	}
	if len(value) > 40 {
		value = ""
	}
	return value + q.text
}

// answer is the value after a request, if the client got to know it.
type answer struct {
	value string
	known bool
}

// registers is the model: each key by itself.
func registers() porcupine.Model {
	seed := maphash.MakeSeed()
	return porcupine.Model{
		Partition: func(all []porcupine.Operation) (parts [][]porcupine.Operation) {
			index := map[string]int{}
			for _, op := range all {
				key := op.Input.(request).key
				i, ok := index[key]
				if !ok {
					i = len(parts)
					index[key] = i
					parts = append(parts, nil)
				}
				parts[i] = append(parts[i], op)
			}
			return parts
		},
		Init: func() any { return "" },
		Hash: func(state any) uint64 { return maphash.Comparable(seed, state.(string)) },
		Step: func(state, input, output any) (bool, any) {
			next, a := input.(request).appended(state.(string)), output.(answer)
			return !a.known || a.value == next, next
		},
		DescribeOperation: func(input, output any) string { return fmt.Sprintf("%+v -> %+v", input, output) },
	}
}

// history is what all clients did.
type history struct {
	mu      sync.Mutex
	tickets int64
	ops     []porcupine.Operation
	known   int                          // operations that were answered
	values  map[string]string            // by the text that was appended last: what nodes saw committed; guarded by world.mu
	last    kv.Seq                       // the newest of these batches; guarded by world.mu
	states  map[string]map[kv.Seq]string // of each key, after the batches that changed it; guarded by world.mu
	looks   []look                       // guarded by mu
}

// look is what a follower showed.
type look struct {
	node  NodeID
	seq   kv.Seq
	key   string
	value string
}

// look reads from a follower.
func (h *history) look(n *simNode, key string) {
	node := n.node.Load()
	if node == nil {
		return
	}
	s, err := node.Follower().Snapshot()
	if err != nil {
		return // it leads, or ends
	}
	defer s.Close()
	v, _, err := s.Get([]byte(key))
	if err == nil {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.looks = append(h.looks, look{n.id, s.Seq(), key, string(v)})
	}
}

// check says which follower showed what was never committed.
func (h *history) check() error {
	for _, l := range h.looks {
		want := ""
		for seq := l.seq; seq > 0; seq-- {
			if v, ok := h.states[l.key][seq]; ok {
				want = v
				break
			}
		}
		if l.value != want {
			return fmt.Errorf("node %d showed %q as %s after batch %d, which left %q", l.node, l.value, l.key, l.seq, want)
		}
	}
	return nil
}

// commit takes note of a batch that a node saw committed.
func (h *history) commit(b kv.Batch) {
	if h.values == nil {
		h.values, h.states = map[string]string{}, map[string]map[kv.Seq]string{}
	}
	h.last = max(h.last, b.Seq)
	for _, op := range b.Ops {
		if len(op.Key) == 1 {
			v := string(op.Value)
			if h.states[string(op.Key)] == nil {
				h.states[string(op.Key)] = map[kv.Seq]string{}
			}
			h.states[string(op.Key)][b.Seq] = v
			h.values[v[strings.LastIndexByte(v[:len(v)-1], ' ')+1:]] = v
		}
	}
}

// settled is all requests, with what became of those that nobody was told of. Otherwise
// looking for an order takes for ever.
func (h *history) settled(seen int) (ops []porcupine.Operation) {
	for _, op := range h.ops {
		if !op.Output.(answer).known {
			value, ok := h.values[op.Input.(request).text]
			if ok {
				op.Output = answer{value, true}
			} else if kv.Seq(seen) == h.last { // none was missed: it never happened
				continue
			}
		}
		ops = append(ops, op)
	}
	return ops
}

func (h *history) ticket() int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.tickets++
	return h.tickets
}

func (h *history) add(op porcupine.Operation) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if op.Output.(answer).known {
		h.known++
	}
	h.ops = append(h.ops, op)
}

func (h *history) answered() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.known
}

// client asks whichever node says that it leads, also one that is cut off.
type client struct {
	w    *world
	id   int
	r    *rand.Rand
	next int
}

func (c *client) run(ctx context.Context) {
	for ctx.Err() == nil {
		if nodes := c.w.alive(); len(nodes) > 0 && c.r.IntN(2) == 0 {
			c.w.history.look(nodes[c.r.IntN(len(nodes))], string(rune('a'+c.r.IntN(4))))
		}
		q := request{key: string(rune('a' + c.r.IntN(4)))}
		if c.r.IntN(3) > 0 && !c.w.quiet.Load() {
			c.next++
			q.text = fmt.Sprintf("%d.%d ", c.id, c.next)
		}
		n, h := c.home(q)
		if h == nil {
			c.sleep(ctx, 50)
			continue
		}
		c.ask(ctx, n, h, q)
		c.sleep(ctx, 30)
	}
}

func (c *client) sleep(ctx context.Context, ms int) {
	select {
	case <-ctx.Done():
	case <-time.After(time.Duration(1+c.r.IntN(ms*1000)) * time.Microsecond):
	}
}

// home is one of the nodes that lead as far as they know. Who writes knows the newest.
func (c *client) home(q request) (n *simNode, h *Leader) {
	var homes []*simNode
	for _, n := range c.w.alive() {
		if h := n.home(); h != nil {
			homes = append(homes, n)
		}
	}
	if len(homes) == 0 {
		return nil, nil
	}
	n = homes[c.r.IntN(len(homes))]
	if q.text != "" && c.r.IntN(20) > 0 {
		n = slices.MaxFunc(homes, func(a, b *simNode) int { return cmp.Compare(a.term(), b.term()) })
	}
	return n, n.home()
}

// ask makes one request and writes down what came of it.
func (c *client) ask(ctx context.Context, n *simNode, h *Leader, q request) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	op := porcupine.Operation{ClientId: c.id, Input: q, Call: c.w.history.ticket()}
	value, seq, err := c.do(ctx, h, q)
	if err != nil && (q.text == "" || seq == 0) {
		return // it did nothing
	}
	op.Return = c.w.history.ticket()
	// What a machine says after it lost its power, nobody hears.
	if err != nil || n.disk.dead.Load() {
		op.Return = math.MaxInt64
		op.Output = answer{}
	} else {
		op.Output = answer{value, true}
	}
	c.w.history.add(op)
}

func (c *client) do(ctx context.Context, h *Leader, q request) (value string, seq kv.Seq, err error) {
	if nodes := c.w.alive(); q.text == "" && len(nodes) > 0 && c.r.IntN(2) == 0 { // a read at a follower
		if n := nodes[c.r.IntN(len(nodes))].node.Load(); n != nil {
			ctx = WithAck(ctx, n.Ack())
		}
	}
	confirm := h.BeginRequest()
	if q.text == "" {
		c.sleep(ctx, 2) // others change something meanwhile
		err = h.View(ctx, func(r kv.Reader) error {
			v, _, err := r.Get([]byte(q.key))
			value = string(v)
			return err
		})
		if err == nil {
			err = confirm(ctx)
		}
		return value, 0, err
	}
	sync := c.r.IntN(2) == 0
	filler := make([]byte, c.r.IntN(3000))
	seq, err = h.Update(ctx, kv.UpdateOptions{Sync: sync}, func(tx kv.Tx) error {
		v, _, err := tx.Get([]byte(q.key))
		value = q.appended(string(v))
		tx.Put([]byte(q.key), []byte(value))
		tx.Put(fmt.Appendf(nil, "filler %d %d", c.id, c.next%20), filler)
		tx.Add([]byte("requests"), 1)
		return err
	})
	if err == nil && !sync {
		err = confirm(ctx)
	}
	return value, seq, err
}
