package drives

import (
	"slices"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// CheckPolicy returns fsapi.Invalid if the recorded drives, reachable or not, cannot satisfy a policy
// that is to be set. effective is the policy that would result.
func (t *Table) CheckPolicy(own, effective policy.Policy) error {
	for _, c := range own.Copies {
		if n := t.onTier(c.Tier); n < c.WriteQuorum() {
			return fsapi.Errorf(fsapi.Invalid, "copies=%s needs at least %d drives of tier %s and there are %d: add some with 'strake drive add'",
				policy.Copies{c}, c.WriteQuorum(), c.Tier, n)
		}
	}
	if effective.Ack == policy.AckRemote && (own.Ack != "" || len(own.Copies) > 0) {
		return t.CheckRemoteAck(effective.Copies)
	}
	return nil
}

// Defaults returns policy.Default with one replica on the hottest tier that has a drive: a store may
// have only a NAS.
func (t *Table) Defaults() policy.Policy {
	p := policy.Default()
	for _, tier := range fsapi.Tiers() {
		if t.onTier(tier) > 0 {
			p.Copies = []policy.Copy{{Tier: tier, Replicas: 1}}
			break
		}
	}
	return p
}

// CheckRemoteAck returns fsapi.Invalid unless data with these copies is sure to reach a bucket, as
// ack=remote promises. That needs a copy that is not evictable, on a tier of buckets only.
func (t *Table) CheckRemoteAck(copies []policy.Copy) error {
	if !slices.ContainsFunc(t.records(), func(r meta.DriveRecord) bool { return r.Kind == KindBucket }) {
		return errNoBucket()
	}
	var why string
	for _, c := range copies {
		other, buckets := t.kindsOn(c.Tier)
		switch {
		case c.Evictable:
			why += "; " + policy.Copies{c}.String() + " may be evicted"
		case other != "":
			why += "; drive " + other + " of tier " + c.Tier + " is not a bucket"
		case !buckets:
			why += "; tier " + c.Tier + " has no drives"
		default:
			return nil
		}
	}
	return fsapi.Errorf(fsapi.Invalid, "ack=remote waits for a bucket, and with copies=%s data may never reach one%s: "+
		"name a tier of which all drives are buckets, as in copies=hot:1,cold:1, or choose ack=local",
		policy.Copies(copies), why)
}

// kindsOn names a drive of a tier that is not a bucket ("": none), and reports whether the tier has
// buckets. Retired drives do not count.
func (t *Table) kindsOn(tier string) (other string, buckets bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, rec := range t.recs {
		switch {
		case rec.Tier != tier || WantedState(rec) == drive.Retired:
		case rec.Kind == KindBucket:
			buckets = true
		case other == "" || rec.Name < other:
			other = rec.Name
		}
	}
	return other, buckets
}

// onTier counts the drives of a tier that are set to accept data.
func (t *Table) onTier(tier string) (n int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, rec := range t.recs {
		if rec.Tier == tier && WantedState(rec).Writable() {
			n++
		}
	}
	return n
}

func errNoBucket() error {
	return fsapi.Errorf(fsapi.Invalid, "ack=remote needs a bucket to wait for: add one with 'strake drive add NAME s3://BUCKET'")
}
