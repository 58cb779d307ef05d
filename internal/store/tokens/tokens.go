package tokens

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/age"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/vfs"
)

// Setting is the settings record that holds the tokens, as JSON.
const Setting = "rest.tokens"

// Record is a stored token. It has the hash, never the token. Tokens carry 128 random bits, so a fast hash is
// enough.
type Record struct {
	Name    string    `json:"name"`
	Role    rest.Role `json:"role"`
	Hash    []byte    `json:"hash"` // see hashOf
	Created time.Time `json:"created"`
	// Volumes limits the token to these volumes. Without any it covers all, and the server itself.
	Volumes []fsapi.VolumeID `json:"volumes,omitempty"`
	// Dir limits a token for one volume to a directory; 0: no limit. Path is the directory's path at creation.
	Dir  fsapi.Ino `json:"dir,omitempty"`
	Path string    `json:"path,omitempty"`
	// Issuer is the paired device that the token ends with: see iam.Issuers.DeviceOf.
	Issuer iam.Issuer `json:"issuer,omitempty"`
}

func (r *Record) origin() string { return iam.TokenOrigin + hex.EncodeToString(r.Hash) }

// hashOf returns the SHA-256 of a token with the limits of this record. Each kind of limit gives a different
// hash, so that a release that does not know the limit does not find the token, and grants nothing.
func (r *Record) hashOf(token string) []byte {
	switch {
	case r.Dir != 0:
		token = "for one directory: " + token
	case len(r.Volumes) > 0:
		token = "for single volumes: " + token
	}
	h := sha256.Sum256([]byte(token))
	return h[:]
}

// RoleNames are the names of roles in requests and replies.
var RoleNames = map[rest.Role]string{rest.RoleRead: "read", rest.RoleWrite: "write", rest.RoleAdmin: "admin"}

// Volumes finds volumes in whichever metadata group holds them.
type Volumes interface {
	Volume(name string) (vfs.FS, string, error)
	Number(name string) (fsapi.VolumeID, error)
	Numbered(id fsapi.VolumeID) (vfs.FS, error)
	// NameOf returns "" for a deleted volume.
	NameOf(id fsapi.VolumeID) string
}

// DeletedBucketPrefix begins the name of a deleted S3 bucket's volume, which stays for its trash and snapshots.
const DeletedBucketPrefix = ".deleted-bucket-"

// liveVolumes treats the volume of a deleted bucket as deleted, so that its links and tokens end with the bucket (D24).
type liveVolumes struct{ Volumes }

// NameOf implements Volumes.
func (vs liveVolumes) NameOf(id fsapi.VolumeID) string {
	if name := vs.Volumes.NameOf(id); !strings.HasPrefix(name, DeletedBucketPrefix) {
		return name
	}
	return ""
}

// Number implements Volumes.
func (vs liveVolumes) Number(name string) (fsapi.VolumeID, error) {
	if strings.HasPrefix(name, DeletedBucketPrefix) {
		return 0, fsapi.Errorf(fsapi.NotExist,
			"volume %s belongs to a deleted bucket, and has no links or tokens: rename it first, with 'strake volume set'", name)
	}
	return vs.Volumes.Number(name)
}

// Options are what tokens and share links use. All are required.
type Options struct {
	Meta    Settings
	Users   *iam.Table
	Access  *access.Checker
	Volumes Volumes
	// Renumbered returns the present number of a volume, which a move between groups may change.
	Renumbered    func(fsapi.VolumeID) fsapi.VolumeID
	DefaultVolume string
	Follower      bool       // another server writes the metadata
	Ages          age.Source // decides when expired links are deleted; nil trusts Clock
	Clock         clock.Clock
	Log           *slog.Logger
}

// Table holds the bearer tokens. Safe for concurrent use.
type Table struct {
	settingList[Record]
	fresh func() error // see Require

	o Options
}

// Open reads the tokens from the metadata.
func Open(ctx context.Context, o Options) (*Table, error) {
	o.Volumes = liveVolumes{o.Volumes}
	t := &Table{settingList: settingList[Record]{meta: o.Meta, setting: Setting, what: "the tokens"}, o: o}
	t.fresh = func() error { return nil }
	if err := t.Load(ctx); err != nil {
		return nil, err
	}
	o.Users.Issuers().UseTokens(func(i iam.Issuer) (string, iam.Issuer, bool) {
		rec, ok := t.byOrigin(string(i))
		return rec.Name, rec.Issuer, ok
	})
	return t, nil
}

func (t *Table) byOrigin(origin string) (Record, bool) {
	text, isToken := strings.CutPrefix(origin, iam.TokenOrigin)
	hash, _ := hex.DecodeString(text)
	list := t.all()
	if i := slices.IndexFunc(list, func(r Record) bool { return bytes.Equal(r.Hash, hash) }); i >= 0 && isToken {
		return list[i], true
	}
	return Record{}, false
}

// Require makes every authentication fail while fresh does, as on a server whose list may be out of date. Call it
// before the table is shared.
func (t *Table) Require(fresh func() error) { t.fresh = fresh }

// Generation grows with every change of the tokens, once that is stored.
func (t *Table) Generation() uint64 { return t.changes.Load() }

// Find looks a token up. It compares hashes, so its timing reveals nothing about a secret.
func (t *Table) Find(token string) (Record, bool) {
	list := t.all()
	if i := slices.IndexFunc(list, func(r Record) bool { return bytes.Equal(r.Hash, r.hashOf(token)) }); i >= 0 {
		return list[i], true
	}
	return Record{}, false
}

// Authenticate returns the credential of a bearer token, or fsapi.Unauthorized. It notes the token's name for
// the audit log.
func (t *Table) Authenticate(ctx context.Context, token string) (access.Credential, error) {
	if err := t.fresh(); err != nil {
		return nil, err
	}
	rec, ok := t.Find(token)
	if !ok {
		return nil, fsapi.Errorf(fsapi.Unauthorized, "there is no such token (strake token create makes one)")
	}
	audit.Note(ctx, func(e *audit.Event) { e.User = "token/" + rec.Name })
	return t.credential(&rec), nil
}

// credential grants a token's rights until the token is deleted.
func (t *Table) credential(rec *Record) access.Credential {
	g := &access.Grant{Role: rec.Role, Dir: rec.Dir, Origin: rec.origin(), Issuer: iam.Issuer(rec.origin())}
	if len(rec.Volumes) > 0 {
		g.Within = func(volume string) error { return t.within(rec, volume) }
	}
	var seen atomic.Pointer[[]Record] // the last list that contained the token
	return func() (*access.Grant, error) {
		if err := t.fresh(); err != nil {
			return nil, err
		}
		if list := t.list.Load(); list != seen.Load() {
			if !slices.ContainsFunc(*list, func(o Record) bool { return bytes.Equal(o.Hash, rec.Hash) }) {
				return nil, fsapi.Errorf(fsapi.Unauthorized, "the token %s was deleted (strake token create makes another)", rec.Name)
			}
			seen.Store(list)
		}
		if rec.Issuer == "" {
			return g, nil
		}
		if err := t.o.Users.Issuers().Check(g.Issuer, ""); err != nil { // by its present record, which Reissue may have changed
			return nil, fsapi.Errorf(fsapi.Unauthorized, "the token %s does not work: %w", rec.Name, err)
		}
		return g, nil
	}
}

// ByOrigin returns the credential of the token or user that an access.Grant.Origin names, or
// fsapi.Unauthorized once that is revoked. The empty origin is the local socket.
func (t *Table) ByOrigin(origin string) (access.Credential, error) {
	if err := t.fresh(); err != nil {
		return nil, err
	}
	if origin == "" {
		g := &access.Grant{Role: access.RoleAdmin}
		return func() (*access.Grant, error) { return g, t.fresh() }, nil
	}
	if !strings.HasPrefix(origin, iam.TokenOrigin) {
		who, err := t.o.Users.ByOrigin(origin)
		if err != nil {
			return nil, err
		}
		return access.UserCredential(t.o.Users, who), nil
	}
	if rec, ok := t.byOrigin(origin); ok {
		return t.credential(&rec), nil
	}
	return nil, fsapi.Errorf(fsapi.Unauthorized, "the token was deleted (strake token create makes another)")
}

// within refuses a volume that a token does not cover.
func (t *Table) within(rec *Record, volume string) error {
	id, err := t.o.Volumes.Number(volume)
	if err == nil && slices.ContainsFunc(rec.Volumes, func(own fsapi.VolumeID) bool { return t.o.Renumbered(own) == t.o.Renumbered(id) }) {
		return nil
	}
	names := t.names(rec)
	if len(names) == 0 {
		return fsapi.Errorf(fsapi.Access, "the volume that this token was for is deleted: 'strake token create' makes another")
	}
	return fsapi.Errorf(fsapi.Access, "this token is not for volume %s: it is for %s alone. Name that one, as in --volume %s, or use another token",
		cmp.Or(volume, t.o.DefaultVolume), strings.Join(names, " and "), names[0])
}

// names returns the current names of a token's volumes.
func (t *Table) names(rec *Record) (names []string) {
	for _, id := range rec.Volumes {
		if name := t.o.Volumes.NameOf(id); name != "" {
			names = append(names, name)
		}
	}
	return names
}

// Empty reports whether there is no token.
func (t *Table) Empty() bool { return len(t.all()) == 0 }

// Create creates a token for the caller of ctx, if there is one. Only the result has its secret.
func (t *Table) Create(ctx context.Context, req api.TokenCreate) (api.Token, error) {
	name, role, r := req.Name, req.Role, rest.RoleNone
	for k, n := range RoleNames {
		if n == role {
			r = k
		}
	}
	if r == rest.RoleNone || name == "" {
		return api.Token{}, fsapi.Errorf(fsapi.Invalid, "a token needs a name and a role of read, write or admin; got %q and %q", name, role)
	}
	secret := "strake-" + rand.Text()
	rec := Record{Name: name, Role: r, Created: t.o.Clock.Now(), Issuer: t.o.Users.Issuers().DeviceOf(rest.IssuerOf(ctx))}
	for _, volume := range req.Volumes {
		if volume == "" {
			return api.Token{}, fsapi.Errorf(fsapi.Invalid, "a volume name is empty: omit volumes for a token that covers all of them")
		}
		id, err := t.o.Volumes.Number(volume)
		if err != nil {
			return api.Token{}, err
		}
		if !slices.Contains(rec.Volumes, id) {
			rec.Volumes = append(rec.Volumes, id)
		}
	}
	if req.Path != "" {
		if err := t.confine(ctx, &rec, req.Path); err != nil {
			return api.Token{}, err
		}
	}
	rec.Hash = rec.hashOf(secret)
	err := t.change(ctx, func(list []Record) ([]Record, error) {
		if slices.ContainsFunc(list, func(o Record) bool { return o.Name == name }) {
			return nil, fsapi.Errorf(fsapi.Exist, "there is a token named %s already", name)
		}
		return append(list, rec), nil
	})
	return api.Token{Name: name, Role: role, Volumes: t.names(&rec), Path: rec.Path, Created: rec.Created, Secret: secret}, err
}

// confine limits a new token to the directory at a path of its volume, or of the default volume.
func (t *Table) confine(ctx context.Context, rec *Record, path string) error {
	switch {
	case len(rec.Volumes) > 1:
		return fsapi.Errorf(fsapi.Invalid, "a token for a directory is for one volume: give --volume once")
	case rec.Role == rest.RoleAdmin:
		return fsapi.Errorf(fsapi.Invalid, "a token for a directory cannot administer: give --role read or --role write")
	case len(rec.Volumes) == 0:
		id, err := t.o.Volumes.Number(t.o.DefaultVolume)
		if err != nil {
			return err
		}
		rec.Volumes = []fsapi.VolumeID{id}
	}
	fs, err := t.o.Volumes.Numbered(rec.Volumes[0])
	if err != nil {
		return err
	}
	a, err := vfs.Walk(ctx, fs, fsapi.Root, path, true)
	switch {
	case errors.Is(err, fsapi.NotExist):
		return fsapi.Errorf(fsapi.NotExist, "there is no directory %s: create it first, with 'strake mkdir -p'", path)
	case err != nil:
		return err
	case a.Type != fsapi.TypeDirectory:
		return fsapi.Errorf(fsapi.NotDir, "%s is not a directory: 'strake link create' gives access to a single file", path)
	}
	rec.Dir = a.Ino
	if rec.Path, err = access.DirPath(ctx, fs, a.Ino); errors.Is(err, fsapi.NotExist) {
		return fsapi.Errorf(fsapi.Invalid, "%s belongs to snapshots, the trash or old versions: name a directory of the live volume", path)
	}
	return err
}

// pathTimeout bounds how long the list of tokens waits for the volumes of their directories.
const pathTimeout = 5 * time.Second

// path returns the current path of a token's directory, or else its path at creation.
func (t *Table) path(ctx context.Context, rec *Record) (path string, deleted bool) {
	fs, err := t.o.Volumes.Numbered(rec.Volumes[0])
	if err == nil {
		path, err = access.DirPath(ctx, fs, rec.Dir)
	}
	return cmp.Or(path, rec.Path), errors.Is(err, fsapi.NotExist)
}

// PathIn returns the directory that the named token can access in a volume, or "" if there is none.
func (t *Table) PathIn(ctx context.Context, name, volume string) (string, error) {
	for _, rec := range t.all() {
		switch {
		case rec.Name != name || len(rec.Volumes) > 0 && t.within(&rec, volume) != nil:
		case rec.Dir == 0:
			return "/", nil
		default:
			if path, deleted := t.path(ctx, &rec); !deleted {
				return path, nil
			}
		}
	}
	return "", ctx.Err()
}

// All returns the tokens, which the caller must not modify.
func (t *Table) All() []Record { return t.all() }

// Prune deletes the tokens whose issuer was revoked.
func (t *Table) Prune(ctx context.Context) error {
	revoked := func(r Record) bool {
		_, ok := t.o.Users.Issuers().Chain(r.Issuer)
		return !ok
	}
	if !slices.ContainsFunc(t.all(), revoked) {
		return nil
	}
	return t.change(ctx, func(list []Record) ([]Record, error) { return slices.DeleteFunc(list, revoked), nil })
}

// Reissue is like iam.Issuers.Reissue, for tokens.
func (t *Table) Reissue(ctx context.Context, picked func(iam.Issuer) bool, to iam.Issuer) error {
	return t.change(ctx, func(list []Record) ([]Record, error) {
		for i := range list {
			if picked(list[i].Issuer) {
				list[i].Issuer = t.o.Users.Issuers().DeviceOf(to)
			}
		}
		return list, nil
	})
}

// Delete removes a token, or returns fsapi.NotExist. Call it within access.Checker.Revoke.
func (t *Table) Delete(ctx context.Context, name string) error {
	return t.change(ctx, func(list []Record) ([]Record, error) {
		i := slices.IndexFunc(list, func(o Record) bool { return o.Name == name })
		if i < 0 {
			return nil, fsapi.Errorf(fsapi.NotExist, "there is no token named %s", name)
		}
		return slices.Delete(list, i, i+1), nil
	})
}

// List returns all tokens, without their secrets.
func (t *Table) List(ctx context.Context) api.Tokens {
	ctx, cancel := context.WithTimeout(ctx, pathTimeout)
	defer cancel()
	out := api.Tokens{Tokens: []api.Token{}}
	for _, r := range t.all() {
		v := api.Token{Name: r.Name, Role: RoleNames[r.Role], Volumes: t.names(&r), Created: r.Created}
		if len(v.Volumes) < len(r.Volumes) {
			v.Volumes = append(v.Volumes, "(deleted)")
		}
		if r.Dir != 0 {
			v.Path, v.PathDeleted = t.path(ctx, &r)
		}
		out.Tokens = append(out.Tokens, v)
	}
	return out
}
