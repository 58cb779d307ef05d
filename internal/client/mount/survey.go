package mount

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// Report is the state of a running mount, or of what an ended one has left.
type Report struct {
	Dir     string `json:"dir"`             // the mount point
	Source  string `json:"source"`          // the server and the volume, for people
	Store   string `json:"store,omitempty"` // as in api.StoreHeader
	User    string `json:"user,omitempty"`
	Spool   string `json:"spool,omitempty"` // "": the mount has none
	Mounted bool   `json:"mounted"`
	// Saved means that a sync has just succeeded. It is false if none was asked for.
	Saved   bool              `json:"saved,omitempty"`
	Error   string            `json:"error,omitempty"` // why a running mount could not be asked
	Changes api.OfflineStatus `json:"changes"`
	Laptop  bool              `json:"-"` // it has Options.Offline
}

// NeedsAttention reports whether the user must act. A running mount that only waits for its server needs none.
func (r *Report) NeedsAttention() bool {
	c := &r.Changes
	return hasLosses(c) || c.UnsentError != "" || c.DiskError != "" && r.Spool != "" || !r.Mounted && hasUnsent(c)
}

// Survey reports on the running mounts, and on the orphans that are not empty. With flush, each mount first tries to
// save everything. Survey needs no server, and returns within a few seconds.
func (p Places) Survey(ctx context.Context, flush bool) []Report {
	var records []record
	for _, s := range p.spools() {
		r, err := s.record() // a spool with a damaged record is reported without its mount point
		if r.Link = ""; err != nil {
			r.Link = p.linkTo(s)
		}
		records = append(records, r)
	}
	for _, r := range socketRecords() {
		isListed := r.Spool != "" && slices.ContainsFunc(records, func(o record) bool { return o.Spool == r.Spool })
		if !isListed && r.NetNS == namespace("net") && r.Data == p.Data {
			records = append(records, r)
		}
	}
	reports := make([]Report, len(records))
	var asking sync.WaitGroup
	for i := range records {
		asking.Go(func() { reports[i] = records[i].report(ctx, flush) })
	}
	asking.Wait()
	return slices.DeleteFunc(reports, func(r Report) bool { return !r.Mounted && !r.NeedsAttention() })
}

// linkTo returns the symlink by which a spool was found, or "".
func (p Places) linkTo(s spool) string {
	for _, r := range p.roots {
		link := filepath.Join(r.dir, filepath.Base(s.file(recordSuffix)))
		if _, err := os.Readlink(link); err == nil {
			return link
		}
	}
	return ""
}

func (r *record) report(ctx context.Context, flush bool) Report {
	out := Report{Dir: r.Dir, Source: r.Source, Store: r.Identity.Store, User: r.Identity.User, Spool: string(r.Spool), Laptop: r.Laptop}
	s := spool(r.Spool)
	hasOwnerLock := s != "" && !r.Laptop
	if hasOwnerLock && s.isOrphan() { // its socket may be a later mount's by now
		out.Changes = s.status()
		if r.Link != "" && !osfs.Exists(osfs.OS{}, s.file(recordSuffix)) {
			out.Changes.UnsentError = fmt.Sprintf("the spool %s is missing: mount its disk, or delete %s if that is gone", s, r.Link)
		}
		return out
	}
	request := statusRequest
	if flush {
		request = stateRequest
	}
	ctx, cancel := context.WithTimeout(ctx, 2*saveTimeout)
	defer cancel()
	state, err := ask(ctx, r.Socket, r.Dir, request)
	out.Mounted = hasOwnerLock || !errors.Is(err, fsapi.NotExist)
	if err == nil && state.Spool == r.Spool {
		out.Saved, out.Changes = state.Saved, state.Changes
		if !state.Saving && !state.Changes.Away && !out.NeedsAttention() { // nothing else would show why a sync has failed
			out.Changes.UnsentError = state.Error
		}
		return out
	}
	if s != "" {
		out.Changes = s.status()
	}
	if out.Mounted {
		out.Error = "its process does not answer, or waits for its server after an unmount"
		out.Changes.Lost = nil // it may still save what the disk marks as being at risk
	}
	return out
}

// describe names, in one line, the files of a spool that the server lacks. It returns "" if there are none.
func describe(s spool, st *api.OfflineStatus) string {
	var parts []string
	if st.UnsentFiles > 0 {
		parts = append(parts, fmt.Sprintf("the changes of %s are kept in %s, and the next mount of the volume sends them", someOf(st.UnsentPaths), s))
	}
	if st.UnsentError != "" {
		parts = append(parts, st.UnsentError)
	}
	if len(st.Refused) > 0 {
		parts = append(parts, "the server does not have "+someOf(st.Refused))
	}
	if len(st.LostFiles) > 0 {
		parts = append(parts, "changes of "+someOf(st.LostFiles)+" are lost")
	}
	if len(st.Lost) > 0 {
		parts = append(parts, "changes may be lost: read "+someOf(st.Lost))
	}
	return strings.Join(parts, "; ")
}

// someOf quotes the first few paths.
func someOf(paths []string) string {
	const shown = 10
	if len(paths) > shown {
		return fmt.Sprintf("%q and more", paths[:shown])
	}
	return fmt.Sprintf("%q", paths)
}
