package identity

import (
	"cmp"
	"path"

	"github.com/strakefs/strake/internal/core/ditto"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Records are the identity and the owner of a storage location, each of which it has twice (D27).
type Records struct{ Identity, Owner ditto.File }

// RecordsIn describes the records in a directory of s. It does no I/O.
func RecordsIn(s ditto.Store, dir string) Records {
	return Records{
		Identity: ditto.File{Store: s, Name: path.Join(dir, "drive"), Valid: ditto.ParsedBy(Parse)},
		Owner:    ditto.File{Store: s, Name: path.Join(dir, "owner"), Valid: ditto.ParsedBy(ParseOwner), Newer: claimedLater},
	}
}

// claimedLater recognizes an owner record that fell back to an earlier claim of the same store. A wrong clock cannot lift a
// fence: an Ownership goes by the first copy, and the drive's generation reveals a clone.
func claimedLater(second, first []byte) bool {
	a, _ := ParseOwner(first) // both are valid
	b, _ := ParseOwner(second)
	return a.Store == b.Store && b.Since.After(a.Since)
}

// Check returns the damaged copies at a location that is open as drive id, and with repair rewrites them. It fails unless the
// records show that drive, and mine as its owner if that is not nil.
func (r Records) Check(id fsapi.DriveID, mine *Owner, repair bool) ([]ditto.Finding, error) {
	r.Owner.Newer = nil // never undo a takeover that is half written
	identity, owner := r.Identity.Load(), r.Owner.Load()
	if err := cmp.Or(identity.Err, owner.Err); fsapi.IsInaccessible(err) {
		return nil, err
	}
	found, err := Parse(identity.Data)
	claim, _ := ParseOwner(owner.Data) // zero after an error
	if err != nil || found.ID != id || mine != nil && !claim.sameIncarnation(*mine) {
		return nil, fsapi.Errorf(fsapi.NoDevice, "drive %s is unavailable, or was replaced or taken over", id)
	}
	return append(identity.Check(repair), owner.Check(repair)...), nil
}

// HoldsData reports whether a location has segments or shards, given a function that says if any name begins with a prefix.
func HoldsData(has func(prefix string) bool) bool { return has("seg/") || has("shd/") }

// RestoreIdentity makes a location that has lost both copies of its identity the drive id again. Nothing on it proves which
// drive it was, so this needs a takeover, and an owner record of the same store. If that is lost too, holdsData must show that the
// location is no empty mount point; it is called only then. Otherwise RestoreIdentity does nothing.
func (o OpenRequest) RestoreIdentity(r Records, id fsapi.DriveID, holdsData func() bool) error {
	if !o.TakeOver || o.ReadOnly || o.Owner == nil || id == 0 || !fsapi.IsDamage(r.Identity.LoadFirst().Err) {
		return nil
	}
	owner := r.Owner.LoadFirst()
	found, _ := ParseOwner(owner.Data) // zero after an error
	if ours := found.Store == o.Owner.Store || fsapi.IsDamage(owner.Err) && holdsData(); !ours {
		return nil
	}
	err := r.Identity.Write(Append(nil, Identity{ID: id, Created: o.Owner.Since, Role: o.Role}))
	return fsapi.Wrap(fsapi.IO, err, "restore the identity of "+o.Where)
}

// DamageError describes an identity of which no copy is intact.
func DamageError(where string, err error) error {
	return fsapi.Errorf(fsapi.Corrupt, "%s: %w. If the right disk or bucket is there, 'strake drive set NAME --take-over' writes its identity again", where, err)
}
