package main

import (
	"fmt"
	"io"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/inert"
)

type clusterCheckCmd struct{}

// Run exits as status --check does.
func (c *clusterCheckCmd) Run(g *globals) error {
	v, err := client.Invoke(g.ctx, g.client(), apiv1.CheckCluster, api.Empty{})
	if err != nil {
		return exitError{exitLost, err}
	}
	if err := g.out.value(v, func(w io.Writer) { printClusterCheck(w, &v) }); err != nil {
		return err
	}
	return healthExit(v.Health)
}

func printClusterCheck(w io.Writer, v *api.ClusterCheck) {
	switch v.Health {
	case api.HealthOK:
		fmt.Fprintln(w, "any one node may fail: files stay available, and nothing is lost")
	case api.HealthAttention:
		fmt.Fprintln(w, "something should be fixed before the next failure")
	default:
		fmt.Fprintln(w, "some data cannot be read now")
	}
	for _, f := range v.Findings {
		mark := "problem"
		if f.Level == "info" {
			mark = "note"
		}
		inert.Fprintf(w, "\n%s: %s\n  %s\n", mark, f.Text, f.Remedy)
	}
	if len(v.Losses) == 0 { // only the leader knows them
		return
	}
	var t [][]any
	for i := range v.Losses {
		l := &v.Losses[i]
		files := "available"
		if l.CausesOutage {
			files = "unavailable"
		}
		again := "yes"
		if l.Obstacle != "" {
			again = "no"
		}
		t = append(t, []any{l.Kind + " " + l.Name, files, size(l.Unreadable.Bytes), size(l.Unprotected.Bytes), again})
	}
	fmt.Fprintln(w)
	rows(w, []any{"IF THIS FAILS", "ALL FILES", "UNREADABLE", "WITHOUT REDUNDANCY", "CAN BE REBUILT"}, t)
}
