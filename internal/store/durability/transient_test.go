package durability

import (
	"math"
	"math/bits"
)

// This file solves a Chain by a second method, against which the tests check Solve.

// Within is the probability that an end is reached within t. The chain is made
// discrete by a step so short that it rarely moves twice, by uniformization
// (Jensen 1953), and the step is doubled until it is t.
func (c *Chain) Within(t float64) float64 {
	fastest := 0.0
	for i, row := range c.rate {
		fastest = max(fastest, c.out(i, row))
	}
	if fastest == 0 {
		return 0
	}
	doublings := max(bits.Len64(uint64(fastest*t))+1, 1)
	p := c.step(math.Ldexp(t, -doublings), fastest)
	for range doublings {
		p = square(p)
	}
	return p[0][c.n]
}

func (c *Chain) out(self int, row []float64) (sum float64) {
	for j, r := range row {
		if j != self {
			sum += r
		}
	}
	return sum
}

// step is the matrix of probabilities after h, h*fastest ≤ 1: column n is any
// end. The sum over the number of moves is cut where it cannot be told from 0.
func (c *Chain) step(h, fastest float64) [][]float64 {
	n := c.n + 1
	jump := zeros(n) // of the uniformized chain
	for i, row := range c.rate {
		jump[i][i] = 1 - c.out(i, row)/fastest
		for j, r := range row {
			if j != i {
				jump[i][min(j, c.n)] += r / fastest
			}
		}
	}
	jump[c.n][c.n] = 1
	power, sum, weight := identity(n), zeros(n), math.Exp(-h*fastest)
	for k := 1; k <= 60; k++ {
		add(sum, power, weight)
		power, weight = multiply(power, jump), weight*h*fastest/float64(k)
	}
	return sum
}

func zeros(n int) [][]float64 {
	m := make([][]float64, n)
	for i := range m {
		m[i] = make([]float64, n)
	}
	return m
}

func identity(n int) [][]float64 {
	m := zeros(n)
	for i := range m {
		m[i][i] = 1
	}
	return m
}

func add(sum, m [][]float64, f float64) {
	for i := range m {
		for j := range m {
			sum[i][j] += f * m[i][j]
		}
	}
}

func multiply(a, b [][]float64) [][]float64 {
	m := zeros(len(a))
	for i := range a {
		for k, x := range a[i] {
			for j, y := range b[k] {
				m[i][j] += x * y
			}
		}
	}
	return m
}

func square(a [][]float64) [][]float64 { return multiply(a, a) }
