package rig

import "slices"

type cell struct{ system, row string }

// Results has a figure for each round, by system and row. Not for concurrent use.
type Results map[cell][]float64

// Add records the figure of one round.
func (r Results) Add(system, row string, v float64) {
	r[cell{system, row}] = append(r[cell{system, row}], v)
}

// Median is that of the rounds, or 0 if the row was not measured.
func (r Results) Median(system, row string) float64 {
	list := slices.Sorted(slices.Values(r[cell{system, row}]))
	if len(list) == 0 {
		return 0
	}
	return (list[(len(list)-1)/2] + list[len(list)/2]) / 2
}
