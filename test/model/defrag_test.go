//go:build linux

package model

import (
	"context"
	"fmt"
	"net/http"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
)

// fragment overwrites a file in many small pieces, each with an fsync, as a database does.
func fragment(w *world, s step) error {
	const pieces, piece = 12, 3000
	for i := range pieces {
		p := s
		p.off, p.size, p.salt, p.how = i*(piece+i%2*100), piece, s.salt+(i+1)<<20, synced
		if err := patch(w, p); err != nil {
			return err
		}
	}
	return nil
}

// defrag has all files defragmented, which nobody may notice.
func defrag(w *world, _ step) error {
	j, err := client.Call[api.Job](context.Background(), w.front.api, http.MethodPost, "/v1/admin/jobs", api.JobStart{Kind: "defrag"})
	if err != nil {
		return err
	}
	w.await("defragmentation ends", func() error {
		now, err := get[api.Job](w, "/v1/admin/jobs/show", api.JobID{ID: j.ID})
		if err == nil && now.State != "done" {
			err = fmt.Errorf("the job is %s: %s", now.State, now.Error)
		}
		return err
	})
	if err := collect(w, step{}); err != nil {
		return err
	}
	return readBack(w)
}
