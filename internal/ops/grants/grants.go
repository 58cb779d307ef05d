package grants

import (
	"cmp"
	"context"
	"errors"
	"path"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/store/tokens"
)

// Options of New. All are required.
type Options struct {
	Users   *iam.Table
	Tokens  *tokens.Table
	Links   *tokens.Shares
	Access  *access.Checker
	Volumes access.Volumes
	Config  func() *config.Config // returns the current configuration
}

// Registry lists and revokes rights. Safe for concurrent use.
type Registry struct {
	o        Options
	revoking sync.Mutex // so that a revocation reports only what it has ended itself
}

// New returns a Registry. It does no I/O.
func New(o Options) *Registry { return &Registry{o: o} }

// Endpoints returns the routes.
func (r *Registry) Endpoints() []rest.Endpoint {
	return []rest.Endpoint{
		rest.JSON(apiv1.ShowAccess, rest.RoleAdmin, r.reach).AllowUsers().NeverForward(),
		rest.JSON(apiv1.MadeWith, rest.RoleAdmin, r.madeWithOne),
	}
}

// right is a derived right whose issuer has not been revoked.
type right struct {
	api.Grant
	key    string // unique among all rights
	issuer iam.Issuer
	share  *iam.Share // nil for other kinds
	works  bool       // it is not suspended, as while its issuer is disabled
}

// rights lists all derived rights. It does no I/O, so shares and links have their original paths.
func (r *Registry) rights() (list []right) {
	issuers := r.o.Users.Issuers()
	add := func(key string, one right) {
		if _, ok := issuers.Chain(one.issuer); ok {
			one.key = string(one.Kind) + "/" + key
			list = append(list, one)
		}
	}
	for _, k := range r.o.Users.Keys("") {
		g := api.Grant{Kind: cmp.Or(api.GrantKind(k.Device), api.GrantKey), ID: k.ID, Name: k.Note, User: k.User}
		add(k.ID, right{Grant: g, issuer: k.Issuer, works: issuers.Check(k.Self, k.User) == nil})
	}
	for _, t := range r.o.Tokens.All() {
		g := api.Grant{Kind: api.GrantToken, Name: t.Name, Path: t.Path, Access: level(true, t.Role >= rest.RoleWrite)}
		add(t.Name, right{Grant: g, issuer: t.Issuer, works: issuers.Check(t.Issuer, "") == nil})
	}
	for _, sh := range r.o.Users.Shares().All() {
		g := api.Grant{
			Kind: api.GrantShare, Name: recipient(sh.To), User: sh.By, Volume: sh.Volume,
			Path: Path(sh.Volume, sh.Folder), Access: level(true, sh.Write),
		}
		add(string(sh.ID()), right{Grant: g, issuer: sh.Issuer, share: &sh, works: r.o.Users.Shares().InForce(&sh)})
	}
	for _, l := range r.o.Links.All() {
		uploadOnly := l.Uploads != nil && l.Uploads.UploadOnly
		g := api.Grant{Kind: api.GrantLink, ID: l.ID, User: l.User, Volume: l.Volume, Path: l.Path, Access: level(!uploadOnly, l.Uploads != nil)}
		add(l.ID, right{Grant: g, issuer: l.Issuer, works: !l.Suspended})
	}
	return list
}

// level returns the value of api.Grant.Access.
func level(read, write bool) string {
	switch {
	case read && write:
		return "write"
	case read:
		return "read"
	case write:
		return "upload"
	}
	return ""
}

func recipient(to iam.Recipient) string {
	if to.Group != "" {
		return "group " + to.Group
	}
	return cmp.Or(to.User, "everybody")
}

// Path returns the path of a folder within its volume, where "" means the default volume.
func Path(volume string, f iam.Folder) string {
	if volume != "" {
		return "/" + f.Key
	}
	return path.Join("/", f.Bucket, f.Key)
}

// madeWith describes an issuer for display. Only its own user and administrators see the device or key.
func (r *Registry) madeWith(ctx context.Context, issuer iam.Issuer) string {
	chain, _ := r.o.Users.Issuers().Chain(issuer)
	if len(chain) == 0 {
		return "made on the server, or by an earlier release"
	}
	c := chain[0]
	switch own := rest.UserOf(ctx); {
	case c.User == "":
		return "made with the token " + c.Name
	case c.Key == "" || rest.IsNonAdminUser(ctx) && own.Name != c.User:
		return "made by " + c.User
	case c.Device != "":
		return "made by " + c.User + " on " + c.Name
	}
	return "made by " + c.User + " with the access key " + c.Key
}

// volumeTimeout bounds path lookups, in case a volume's metadata group is unreachable.
const volumeTimeout = 5 * time.Second

// describe converts rights for the API, with the current path of each share that can be located.
func (r *Registry) describe(ctx context.Context, list []right) (out []api.Grant) {
	ctx, cancel := context.WithTimeout(ctx, volumeTimeout)
	defer cancel()
	for i := range list {
		g := list[i].Grant
		if sh := list[i].share; sh != nil {
			if f, ok, _ := r.o.Access.SharedFolder(ctx, sh); ok {
				g.Path = Path(sh.Volume, f)
			}
		}
		out = append(out, g)
	}
	return out
}

// MadeWith returns the rights that would end with each access key, by its id. Shares and links have the paths
// for which they were made.
func (r *Registry) MadeWith() map[string][]api.Grant {
	made := map[string][]api.Grant{}
	for _, one := range r.rights() {
		chain, _ := r.o.Users.Issuers().Chain(one.issuer)
		for _, c := range chain {
			if c.Key != "" {
				made[c.Key] = append(made[c.Key], one.Grant)
			}
		}
	}
	return made
}

// madeWithOne lists the rights that revoking one user, key or token would end.
func (r *Registry) madeWithOne(ctx context.Context, req api.MadeWithReq) (api.Revoked, error) {
	req.User = r.o.Users.Find(req.User)
	rev := Revocation{Of: func(c iam.Credential) bool { return User(req.User)(c) || Key(req.Key)(c) || Token(req.Token)(c) }}
	return api.Revoked{Ended: r.describe(ctx, slices.DeleteFunc(r.rights(), func(one right) bool {
		chain, _ := r.o.Users.Issuers().Chain(one.issuer)
		return rev.isTarget(one) || !slices.ContainsFunc(chain, rev.Of)
	}))}, nil
}

// Revocation is a change that may take rights away.
type Revocation struct {
	Change func() error
	// Of selects the credentials that Change deletes or disables, and may be nil. If Keep is set, the rights
	// that they issued survive, with the caller as their new issuer.
	Of   func(iam.Credential) bool
	Keep bool
	// Shares are those that Change deletes. Like the credentials of Of, they are not reported.
	Shares []iam.Share
}

// Revoke runs a change, deletes the rights that can never work again, and returns once nothing uses them, as
// access.Checker.Revoke does. It reports the other rights that have stopped working, or are gone.
func (r *Registry) Revoke(ctx context.Context, rev Revocation) (api.Revoked, error) {
	var ended []right
	err := r.o.Access.Revoke(ctx, func() error {
		r.revoking.Lock()
		defer r.revoking.Unlock()
		if rev.Keep {
			if err := r.adopt(ctx, rev.Of); err != nil {
				return err
			}
		}
		ended = slices.DeleteFunc(r.rights(), rev.isTarget)
		if err := rev.Change(); err != nil {
			return err
		}
		works := map[string]bool{}
		for _, one := range r.rights() {
			works[one.key] = one.works
		}
		ended = slices.DeleteFunc(ended, func(was right) bool {
			now, exists := works[was.key]
			return exists && (now || !was.works)
		})
		return errors.Join(r.o.Users.Issuers().Prune(ctx), r.o.Tokens.Prune(ctx), r.o.Links.Prune(ctx))
	})
	if err != nil {
		return api.Revoked{}, err
	}
	return api.Revoked{Ended: r.describe(ctx, ended)}, nil
}

// isTarget reports whether the revocation names a right directly, as opposed to ending it through its issuer.
func (rev *Revocation) isTarget(one right) bool {
	switch {
	case one.share != nil:
		return slices.ContainsFunc(rev.Shares, func(sh iam.Share) bool { return sh.ID() == one.share.ID() })
	case rev.Of == nil || one.Kind == api.GrantLink:
		return false
	}
	return rev.Of(iam.Credential{Key: one.ID, User: one.User, Name: one.Name})
}

// adopt makes the caller the issuer of the rights that the selected credentials issued.
func (r *Registry) adopt(ctx context.Context, of func(iam.Credential) bool) error {
	caller := rest.IssuerOf(ctx)
	// Otherwise a thief could detach the rights that they created from the stolen credential.
	if chain, _ := r.o.Users.Issuers().Chain(caller); slices.ContainsFunc(chain, of) {
		return fsapi.Errorf(fsapi.Access,
			"your own credential ends with this one, so it cannot keep anything: "+
				"sign in to the console with your password and revoke it there, or do this on the server")
	}
	picked := func(issuer iam.Issuer) bool {
		chain, _ := r.o.Users.Issuers().Chain(issuer)
		return len(chain) > 0 && of(chain[0])
	}
	return errors.Join(r.o.Users.Issuers().Reissue(ctx, picked, caller), r.o.Tokens.Reissue(ctx, picked, caller), r.o.Links.Reissue(ctx, picked, caller))
}

// Key returns a Revocation.Of that selects one access key.
func Key(id string) func(iam.Credential) bool {
	return func(c iam.Credential) bool { return c.Key != "" && c.Key == id }
}

// Token returns a Revocation.Of that selects one token.
func Token(name string) func(iam.Credential) bool {
	return func(c iam.Credential) bool { return c.User == "" && c.Name == name && name != "" }
}

// User returns a Revocation.Of that selects a user and their keys.
func User(name string) func(iam.Credential) bool {
	return func(c iam.Credential) bool { return c.User != "" && c.User == name }
}
