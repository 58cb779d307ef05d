package osfstest

import (
	"math/rand/v2"
	"path"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// This file has common rules for Fault. They are safe for concurrent use. A rule has its own call counter or
// random generator, so two Faults should not share one.

// FailNth fails call number n, counted from 1 over all calls, with err.
func FailNth(n int64, err error) Rule { return FailBetween("", "*", n, n, err) }

// FailOp fails with err every call that Match selects for op and glob.
func FailOp(op Op, glob string, err error) Rule {
	return func(c Call) Outcome {
		if Match(c, op, glob) {
			return Outcome{Err: err}
		}
		return Outcome{}
	}
}

// FailBetween numbers the calls that Match selects for op and glob, starting at 1, and fails those in [from,
// to] with err.
func FailBetween(op Op, glob string, from, to int64, err error) Rule {
	var count atomic.Int64
	return func(c Call) Outcome {
		if !Match(c, op, glob) {
			return Outcome{}
		}
		if n := count.Add(1); n >= from && n <= to {
			return Outcome{Err: err}
		}
		return Outcome{}
	}
}

// Match reports whether c is of kind op, and its path or base name matches glob as in path.Match. An empty op
// matches every kind. A malformed glob matches nothing.
func Match(c Call, op Op, glob string) bool {
	if op != "" && c.Op != op {
		return false
	}
	if glob == "*" {
		return true
	}
	whole, _ := path.Match(glob, c.Name)
	last, _ := path.Match(glob, path.Base(c.Name))
	return whole || last
}

// Odds configures Random. Probabilities range from 0 to 1.
type Odds struct {
	// Fail is the probability that a call of a kind in Ops fails with Err. A failed write is torn. An empty Ops
	// means all kinds, and a nil Err means EIO.
	Fail float64
	Ops  []Op
	Err  error
	// Flip is the probability that a read returns one inverted bit.
	Flip float64
	// Slow is the probability that a call is delayed by Delay.
	Slow  float64
	Delay time.Duration
}

// Random returns a rule that injects faults at random. The same seed and sequence of calls give the same faults.
func Random(seed uint64, o Odds) Rule {
	if o.Err == nil {
		o.Err = syscall.EIO
	}
	var mu sync.Mutex
	r := rand.New(rand.NewPCG(seed, 0))
	return func(c Call) Outcome {
		mu.Lock()
		defer mu.Unlock()
		var out Outcome
		if r.Float64() < o.Slow {
			out.Delay = o.Delay
		}
		if r.Float64() < o.Fail && (len(o.Ops) == 0 || slices.Contains(o.Ops, c.Op)) {
			out.Err = o.Err
			if c.Op == OpWrite && c.Len > 0 {
				out.Short = r.IntN(c.Len)
			}
		}
		if r.Float64() < o.Flip && c.Op == OpRead && c.Len > 0 {
			out.FlipBit = 1 + r.IntN(8*c.Len)
		}
		return out
	}
}
