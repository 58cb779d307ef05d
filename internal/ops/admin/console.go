package admin

import (
	"context"
	"net/http"
	"strings"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/console"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/door/share"
	"github.com/strakefs/strake/internal/store/tokens"
)

// roleFiles is the role of users whose access policies allow files but no administration.
const roleFiles = "files"

// Kinds of credentials, in console.Who.
const (
	byToken = "token"
	byKey   = "key"
)

// Console signs users in to the web console, by token or access key, and serves share links.
type Console struct {
	users   *iam.Table
	tokens  *tokens.Table
	signIns *SignInLinks
	enabled bool
	console *console.Console
	links   *share.Door
	oidc    http.Handler
}

// ConsoleOptions configure a Console.
type ConsoleOptions struct {
	Config      *config.Console
	Cookie      string // name of the session cookie
	Users       *iam.Table
	Tokens      *tokens.Table
	SignInLinks *SignInLinks
	// Before, if set, is the console that this one replaces. Its sessions stay valid.
	Before *Console
	Links  *share.Door
	OIDC   *WebSignIn
	Clock  clock.Clock
}

// NewConsole returns the console's pages. It does no I/O.
func NewConsole(o ConsoleOptions) *Console {
	w := &Console{users: o.Users, tokens: o.Tokens, signIns: o.SignInLinks, enabled: o.Config.Enabled, links: o.Links}
	w.console = console.New(console.Options{
		SignIn: w.signIn, Revalidate: withRole, Idle: o.Config.Idle, Life: o.Config.Life, Clock: o.Clock, Cookie: o.Cookie,
	})
	if o.Before != nil && w.enabled {
		w.console.Inherit(o.Before.console)
	}
	w.oidc = w.console.WithProvider(consoleProvider{o.OIDC, o.Config.Life})
	return w
}

// Routes implements rest.Console.
func (w *Console) Routes() map[string]http.Handler {
	routes := map[string]http.Handler{share.Prefix: w.links}
	if w.enabled {
		routes["/{$}"], routes[console.Prefix] = w.console, w.console
		routes[console.ProviderPrefix] = w.oidc
	}
	return routes
}

// Principal identifies the sender of a browser request; ok is false without a session cookie.
func (w *Console) Principal(r *http.Request) (p *access.Principal, ok bool, err error) {
	who, ok, err := w.console.Who(r)
	if !ok || err != nil {
		return nil, ok, err
	}
	return &access.Principal{Credential: who.Grant, Conditions: httpdoor.Conditions(r)}, true, nil
}

func (w *Console) signIn(ctx context.Context, from string, c console.Credentials) (console.Who, error) {
	if c.Token == "" {
		id, err := iam.SecondFactorsOf(w.users).SignIn(ctx, c.User, c.Password, c.Code, from)
		if err != nil {
			return console.Who{}, err
		}
		return withRole(ctx, console.Who{Name: id.Name, Account: id.Name, Key: id.Key, Credential: byKey, Grant: access.UserCredential(w.users, id)})
	}
	if strings.HasPrefix(c.Token, linkPrefix) {
		return w.signInByLink(ctx, from, c.Token)
	}
	grant, err := w.tokens.Authenticate(ctx, c.Token)
	if fsapi.KindOf(err) == fsapi.Unauthorized {
		err = w.users.Guard().Reject(ctx, from, fsapi.Errorf(fsapi.Unauthorized,
			"there is no such token: 'strake token create NAME' makes one; that of the first start is in the file 'token' in the data directory"))
	}
	if err != nil {
		return console.Who{}, err
	}
	rec, _ := w.tokens.Find(c.Token)
	if len(rec.Volumes) > 0 {
		return console.Who{}, fsapi.Errorf(fsapi.Access,
			"this token is for single volumes, and the console shows the whole server: sign in as a user, or with another token")
	}
	return withRole(ctx, console.Who{Name: "token " + rec.Name, Account: "token/" + rec.Name, Credential: byToken, Grant: grant})
}

// withRole returns who with its current role. It implements console.Options.Still.
func withRole(_ context.Context, who console.Who) (console.Who, error) {
	g, err := who.Grant()
	switch {
	case err != nil:
		return console.Who{}, err
	case g.User != nil && g.User.LacksSecondFactor():
		return console.Who{}, fsapi.Errorf(fsapi.Unauthorized,
			"%s has a second factor: sign in with the password, not with an app password or access key", g.User.Name)
	case g.Administers():
		who.Role = tokens.RoleNames[rest.RoleAdmin]
	case g.User != nil:
		who.Role = roleFiles
	default:
		who.Role = tokens.RoleNames[g.Role]
	}
	return who, nil
}
