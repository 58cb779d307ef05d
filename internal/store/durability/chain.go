package durability

import "math"

// Chain is a continuous-time Markov chain. It has the transient states 0 to n-1, starts in state 0, and has one
// absorbing state, called an end, for each cause of loss. The solver never subtracts, so a probability of 1e-40
// has as many correct digits as one of 0.5.
type Chain struct {
	n    int
	rate [][]float64 // [from][to]; to ≥ n is end to-n; the diagonal is unused
}

// NewChain returns a chain without transitions.
func NewChain(states, ends int) *Chain {
	c := &Chain{n: states, rate: make([][]float64, states)}
	for i := range c.rate {
		c.rate[i] = make([]float64, states+ends)
	}
	return c
}

// Move adds a transition between transient states. It ignores a transition from a state to itself.
func (c *Chain) Move(from, to int, rate float64) {
	if from != to {
		c.rate[from][to] += rate
	}
}

// End adds a transition to an absorbing state.
func (c *Chain) End(from, end int, rate float64) { c.rate[from][c.n+end] += rate }

// Solve returns the mean time to absorption, which is +Inf if the chain may never end, and the probability of
// each end. It eliminates one state after another without subtractions (Grassmann, Taksar, Heyman: "Regenerative
// analysis and steady state distributions for Markov chains", Operations Research 33, 1985).
func (c *Chain) Solve() (mean float64, ends []float64) {
	q := make([][]float64, c.n)
	// spent[i] is the mean duration of a stay in state i, including the eliminated states, times its exit rate.
	spent := make([]float64, c.n)
	for i := range q {
		q[i], spent[i] = append([]float64(nil), c.rate[i]...), 1
	}
	for s := c.n - 1; s > 0; s-- {
		out := c.exitRate(q[s], s)
		for i := range s {
			if q[i][s] == 0 {
				continue
			}
			share := q[i][s] / out // +Inf if s has no exit, and then so is the mean
			spent[i] += share * spent[s]
			for j := range q[i] {
				if (j < s || j >= c.n) && q[s][j] > 0 {
					q[i][j] += share * q[s][j]
				}
			}
		}
	}
	ends = q[0][c.n:]
	total := 0.0
	for _, r := range ends {
		total += r
	}
	if total == 0 || math.IsInf(spent[0], 1) {
		return math.Inf(1), make([]float64, len(ends))
	}
	for i := range ends {
		ends[i] /= total
	}
	return spent[0] / total, ends
}

// exitRate returns the total rate from state s to lower states and to ends. Higher states have been eliminated. row
// holds the rates of s.
func (c *Chain) exitRate(row []float64, s int) (sum float64) {
	for j, r := range row {
		if j < s || j >= c.n {
			sum += r
		}
	}
	return sum
}
