package objectmeta

import (
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Action is what an Edit does to its version.
type Action uint8

// The actions. Storing a record or an implicit marker only pins an id that clients already see, so it is skipped if
// retention or a lack of space prevents it.
const (
	Retire      Action = iota + 1 // move the current version into history, as its Name
	Promote                       // move a noncurrent version to the key
	Remove                        // delete its file
	StoreMarker                   // create the file of a delete marker
	StoreRecord                   // rewrite its record
	RenameToID                    // make a derived id the file's name
	Require                       // change nothing; outside a transaction, check that it has not moved
)

// Edit is one step of a change to the versions of a key.
type Edit struct {
	Action Action
	*Version
}

// NewMarker returns a delete marker with a name, a time and the other fields of rec.
func NewMarker(name string, at time.Time, rec Record) *Version {
	rec.IsDeleteMarker = true
	rec.SetVersion(name)
	return &Version{Attr: fsapi.Attr{Type: fsapi.TypeRegular, Mtime: at}, Record: rec, ID: VersionID(name), Name: name, Noncurrent: true}
}

// Plan returns the edits of a version operation, in order. current has passed Identify, or for a deletion
// IdentifyBeside. It is nil if the key has none. Plan returns fsapi.Precondition if the conditions of op do not hold.
//
// The edits never change the id or order of a remaining version, and leave the newest one current unless it is a delete
// marker.
func (h *History) Plan(op *vfs.Op, current *Version, now time.Time) ([]Edit, error) {
	if op.Kind == vfs.OpDeleteVersion {
		return h.planDelete(op, current)
	}
	if !ImportableID(op.Target) {
		return nil, fsapi.Errorf(fsapi.Invalid, "%q is not a valid version id", op.Target)
	}
	if err := checkPreconditions(op, current); err != nil {
		return nil, err
	}
	null := op.Target == NullVersion
	newest, edits, err := h.Supersede(current == nil, null)
	if current.IsPreserved(null) {
		newest, edits = current.Name, append(edits, Edit{Retire, current})
	} else if current != nil && op.Kind == vfs.OpPutDeleteMarker {
		edits = append(edits, Edit{Remove, current})
	}
	if op.Kind == vfs.OpPutDeleteMarker {
		if op.Set.Mtime != nil {
			now = *op.Set.Mtime
		}
		edits = append(edits, Edit{StoreMarker, NewMarker(NameForID(now, newest, op.Target), now, Parse(op.Data))})
	}
	return edits, err
}

// checkPreconditions evaluates the conditions of op on the version that it replaces or deletes, which may be nil.
func checkPreconditions(op *vfs.Op, v *Version) error {
	ok := op.IfIno == 0 && op.IfChange == 0
	if v != nil {
		ok = !op.IfAbsent && (op.IfIno == 0 || op.IfIno == v.Attr.Ino) && (op.IfChange == 0 || op.IfChange == v.Attr.Change)
		ok = ok && (v.Noncurrent || !v.Record.IsFolder || op.Kind == vfs.OpPutVersion) // a folder is deleted by removing its record
	}
	if !ok {
		return fsapi.Errorf(fsapi.Precondition, "the versions of %s are not as the request expects", op.To)
	}
	return nil
}

// Supersede returns the edits that prepare history for a new version, and the name that this must sort before, if any.
// deleted means that the key had no current version, and null that the new one replaces the null version.
func (h *History) Supersede(deleted, null bool) (newest string, edits []Edit, err error) {
	first, err := h.Newest(deleted)
	if err != nil || first == nil {
		return "", nil, err
	}
	if null {
		edits, err = h.planDropNull()
	}
	if first.HiddenVersion != nil {
		edits = slices.Insert(edits, 0, Edit{StoreMarker, first})
	}
	return first.Name, edits, err
}

// planDropNull removes the noncurrent null version, and renames older ones so that none of them inherits its id.
func (h *History) planDropNull() (edits []Edit, err error) {
	if null, err := h.find(NullVersion); null == nil {
		return nil, err
	}
	err = h.scan("", false, false, func(v *Version) bool {
		if v.ID == NullVersion {
			edits = append(edits, Edit{Remove, v})
		} else if v.ID != VersionID(v.Name) {
			edits = append(edits, Edit{RenameToID, v})
		}
		return true
	})
	return edits, err
}

// planDelete plans an OpDeleteVersion. It stores the ids that depend on the deleted version first. Otherwise another
// version would take over its id, and a client that repeats the request would delete that too.
func (h *History) planDelete(op *vfs.Op, current *Version) (edits []Edit, err error) {
	victim := current
	if current == nil || current.ID != op.Target {
		if victim, err = h.Find(current == nil, op.Target); err != nil {
			return nil, err
		}
	}
	if err := checkPreconditions(op, victim); err != nil || victim == nil {
		return nil, err
	}
	var next *Version // the newest stored version that remains in history
	err = h.Each(current == nil, func(v *Version) bool {
		switch {
		case victim.Noncurrent && v.Name == victim.Name:
		case v.HiddenVersion != nil:
			edits = append(edits, Edit{StoreMarker, v})
		default:
			next = v
		}
		return next == nil
	})
	if err != nil {
		return nil, err
	}
	if victim.Noncurrent && current != nil {
		edits = append(edits, pinID(current)...)
	}
	if victim.HiddenVersion == nil {
		edits = append(edits, Edit{Remove, victim})
	}
	edits = append(edits, planPromotion(victim, current, next)...)
	if !victim.Noncurrent || victim.ID != NullVersion {
		return edits, nil
	}
	nulls, err := h.planDropNull()
	promoted := edits[len(edits)-1].Action == Promote
	return append(edits, slices.DeleteFunc(nulls, func(e Edit) bool { return e.Action == Remove || promoted && e.Name == next.Name })...), err
}

// planPromotion makes next current if only victim has hidden it. Otherwise it requires the version that still hides it: two
// concurrent deletions would each leave the promotion to the other.
func planPromotion(victim, current, next *Version) []Edit {
	switch {
	case victim.Noncurrent && !victim.Record.IsDeleteMarker:
		return nil
	case victim.Noncurrent && current != nil:
		return []Edit{{Require, current}}
	case next == nil:
		return nil
	case next.Record.IsDeleteMarker || victim.Noncurrent && next.Name < victim.Name:
		return []Edit{{Require, next}}
	}
	return append(pinID(next), Edit{Promote, next})
}

// pinID stores the id of v in its record, where a current version has it, unless it is there already.
func pinID(v *Version) []Edit {
	if VersionID(v.Record.VersionOf(&v.Attr)) == v.ID {
		return nil
	}
	pinned := *v
	pinned.Record.SetVersion(v.ID)
	if v.Noncurrent && VersionID(v.Name) == v.ID { // an imported id is valid only with its order
		pinned.Record.SetVersion(v.Name)
	}
	return []Edit{{StoreRecord, &pinned}}
}
