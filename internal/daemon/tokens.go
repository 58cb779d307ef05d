package daemon

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/api"
	"github.com/strakefs/strake/internal/audit"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/fsapi"
)

// tokensSetting is the settings record that holds the tokens, as JSON.
const tokensSetting = "rest.tokens"

// tokenRecord is a token as stored: its hash, never itself. Tokens carry 128
// random bits, so a fast hash is enough.
type tokenRecord struct {
	Name    string    `json:"name"`
	Role    rest.Role `json:"role"`
	Hash    []byte    `json:"hash"` // hashOf
	Created time.Time `json:"created"`
	// Volumes are those that the token is for; none: all, and the server itself.
	Volumes []fsapi.VolumeID `json:"volumes,omitempty"`
}

// hashOf is the SHA-256 of a token. That of a token for single volumes is another one: releases that do not know
// of these find no such token, and give it no rights.
func hashOf(token string, single bool) [sha256.Size]byte {
	if single {
		token = "for single volumes: " + token
	}
	return sha256.Sum256([]byte(token))
}

var roleNames = map[rest.Role]string{rest.RoleRead: "read", rest.RoleWrite: "write", rest.RoleAdmin: "admin"}

// tokens is the table of bearer tokens. Safe for concurrent use.
type tokens struct {
	settingList[tokenRecord]
	n *Home // for its volumes
}

func loadTokens(ctx context.Context, n *Home) (*tokens, error) {
	t := &tokens{settingList[tokenRecord]{meta: n.meta, setting: tokensSetting, what: "the tokens"}, n}
	return t, t.load(ctx)
}

// find finds a token by its hash, which takes the same time for every guess
// that matters: what is compared is not the secret.
func (t *tokens) find(token string) (tokenRecord, bool) {
	whole, single := hashOf(token, false), hashOf(token, true)
	for _, rec := range t.all() {
		want := whole
		if len(rec.Volumes) > 0 {
			want = single
		}
		if [sha256.Size]byte(rec.Hash) == want {
			return rec, true
		}
	}
	return tokenRecord{}, false
}

// Grant implements rest.Tokens. The audit log gets the token's name.
func (t *tokens) Grant(ctx context.Context, token string) (g rest.Grant, err error) {
	rec, ok := t.find(token)
	if !ok {
		return g, nil
	}
	audit.Note(ctx, func(e *audit.Event) { e.User = "token/" + rec.Name })
	if g.Role = rec.Role; len(rec.Volumes) > 0 {
		g.Within = func(volume string) error { return t.within(&rec, volume) }
	}
	return g, nil
}

// within refuses a volume that a token is not for.
func (t *tokens) within(rec *tokenRecord, volume string) error {
	id, err := t.n.volumes.Number(volume)
	numbers := &t.n.volumes.numbers
	if err == nil && slices.ContainsFunc(rec.Volumes, func(own fsapi.VolumeID) bool { return numbers.now(own) == numbers.now(id) }) {
		return nil
	}
	names := t.names(rec)
	if len(names) == 0 {
		return fsapi.Errorf(fsapi.Access, "the volume that this token was for is deleted: 'strake token create' makes another")
	}
	return fsapi.Errorf(fsapi.Access, "this token is not for volume %s: it is for %s alone. Name that one, as in --volume %s, or use another token",
		cmp.Or(volume, t.n.Config.Volume.Name), strings.Join(names, " and "), names[0])
}

// names are the volumes that a token is for, as they are called now.
func (t *tokens) names(rec *tokenRecord) (names []string) {
	for _, id := range rec.Volumes {
		if name := t.n.volumes.called(id); name != "" {
			names = append(names, name)
		}
	}
	return names
}

// hashed is the token for the whole server of a hash, in hexadecimal digits.
func (t *tokens) hashed(hash string) (tokenRecord, bool) {
	for _, rec := range t.all() {
		if hex.EncodeToString(rec.Hash) == hash {
			return rec, true
		}
	}
	return tokenRecord{}, false
}

func (t *tokens) empty() bool { return len(t.all()) == 0 }

// create makes a token for some volumes, or (none) all; its secret is nowhere but in the result.
func (t *tokens) create(ctx context.Context, name, role string, volumes []string, now time.Time) (api.Token, error) {
	r := rest.RoleNone
	for k, n := range roleNames {
		if n == role {
			r = k
		}
	}
	if r == rest.RoleNone || name == "" {
		return api.Token{}, fsapi.Errorf(fsapi.Invalid, "a token needs a name and a role of read, write or admin; got %q and %q", name, role)
	}
	secret := "strake-" + rand.Text()
	h := hashOf(secret, len(volumes) > 0)
	rec := tokenRecord{Name: name, Role: r, Hash: h[:], Created: now}
	for _, volume := range volumes {
		if volume == "" {
			return api.Token{}, fsapi.Errorf(fsapi.Invalid, "a volume without a name: leave volumes away for a token that is for all")
		}
		id, err := t.n.volumes.Number(volume)
		if err != nil {
			return api.Token{}, err
		}
		if !slices.Contains(rec.Volumes, id) {
			rec.Volumes = append(rec.Volumes, id)
		}
	}
	err := t.change(ctx, func(list []tokenRecord) ([]tokenRecord, error) {
		if slices.ContainsFunc(list, func(o tokenRecord) bool { return o.Name == name }) {
			return nil, fsapi.Errorf(fsapi.Exist, "there is a token named %s already", name)
		}
		return append(list, rec), nil
	})
	return api.Token{Name: name, Role: role, Volumes: t.names(&rec), Created: now, Secret: secret}, err
}

func (t *tokens) delete(ctx context.Context, name string) error {
	return t.change(ctx, func(list []tokenRecord) ([]tokenRecord, error) {
		i := slices.IndexFunc(list, func(o tokenRecord) bool { return o.Name == name })
		if i < 0 {
			return nil, fsapi.Errorf(fsapi.NotExist, "there is no token named %s", name)
		}
		return slices.Delete(list, i, i+1), nil
	})
}

// shown are all tokens, without their secrets.
func (t *tokens) shown() api.Tokens {
	out := api.Tokens{Tokens: []api.Token{}}
	for _, r := range t.all() {
		v := api.Token{Name: r.Name, Role: roleNames[r.Role], Volumes: t.names(&r), Created: r.Created}
		if len(v.Volumes) < len(r.Volumes) {
			v.Volumes = append(v.Volumes, "(deleted)")
		}
		out.Tokens = append(out.Tokens, v)
	}
	return out
}
