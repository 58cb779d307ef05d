package drives

import (
	"cmp"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/redundancy"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// readableLocked reports whether a drive's data can be read now. REQUIRES: mu held.
func (t *Table) readableLocked(id fsapi.DriveID) bool {
	return t.Set.State(id).Readable() && Healthy(t.watched[id]) && !t.unresponsiveLocked(id)
}

// Places returns, for each recorded drive, whether it is readable and its failure domains.
func (t *Table) Places() map[fsapi.DriveID]redundancy.DriveStatus {
	t.mu.Lock()
	defer t.mu.Unlock()
	at := make(map[fsapi.DriveID]redundancy.DriveStatus, len(t.recs))
	for id, rec := range t.recs {
		readable, counts := t.readableLocked(id), t.Guard.reconciled(id)
		at[id] = redundancy.DriveStatus{
			Available: readable && counts, Unverified: readable && !counts, Domain: cmp.Or(rec.Domain, id.String()),
			UnitNames: unitsLocked(t, &rec),
		}
	}
	// Drives fail together if they share a disk, a node or a named domain, also by way of a
	// third drive. The lowest name stands for all.
	for merged := true; merged; {
		merged = false
		first := map[string]string{} // by disk or node: the domain that stands for it
		for id, p := range at {
			if r := t.capacities[id]; r != nil && (first[r.failureUnit(t.Set)] == "" || p.Domain < first[r.failureUnit(t.Set)]) {
				first[r.failureUnit(t.Set)] = p.Domain
			}
		}
		renamed := map[string]string{}
		for id, p := range at {
			if r := t.capacities[id]; r != nil && first[r.failureUnit(t.Set)] < cmp.Or(renamed[p.Domain], p.Domain) {
				renamed[p.Domain], merged = first[r.failureUnit(t.Set)], true
			}
		}
		for id, p := range at {
			p.Domain = cmp.Or(renamed[p.Domain], p.Domain)
			at[id] = p
		}
	}
	return at
}

// failureUnit is what a drive is lost with: its disk, or the other node that it is on. The drives
// of this machine are not grouped, because without this machine there is no store.
func (r *capacity) failureUnit(set *blob.DriveSet) string {
	if r.node != "" {
		return "node " + r.node
	}
	return r.diskGroup(set)
}

// InDomains returns the names of the readable drives, by failure domain.
func (t *Table) InDomains() map[string][]string {
	by := map[string][]string{}
	at := t.Places()
	for id, p := range at {
		if p.Available || p.Unverified {
			by[p.Domain] = append(by[p.Domain], t.Label(id))
		}
	}
	for _, names := range by {
		slices.Sort(names)
	}
	return by
}

// GivenUp reports whether a drive is retired or being replaced, so that its absence is not reported
// as a problem. Data that only it held is reported separately.
func (t *Table) GivenUp(name string) bool {
	id := t.ByName(name)
	rec, _ := t.Record(id)
	return WantedState(rec) == drive.Retired || t.Successor(id) != 0
}

// unitsLocked returns the machine, rack and site of a drive. Outside a cluster, a NAS and a bucket with a local address
// outlive the machine, but not ThisSite. A bucket on loopback is where a directory is. REQUIRES t.mu.
func unitsLocked(t *Table, rec *meta.DriveRecord) [redundancy.UnitCount]string {
	in := t.o.Nodes.Within(rec)
	if rec.Kind == KindBucket && t.IsLocalBucket(rec.Where) {
		in = t.o.Nodes.Within(&meta.DriveRecord{Kind: KindDir})
	}
	switch r := t.capacities[rec.ID]; {
	case in[redundancy.Machine] == ThisMachine:
		if in[redundancy.Site] = ThisSite; r != nil && r.share != "" && !strings.HasPrefix(rec.Where, t.n.Dir.First().Path+"/") {
			in[redundancy.Machine] = ""
		}
	case rec.Kind == KindBucket && in[redundancy.Machine] == "" && Nearby(rec.Where) && MachineName(t) == ThisMachine:
		in[redundancy.Site] = ThisSite
	}
	return in
}
