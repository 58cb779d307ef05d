package identity

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// StoreID identifies a store. Zero means unknown.
type StoreID [16]byte

// String is the id in 32 hexadecimal digits.
func (id StoreID) String() string { return hex.EncodeToString(id[:]) }

// Incarnation distinguishes clones of a store, which share its id. A new one is generated whenever a store is opened
// for writing. Zero means unknown, as in records of earlier releases.
type Incarnation [16]byte

// NewIncarnation returns a random incarnation.
func NewIncarnation() (i Incarnation) {
	rand.Read(i[:])
	return i
}

// String is the incarnation in 32 hexadecimal digits.
func (i Incarnation) String() string { return hex.EncodeToString(i[:]) }

// ParseIncarnation is the inverse of String. It returns fsapi.Corrupt for other text.
func ParseIncarnation(s string) (i Incarnation, err error) {
	b, err := hex.DecodeString(s)
	if err != nil || len(b) != len(i) || hex.EncodeToString(b) != s {
		return i, fsapi.Errorf(fsapi.Corrupt, "drive identity: malformed incarnation")
	}
	return Incarnation(b), nil
}

// Owner records which store owns a storage location. It is stored as text:
//
//	strake owner 2
//	store 0123456789abcdef0123456789abcdef
//	incarnation 0123456789abcdef0123456789abcdef
//	host "name"
//	since 2026-01-02T03:04:05Z
//	crc32c 89abcdef
//
// store is 32 lower-case hexadecimal digits, not all zero, and so is incarnation.
// host is a Go string literal in double quotes, as strconv.Quote makes it. Where no
// incarnation is known, the version is 1 and there is no line for it.
type Owner struct {
	Store       StoreID
	Incarnation Incarnation // of the store that last claimed the location
	Host        string      // its host name, for messages
	Since       time.Time   // time of the claim, to the second
}

// ownerVersion is the newest version of the text of an Owner.
const ownerVersion = 2

// AppendOwner appends the text form.
func AppendOwner(dst []byte, o Owner) []byte {
	start := len(dst)
	if o.Incarnation == (Incarnation{}) {
		dst = fmt.Appendf(dst, "strake owner %d\nstore %s\n", version, o.Store)
	} else {
		dst = fmt.Appendf(dst, "strake owner %d\nstore %s\nincarnation %s\n", ownerVersion, o.Store, o.Incarnation)
	}
	dst = fmt.Appendf(dst, "host %s\nsince %s\n", strconv.Quote(o.Host), o.Since.UTC().Truncate(time.Second).Format(time.RFC3339))
	return appendChecksum(dst, start)
}

// ParseOwner parses the text form. It returns the errors of Parse.
func ParseOwner(b []byte) (Owner, error) {
	var o Owner
	lines, v, err := parseVersions(b, ownerVersion, "owner")
	if err != nil {
		return o, err
	}
	if len(lines) != 3+v {
		return o, fsapi.Errorf(fsapi.Corrupt, "drive identity: %d lines of an owner, want %d", len(lines), 3+v)
	}
	store, err := hex.DecodeString(strings.TrimPrefix(lines[1], "store "))
	rest := lines[2:]
	if copy(o.Store[:], store); err == nil && v > 1 {
		o.Incarnation, err = ParseIncarnation(strings.TrimPrefix(lines[2], "incarnation "))
		rest = lines[3:]
	}
	if err == nil {
		o.Host, err = strconv.Unquote(strings.TrimPrefix(rest[0], "host "))
	}
	if err == nil {
		o.Since, err = time.Parse(time.RFC3339, strings.TrimPrefix(rest[1], "since "))
	}
	// Accept only the canonical encoding.
	if err != nil || o.Store == (StoreID{}) || !bytes.Equal(AppendOwner(nil, o), b) {
		return Owner{}, fsapi.Errorf(fsapi.Corrupt, "drive identity: malformed owner")
	}
	return o, nil
}

func (o Owner) sameIncarnation(p Owner) bool {
	return o.Store == p.Store && o.Incarnation == p.Incarnation
}

// CheckSameStore returns fsapi.Busy, with advice, if found is another store. where names the location in the error.
func (o Owner) CheckSameStore(found Owner, role Role, where string) error {
	if found.Store == o.Store {
		return nil
	}
	advice := "To get that store's files, run 'strake recover' or 'strake extract' with its recovery kit. " +
		"'strake drive add --take-over' uses the place for this store instead, and removes nothing from it"
	if role == Backup {
		advice = "If that store is gone for good, remove what is there"
	}
	return fsapi.Codef(fsapi.Busy, fsapi.CodeOtherStore,
		"%s belongs to another store (%s, claimed from host %s on %s), and there cannot be two stores in one place: give another directory, bucket or prefix. %s",
		where, found.Store, found.Host, found.Since.UTC().Format(time.DateOnly), advice)
}

// OpenRequest describes a store's attempt to open a location that it must own.
type OpenRequest struct {
	Owner       *Owner // the store
	Role        Role   // of the location
	Where       string // its name in errors
	TakeOver    bool   // claim it even from another store
	ReadOnly    bool   // change nothing, since another process writes to it
	BeforeClaim ClaimHook
}

// ClaimHook is called before an owner record is written. found is the previous owner: this store, the zero Owner, or any
// store in a takeover. It must persist what the store needs to recognize the location later, whether or not the write
// happens. An error leaves the location unchanged.
type ClaimHook func(ctx context.Context, found Owner) error

// Admit decides whether the store may open the location, given the result of reading its owner record. It returns
// fsapi.Busy if another store owns it, and fsapi.NotExist for a read-only open of an unowned one. If mustWrite is true, the
// caller must write o.Owner as the record.
func (o OpenRequest) Admit(ctx context.Context, found Owner, err error) (mustWrite bool, _ error) {
	switch {
	case errors.Is(err, fsapi.NotExist) && o.ReadOnly:
		return false, fsapi.Errorf(fsapi.NotExist, "%s belongs to no store yet", o.Where)
	case errors.Is(err, fsapi.NotExist) || o.TakeOver && !o.ReadOnly:
	case err != nil:
		return false, err
	default:
		if err := o.Owner.CheckSameStore(found, o.Role, o.Where); err != nil {
			return false, err
		}
	}
	if o.ReadOnly || err == nil && found.sameIncarnation(*o.Owner) {
		return false, nil
	}
	if err != nil {
		found = Owner{}
	}
	if o.BeforeClaim != nil {
		if err := o.BeforeClaim(ctx, found); err != nil {
			return false, err
		}
	}
	return true, nil
}

// VerifyOwner checks the owner record that was read back after writing it. It returns fsapi.Busy if another process won
// the race.
func (o OpenRequest) VerifyOwner(found Owner) error {
	if err := o.Owner.CheckSameStore(found, o.Role, o.Where); err != nil || found.sameIncarnation(*o.Owner) {
		return err
	}
	return fsapi.Codef(fsapi.Busy, fsapi.CodeTakenByClone, "%s was opened by another copy of this store at the same moment (from host %s): see that only one runs", o.Where, found.Host)
}

// Ownership tracks a store's right to a location that it has open. It ends permanently when another store, or a clone of this one,
// takes the location over. Drives verify it before mutations. Safe for concurrent use; a nil Ownership is always valid.
type Ownership struct {
	owner Owner
	where string
	now   func() time.Time
	read  func(context.Context) (Owner, error)

	lost atomic.Pointer[error] // set once another owner was found

	mu         sync.Mutex // never held during I/O
	verifiedAt time.Time  // guarded by mu
}

// NewOwnership tracks a location that owner has just verified as its own, or returns nil if owner is nil. where names
// the location. read returns its owner record, or fsapi.NotExist.
func NewOwnership(owner *Owner, where string, now func() time.Time, read func(context.Context) (Owner, error)) *Ownership {
	if owner == nil {
		return nil
	}
	return &Ownership{owner: *owner, where: where, now: now, read: read, verifiedAt: now()}
}

// TakeoverError returns fsapi.NoDevice if a takeover has been detected, with fsapi.CodeTakenByStore or
// fsapi.CodeTakenByClone. It does no I/O.
func (o *Ownership) TakeoverError() error {
	if o == nil {
		return nil
	}
	if lost := o.lost.Load(); lost != nil {
		return *lost
	}
	return nil
}

// Verify reads the owner record, unless it was verified less than age ago. It returns fsapi.NoDevice if the location
// has another owner or none, or the read's error.
func (o *Ownership) Verify(ctx context.Context, age time.Duration) error {
	if o == nil {
		return nil
	}
	now := o.now()
	o.mu.Lock()
	fresh := now.Sub(o.verifiedAt) < age && !now.Before(o.verifiedAt)
	o.mu.Unlock()
	if lost := o.TakeoverError(); lost != nil || fresh {
		return lost
	}
	found, err := o.read(ctx)
	switch {
	case errors.Is(err, fsapi.NotExist):
		return fsapi.Errorf(fsapi.NoDevice, "%s no longer belongs to a store: 'strake drive set NAME --take-over' gets it back", o.where)
	case err != nil:
		return err
	case found.sameIncarnation(o.owner):
		o.mu.Lock()
		o.verifiedAt = now
		o.mu.Unlock()
		return nil
	}
	lost := o.newTakeoverError(found)
	o.lost.Store(&lost)
	return lost
}

func (o *Ownership) newTakeoverError(found Owner) error {
	code, by, advice := fsapi.CodeTakenByStore, "taken over by another store", ""
	if found.Store == o.owner.Store {
		code, by = fsapi.CodeTakenByClone, "opened by another copy of this store"
		advice = ". The data directory or the machine was copied, or set back while it ran: see that only one of them runs; 'strake drive set --take-over' gets the drive back"
	}
	return fsapi.Codef(fsapi.NoDevice, code, "%s was %s (%s, from host %s on %s): this server no longer uses it%s",
		o.where, by, found.Store, found.Host, found.Since.UTC().Format(time.DateOnly), advice)
}
