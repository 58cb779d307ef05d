package member

import (
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	certificates "github.com/strakefs/strake/internal/auth/authority"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/sealed"
)

// Records is where the leader keeps its table: the settings in the metadata.
type Records interface {
	// SettingJSON decodes a record into v. what names it in errors.
	SettingJSON(ctx context.Context, name, what string, v any) (found bool, err error)
	// PutSettingJSON sets a record, durably when it returns. It has at most 64 KiB.
	PutSettingJSON(ctx context.Context, name string, v any) error
}

// tableSetting is the record's name.
const tableSetting = "cluster"

// sealInfo separates the key that encrypts the CA's key from others derived from the store key.
const sealInfo = "strake cluster authority v1"

// These limits keep the table within the size of one setting.
const (
	maxMembers = 100
	maxRemoved = 50
	maxInvites = 50
)

// tableRecord is the table as it is stored, as JSON. It is not changed in place.
type tableRecord struct {
	FormatVersion int            `json:"form"` // 1
	ID            ClusterID      `json:"id"`
	Authority     []byte         `json:"authority"` // its certificate, DER
	Key           []byte         `json:"key"`       // PKCS #8, sealed: 16 bytes of salt, then AES-256-GCM with package sealed's Cipher
	Term          uint64         `json:"term"`      // of the current or last leader
	LastNodeID    NodeID         `json:"last"`      // highest node number assigned
	Members       []Member       `json:"members"`
	Removed       []Member       `json:"gone,omitempty"` // newest last; kept to give them a clear error
	Invites       []inviteRecord `json:"invites,omitempty"`
	Rules         Rules          `json:"rules,omitzero"`
	Map           MapVersion     `json:"map,omitzero"`      // in a further group: the last cluster map applied
	Lineage       *Lineage       `json:"lineage,omitempty"` // nil: the era of Term names the history
}

const recordVersion = 1

// Member is a node of the cluster.
type Member struct {
	NodeID         NodeID     `json:"number"`
	Name           string     `json:"name"`
	Leader         bool       `json:"home,omitempty"`
	Voter          bool       `json:"voter,omitempty"`   // it replicates the metadata, and can lead
	Learner        bool       `json:"learner,omitempty"` // it replicates the metadata for reads only
	Address        string     `json:"address"`           // HOST:PORT where it is reached
	Site           string     `json:"site,omitempty"`
	Rack           string     `json:"rack,omitempty"`
	KeyFingerprint string     `json:"key,omitempty"` // fingerprint; empty for a leader without a Membership
	Role           Role       `json:"role,omitempty"`
	Keyless        bool       `json:"keyless,omitempty"` // it was invited as a storage node, and cannot be named as a voter
	AdminState     AdminState `json:"duty,omitempty"`
	// Replaces is the dead node that this one has replaced. It is cleared once that node's lost drives are forgotten.
	Replaces NodeID `json:"replaces,omitempty"`
	// Replica, unless it is 0, stands for the node in Raft IDs. Groups of releases before 0.23.0 numbered their nodes
	// themselves, and their logs keep those numbers.
	Replica NodeID `json:"replica,omitempty"`
	// Incarnation counts how often the node had to rejoin Raft with empty state, after losing its metadata or its vote.
	// It only grows.
	Incarnation uint32    `json:"life,omitempty"`
	Joined      time.Time `json:"joined"`
	// NFS4 is set in every stored record: a leader of 0.17.0 offers NFS version 4 only if all members have it.
	NFS4 bool `json:"nfs4,omitempty"`
}

// Find returns a node's entry in list, or the zero Member.
func Find(list []Member, n NodeID) Member {
	for i := range list {
		if list[i].NodeID == n {
			return list[i]
		}
	}
	return Member{}
}

// Where returns the members of list that match.
func Where(list []Member, match func(Member) bool) []Member {
	return slices.DeleteFunc(slices.Clone(list), func(m Member) bool { return !match(m) })
}

// Voters returns the members of list that vote.
func Voters(list []Member) []Member { return Where(list, func(m Member) bool { return m.Voter }) }

// Names returns the names of the members of list, in its order.
func Names(list []Member) (names []string) {
	for i := range list {
		names = append(names, list[i].Name)
	}
	return names
}

// inviteRecord is the stored state of an Invite.
type inviteRecord struct {
	ID             string    `json:"id"`     // hexadecimal
	SecretHash     string    `json:"secret"` // SHA-256 of it, hexadecimal
	Expires        time.Time `json:"ends"`
	UsedBy         NodeID    `json:"by,omitempty"`  // the node that joined with it
	KeyFingerprint string    `json:"key,omitempty"` // fingerprint of that node's key
	Grant
}

// Table is the leader's record of the members, invites and CA. It is empty until Create. A change becomes visible only
// after it is durable. Safe for concurrent use.
type Table struct {
	records  Records
	storeKey []byte
	clock    clock.Clock

	updateMu sync.Mutex // serializes updates
	current  atomic.Pointer[tableRecord]
	ca       atomic.Pointer[authority]
	identity atomic.Pointer[Identity]
	level    atomic.Pointer[levelRecord] // changed under updateMu
}

// OpenTable reads the table. storeKey encrypts the CA's key in it.
func OpenTable(ctx context.Context, r Records, storeKey []byte, c clock.Clock) (*Table, error) {
	t := &Table{records: r, storeKey: storeKey, clock: c}
	if err := t.readLevel(ctx); err != nil {
		return nil, err
	}
	var rec tableRecord
	if found, err := r.SettingJSON(ctx, tableSetting, "the table of the cluster", &rec); err != nil {
		return nil, err
	} else if !found {
		return t, nil
	}
	if rec.FormatVersion != recordVersion {
		return nil, fsapi.Errorf(fsapi.NotSupported,
			"the table of the cluster has format version %d, which this release does not know; use a newer one", rec.FormatVersion)
	}
	a, err := t.unsealAuthority(&rec)
	if err != nil {
		return nil, err
	}
	t.install(&rec, a)
	return t, nil
}

// install publishes a record and its CA, and derives the leader's identity from them.
func (t *Table) install(r *tableRecord, a *authority) {
	i := &Identity{Cluster: r.ID, NodeID: r.leader().NodeID, root: a.cert, clock: t.clock}
	i.issue = func() (*tls.Certificate, error) {
		if a.key == nil {
			return nil, fsapi.Errorf(fsapi.NoDevice, "this node has no cluster map yet")
		}
		key, err := certificates.NewKey()
		if err != nil {
			return nil, err
		}
		return a.issueTLS(i, key, true)
	}
	i.SetClaim(t.Claim)
	t.ca.Store(a)
	t.identity.Store(i)
	t.current.Store(r)
}

func (t *Table) sealAuthority(r *tableRecord, a *authority) (err error) {
	var der []byte // none in a further group, where the seal only proves the store key
	if a.key != nil {
		if der, err = x509.MarshalPKCS8PrivateKey(a.key); err != nil {
			return fsapi.Wrap(fsapi.Other, err, "encode the key of the cluster's authority")
		}
	}
	salt := make([]byte, 16, 16+len(der)+16)
	rand.Read(salt)
	r.Authority = a.cert.Raw
	r.Key = sealed.Cipher(t.storeKey, salt, sealInfo).Seal(salt, sealed.Nonce(0, true), der, r.ID[:])
	return nil
}

func (t *Table) unsealAuthority(r *tableRecord) (*authority, error) {
	cert, err := x509.ParseCertificate(r.Authority)
	if err != nil || len(r.Key) < 16 {
		return nil, fsapi.Errorf(fsapi.Corrupt, "the cluster's authority is damaged: %w", err)
	}
	der, err := sealed.Cipher(t.storeKey, r.Key[:16], sealInfo).Open(nil, sealed.Nonce(0, true), r.Key[16:], r.ID[:])
	if err != nil {
		return nil, fsapi.Wrap(fsapi.Corrupt, err, "open the key of the cluster's authority")
	}
	if len(der) == 0 {
		return &authority{cert: cert}, nil
	}
	key, err := x509.ParsePKCS8PrivateKey(der)
	if err != nil {
		return nil, fsapi.Wrap(fsapi.Corrupt, err, "read the key of the cluster's authority")
	}
	if k, ok := key.(*ecdsa.PrivateKey); ok && k.PublicKey.Equal(cert.PublicKey) {
		return &authority{cert, k}, nil
	}
	return nil, fsapi.Errorf(fsapi.Corrupt, "the key of the cluster's authority does not match its certificate")
}

// updateRecord applies fn to a copy of the record, and if that differs, stores and then publishes it.
func (t *Table) updateRecord(ctx context.Context, fn func(r *tableRecord) error) error {
	t.updateMu.Lock()
	defer t.updateMu.Unlock()
	current := t.current.Load()
	if current == nil {
		return errNoCluster
	}
	next := *current
	next.Members, next.Removed, next.Invites = slices.Clone(current.Members), slices.Clone(current.Removed), slices.Clone(current.Invites)
	if err := fn(&next); err != nil || reflect.DeepEqual(&next, current) {
		return err
	}
	if err := t.storeRecord(ctx, &next); err != nil {
		return err
	}
	t.current.Store(&next)
	return nil
}

var errNoCluster = fsapi.Errorf(fsapi.NotExist, "this server is in no cluster: 'strake cluster init' makes one")

func (t *Table) storeRecord(ctx context.Context, r *tableRecord) error {
	for i := range r.Members {
		r.Members[i].NFS4 = true
	}
	return fsapi.Wrap(fsapi.IO, t.records.PutSettingJSON(ctx, tableSetting, r), "store the table of the cluster")
}

// Create creates the cluster with first as its leader. It returns fsapi.Exist if there is one.
func (t *Table) Create(ctx context.Context, first Member) error {
	if err := config.CheckNodeName(first.Name); err != nil {
		return err
	}
	t.updateMu.Lock()
	defer t.updateMu.Unlock()
	if t.current.Load() != nil {
		return fsapi.Errorf(fsapi.Exist, "this server is the leader of a cluster already: 'strake cluster invite' lets other machines join")
	}
	now := t.clock.Now()
	first.NodeID, first.Leader, first.Joined = 1, true, now.UTC().Truncate(time.Second)
	r := &tableRecord{FormatVersion: recordVersion, LastNodeID: 1, Term: 1, Members: []Member{first}}
	rand.Read(r.ID[:])
	a, err := newAuthority(r.ID, now)
	if err != nil {
		return err
	}
	if err := t.sealAuthority(r, a); err != nil {
		return err
	}
	if err := t.storeRecord(ctx, r); err != nil {
		return err
	}
	t.install(r, a)
	return nil
}

// record returns the current record, which is empty if there is no cluster.
func (t *Table) record() *tableRecord { return cmp.Or(t.current.Load(), &tableRecord{}) }

// Identity returns the leader's identity, or nil if there is no cluster.
func (t *Table) Identity() *Identity { return t.identity.Load() }

// Members returns the members in the order in which they joined, or nil if there is no cluster.
func (t *Table) Members() []Member { return slices.Clone(t.record().Members) }

func (r *tableRecord) leader() Member { return r.Members[slices.IndexFunc(r.Members, isLeader)] }

func isLeader(m Member) bool { return m.Leader }

// Leader returns this node's entry. ok is false if there is no cluster.
func (t *Table) Leader() (m Member, ok bool) {
	if r := t.current.Load(); r != nil {
		return r.leader(), true
	}
	return m, false
}

// ByName returns the member with that name, or fsapi.NotExist.
func (t *Table) ByName(name string) (Member, error) {
	r := t.current.Load()
	if r == nil {
		return Member{}, errNoCluster
	}
	if i := slices.IndexFunc(r.Members, func(m Member) bool { return m.Name == name }); i >= 0 {
		return r.Members[i], nil
	}
	return Member{}, fsapi.Errorf(fsapi.NotExist, "there is no node named %q: 'strake cluster status' lists them", name)
}

// Admit returns fsapi.Unauthorized unless the caller's number and key match a current member.
func (t *Table) Admit(c Caller) error {
	r := t.current.Load()
	if r == nil {
		return errNoCluster
	}
	is := func(m Member) bool { return m.NodeID == c.NodeID && m.KeyFingerprint == c.KeyFingerprint }
	switch {
	case c.NodeID == 0:
		return fsapi.Errorf(fsapi.Unauthorized, "this machine is not a node of the cluster: join it with 'strake cluster join'")
	case slices.ContainsFunc(r.Members, is):
		return nil
	case slices.ContainsFunc(r.Removed, is):
		return fsapi.Errorf(fsapi.Unauthorized, "this node was removed from the cluster: to rejoin, run 'strake cluster join' with a new invite")
	}
	return fsapi.Errorf(fsapi.Unauthorized, "the cluster does not know this node (number %d): join again with a new invite", c.NodeID)
}

// RaiseTerm stores and returns a fencing term greater than both the last term and above. A drive that has seen it
// refuses older terms (fencing, D7). It returns 0 if there is no cluster.
func (t *Table) RaiseTerm(ctx context.Context, above uint64) (term uint64, err error) {
	if t.current.Load() == nil {
		return 0, nil
	}
	err = t.updateRecord(ctx, func(r *tableRecord) error {
		if EraOf(above) > EraOf(r.Term) {
			r.Lineage = new(r.lineage()) // the history keeps its name
		}
		r.Term = max(r.Term, above) + 1
		term = r.Term
		return nil
	})
	return term, err
}

// LastNodeID returns the highest number that a node has had.
func (t *Table) LastNodeID() NodeID { return t.record().LastNodeID }

// Term returns the latest fencing term, or 0 if there is no cluster.
func (t *Table) Term() uint64 { return t.record().Term }

// Update applies fn to a member, and stores the table if that changed it.
func (t *Table) Update(ctx context.Context, n NodeID, fn func(m *Member)) error {
	return t.updateRecord(ctx, func(r *tableRecord) error {
		i := r.indexOf(n)
		if i < 0 {
			return fsapi.Errorf(fsapi.NotExist, "node %d is not a member", n)
		}
		fn(&r.Members[i])
		return nil
	})
}

// Remove removes a member that is neither leader nor voter. The caller must close its connections.
func (t *Table) Remove(ctx context.Context, n NodeID) error {
	return t.updateRecord(ctx, func(r *tableRecord) error {
		i := r.indexOf(n)
		switch {
		case i < 0:
			return fsapi.Errorf(fsapi.NotExist, "node %d is not a member", n)
		case r.Members[i].Leader:
			return fsapi.Errorf(fsapi.Invalid, "%s is the leader, and cannot be removed: if there are other voters, "+
				"first hand over to one with 'strake cluster move NAME'", r.Members[i].Name)
		case r.Members[i].Voter:
			return fsapi.Errorf(fsapi.Invalid,
				"%s is a voter: first choose other voters with 'strake cluster voters'. To put a reinstalled or new machine in its place instead, run 'strake cluster invite --replace %[1]s'",
				r.Members[i].Name)
		}
		r.remove(i)
		return nil
	})
}

// remove ends the membership of r.Members[i].
func (r *tableRecord) remove(i int) {
	r.noteRemoved(r.Members[i])
	r.Members = slices.Delete(r.Members, i, i+1)
}

// Invite creates an invite with the leader's addresses, and returns it with its expiry time.
func (t *Table) Invite(ctx context.Context, lifetime time.Duration, addresses []string, g Grant) (*Invite, time.Time, error) {
	now := t.clock.Now()
	expires := now.Add(lifetime).UTC().Truncate(time.Second)
	i := &Invite{Addresses: addresses}
	rand.Read(i.ID[:])
	rand.Read(i.Secret[:])
	err := t.updateRecord(ctx, func(r *tableRecord) error {
		i.CAHash = sha256.Sum256(r.Authority)
		// Keep expired invites for a day, to report them as expired rather than unknown.
		r.Invites = slices.DeleteFunc(r.Invites, func(o inviteRecord) bool { return now.Sub(o.Expires) > 24*time.Hour })
		if len(r.Invites) >= maxInvites {
			r.Invites = r.Invites[1:]
		}
		r.Invites = append(r.Invites, inviteRecord{ID: hex.EncodeToString(i.ID[:]), SecretHash: hashSecret(i.Secret), Expires: expires, Grant: g})
		return nil
	})
	return i, expires, err
}

func hashSecret(secret [16]byte) string {
	sum := sha256.Sum256(secret[:])
	return hex.EncodeToString(sum[:])
}

// RenewCertificate issues a new certificate if a node's expires soon. deliver sends it to the node, which calls Membership.Renew.
func (t *Table) RenewCertificate(n NodeID, l *Link, deliver func(leaf []byte) error) error {
	current := l.PeerCertificate()
	now := t.clock.Now()
	if current == nil || t.ca.Load().key == nil || !certificates.Renewable(current, now) {
		return nil
	}
	leaf, err := t.ca.Load().issueCert(t.Identity().Cluster, n, current.PublicKey, false, now)
	if err != nil {
		return err
	}
	if err := deliver(leaf); err != nil {
		return err
	}
	cert, err := x509.ParseCertificate(leaf)
	if err != nil {
		return err
	}
	l.leaf.Store(cert)
	return nil
}
