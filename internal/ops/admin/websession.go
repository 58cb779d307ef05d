package admin

import (
	"cmp"
	"context"
	"net/url"
	"os"
	"reflect"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/auth/oidc"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/console"
)

// WebSignIn signs in the bearers of tokens from the OIDC issuer. It is safe for concurrent use.
type WebSignIn struct {
	settings *config.Live
	users    *iam.Table
	clock    clock.Clock

	mu       sync.Mutex
	verifier *oidc.Verifier // nil: none was needed yet; guarded by mu
	of       config.OIDC    // the configuration of verifier; guarded by mu
}

// NewWebSignIn returns a WebSignIn that follows [oidc]. It does no I/O.
func NewWebSignIn(settings *config.Live, users *iam.Table, clk clock.Clock) *WebSignIn {
	return &WebSignIn{settings: settings, users: users, clock: clk}
}

// verifierFor returns the verifier of an issuer, which caches its keys.
func (w *WebSignIn) verifierFor(c *config.OIDC) *oidc.Verifier {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.verifier == nil || !reflect.DeepEqual(&w.of, c) {
		w.of = *c
		w.verifier = oidc.New(oidc.Options{
			Issuer: c.Issuer, ClientID: c.ClientID, ClientSecret: c.ClientSecret, Scopes: c.Scopes, UserClaim: c.UserClaim, PolicyClaim: c.PolicyClaim,
			NoUserInfo: !c.UserInfo, TrustedClients: c.TrustedClients, TrustEmail: c.TrustEmail, AllowedDomains: c.AllowedDomains, AllowedClaims: c.AllowedClaims,
			Clock: w.clock,
		})
	}
	return w.verifier
}

// Session issues temporary credentials for the subject of an OIDC token, like
// AssumeRoleWithWebIdentity of AWS. policy restricts them, unless it is nil. from is the client's
// address without its port. On files they act as the server's uid and gid, as users do by default.
func (w *WebSignIn) Session(ctx context.Context, from, token string, policy []byte, life time.Duration) (k iam.Temporary, name string, err error) {
	return w.issue(ctx, policy, life, func(v *oidc.Verifier) (oidc.Person, error) {
		person, err := v.Verify(ctx, token)
		if fsapi.KindOf(err) == fsapi.Unauthorized {
			err = w.users.Guard().Reject(ctx, from, err)
		}
		return person, err
	})
}

var errNoIssuer = fsapi.Errorf(fsapi.NotSupported, "sign-in with OIDC tokens is not configured: set oidc.issuer in the server's configuration")

// issue implements Session for the person that identify returns.
func (w *WebSignIn) issue(
	ctx context.Context, policy []byte, life time.Duration, identify func(*oidc.Verifier) (oidc.Person, error),
) (k iam.Temporary, name string, err error) {
	c := &w.settings.Now().OIDC
	if c.Issuer == "" {
		return k, "", errNoIssuer
	}
	users := w.users
	p, err := identify(w.verifierFor(c))
	if err != nil {
		return k, "", err
	}
	if len(p.Policies) == 0 {
		p.Policies = c.Policies
	}
	if len(p.Policies) == 0 {
		return k, "", fsapi.Errorf(fsapi.Unauthorized, "%s has no access policy here: "+
			"an administrator must set oidc.policies, or have the provider name one in the claim %q", p.Name, c.PolicyClaim)
	}
	k, err = users.Issue(iam.SessionRequest{
		Name: p.Name, Policy: policy, Life: life,
		Guest: &iam.Guest{Policies: p.Policies, Uid: uint32(os.Geteuid()), Gid: uint32(os.Getegid())},
	})
	name = iam.EscapeName(p.Name)
	if err == nil && p.Subject != "" {
		err = iam.GuestsOf(users).Bind(ctx, name, c.Issuer, p.Subject)
	}
	if err != nil {
		return iam.Temporary{}, "", err
	}
	return k, name, nil
}

// consoleProvider implements console.Provider. People get the identity that Session gives them.
type consoleProvider struct {
	*WebSignIn
	life time.Duration // of a session of the console
}

// Name implements console.Provider.
func (p consoleProvider) Name() string {
	u, err := url.Parse(p.settings.Now().OIDC.Issuer)
	if err != nil {
		return ""
	}
	return u.Hostname()
}

// Begin implements console.Provider.
func (p consoleProvider) Begin(ctx context.Context, l console.Login) (string, error) {
	c := &p.settings.Now().OIDC
	if c.Issuer == "" {
		return "", errNoIssuer
	}
	return p.verifierFor(c).LoginURL(ctx, oidc.Login(l))
}

// Finish implements console.Provider.
func (p consoleProvider) Finish(ctx context.Context, from string, l console.Login, a console.Answer) (console.Who, error) {
	attempt := iam.Attempt{From: from, Name: "authorization code"}
	k, _, err := p.issue(ctx, nil, min(max(p.life, iam.MinSession), iam.MaxSession), func(v *oidc.Verifier) (oidc.Person, error) {
		// A code cannot be guessed, but limit attempts anyway: each one calls the provider with this server's
		// credentials.
		if err := p.users.Guard().Admit(attempt); err != nil {
			return oidc.Person{}, err
		}
		person, err := v.Finish(ctx, oidc.Login(l), oidc.AuthResponse(a))
		if fsapi.KindOf(err) == fsapi.Unauthorized {
			err = p.users.Guard().Failed(ctx, attempt, err)
		}
		return person, err
	})
	if err != nil {
		return console.Who{}, err
	}
	_, id, err := p.users.Session(k.Token, k.ID)
	if err != nil {
		return console.Who{}, err
	}
	return withRole(ctx, console.Who{Name: id.Name, Account: id.Name, Key: id.Key, Credential: byKey, Grant: access.UserCredential(p.users, id)})
}

// defaultSession is the default lifetime of temporary credentials.
const defaultSession = time.Hour

// create answers POST /v1/session.
func (w *WebSignIn) create(ctx context.Context, req api.SessionCreate) (api.Session, error) {
	var policy []byte
	if req.Policy != "" {
		policy = []byte(req.Policy)
	}
	req.Lifetime = cmp.Or(req.Lifetime, defaultSession)
	k, name, err := w.Session(ctx, clientAddress(ctx), req.Token, policy, req.Lifetime)
	if err != nil {
		return api.Session{}, err
	}
	audit.Note(ctx, func(e *audit.Event) { e.User, e.Key = name, k.ID })
	return api.Session{User: name, AccessKey: k.ID, Secret: k.Secret, Token: k.Token, Expires: k.Expires}, nil
}
