package admin

import (
	"context"
	"os"
	"reflect"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/auth/oidc"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// WebSignIn signs in the bearers of tokens from the OIDC issuer. It is safe for concurrent use.
type WebSignIn struct {
	settings *config.Live
	users    *iam.Table
	clock    clock.Clock

	mu       sync.Mutex
	verifier *oidc.Verifier // nil: none was needed yet; guarded by mu
	of       config.OIDC    // that verifier was made for; guarded by mu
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
		w.verifier = oidc.New(oidc.Options{Issuer: c.Issuer, ClientID: c.ClientID, UserClaim: c.UserClaim, PolicyClaim: c.PolicyClaim, Clock: w.clock})
	}
	return w.verifier
}

// Session issues temporary credentials for the subject of an OIDC token, like
// AssumeRoleWithWebIdentity of AWS. policy restricts them, unless it is nil. from is the client's
// address without its port. On files they act as the server's uid and gid, as users do by default.
func (w *WebSignIn) Session(ctx context.Context, from, token string, policy []byte, life time.Duration) (k iam.Temporary, name string, err error) {
	c := &w.settings.Now().OIDC
	if c.Issuer == "" {
		return k, "", fsapi.Errorf(fsapi.NotSupported, "sign-in with OIDC tokens is not configured: set oidc.issuer in the server's configuration")
	}
	users := w.users
	if err := users.Admit(from); err != nil {
		return k, "", err
	}
	p, err := w.verifierFor(c).Verify(ctx, token)
	if fsapi.KindOf(err) == fsapi.Unauthorized {
		users.Failed(ctx, from) // each attempt may fetch the issuer's keys
	}
	if err != nil {
		return k, "", err
	}
	users.Passed(from)
	if len(p.Policies) == 0 {
		p.Policies = c.Policies
	}
	k, err = users.Issue(iam.SessionFor{
		Name: p.Name, Policy: policy, Life: life,
		Guest: &iam.Guest{Policies: p.Policies, Uid: uint32(os.Geteuid()), Gid: uint32(os.Getegid())},
	})
	return k, p.Name, err
}

// defaultSession is the default lifetime of temporary credentials.
const defaultSession = time.Hour

// create answers POST /v1/session.
func (w *WebSignIn) create(ctx context.Context, req api.SessionCreate) (api.Session, error) {
	from := ""
	audit.Note(ctx, func(e *audit.Event) { from = e.Address })
	var policy []byte
	if req.Policy != "" {
		policy = []byte(req.Policy)
	}
	if req.Life == 0 {
		req.Life = defaultSession
	}
	k, name, err := w.Session(ctx, from, req.Token, policy, req.Life)
	if err != nil {
		return api.Session{}, err
	}
	audit.Note(ctx, func(e *audit.Event) { e.User, e.Key = name, k.ID })
	return api.Session{User: name, AccessKey: k.ID, Secret: k.Secret, Token: k.Token, Expires: k.Expires}, nil
}
