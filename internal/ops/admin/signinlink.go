package admin

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"net"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/console"
	"github.com/strakefs/strake/internal/door/rest"
)

const (
	// SignInLinkLife is how long an unused sign-in link works.
	SignInLinkLife = 30 * time.Minute
	// maxSignInLinks limits the number of unused links. Beyond it, a new link invalidates the oldest.
	maxSignInLinks = 100
	// linkPrefix distinguishes a link's secret from an API token. The console sends both in the same field.
	linkPrefix = "link-"
	// localAdministrator is the display name for a link that no user account created.
	localAdministrator = "local administrator"
)

// SignInLinks issues single-use links that sign in to the console. The session runs on the credential that
// created the link, so revoking that credential invalidates both. Like sessions, links are kept only in memory.
// Safe for concurrent use.
type SignInLinks struct {
	Settings *config.Live
	Clock    clock.Clock
	// Listen is the address of the REST door, and URLs are where clients reach it; none if it is off.
	Listen func() (scheme, listen string)
	URLs   func() []string

	mu     sync.Mutex
	unused []signInLink // the oldest first; guarded by mu
}

type signInLink struct {
	hash    [sha256.Size]byte // the secret is hashed so that comparisons leak nothing through timing
	expires time.Time
	who     console.Who
}

// Endpoint is the route of 'strake console'.
func (l *SignInLinks) Endpoint() rest.Endpoint {
	return rest.JSON(apiv1.CreateConsoleLink, rest.RoleAdmin,
		func(ctx context.Context, _ api.Empty) (api.ConsoleLink, error) {
			name, account := localAdministrator, ""
			if who := rest.UserOf(ctx); who != nil {
				if err := requireSecondFactor(who); err != nil {
					return api.ConsoleLink{}, err
				}
				name = who.Name
			}
			audit.Note(ctx, func(e *audit.Event) { account = e.User })
			return l.create(name, account, rest.PrincipalOf(ctx).Credential)
		})
}

// Local returns a link with administrator rights for the server's operator, or fsapi.NotSupported if the console
// is off.
func (l *SignInLinks) Local() (api.ConsoleLink, error) {
	return l.create(localAdministrator, "local/start", access.Fixed(access.Grant{Role: access.RoleAdmin}))
}

func (l *SignInLinks) create(name, account string, maker access.Credential) (api.ConsoleLink, error) {
	urls, err := l.addresses()
	if err != nil {
		return api.ConsoleLink{}, err
	}
	who := console.Who{Name: name, Account: account, Key: "sign-in link", Credential: byToken, Grant: maker}
	secret, expires := linkPrefix+rand.Text(), l.Clock.Now().Add(SignInLinkLife)
	for i := range urls {
		urls[i] += "/#signin=" + secret
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.unused = append(l.unused[max(0, len(l.unused)+1-maxSignInLinks):], signInLink{sha256.Sum256([]byte(secret)), expires, who})
	return api.ConsoleLink{URL: urls[0], OtherURLs: urls[1:], Expires: expires}, nil
}

// addresses returns the URLs of the console, the best for a link first.
func (l *SignInLinks) addresses() ([]string, error) {
	urls := slices.Clone(l.URLs())
	switch {
	case len(urls) == 0:
		return nil, fsapi.Errorf(fsapi.NotSupported, "there is no console, as rest.listen is off: %s", l.howToTurnOn("rest.listen"))
	case !l.Settings.Now().Console.Enabled:
		return nil, fsapi.Errorf(fsapi.NotSupported, "the console is turned off: %s", l.howToTurnOn("console.enabled"))
	}
	// Without TLS, prefer loopback, so that the secret does not cross the network. That also works for a
	// container's published port.
	scheme, listen := l.Listen()
	if host, port, _ := net.SplitHostPort(listen); scheme == "http" && net.ParseIP(host).IsUnspecified() {
		here := (&url.URL{Scheme: scheme, Host: net.JoinHostPort("127.0.0.1", port)}).String()
		urls = slices.Insert(slices.DeleteFunc(urls, func(u string) bool { return u == here }), 0, here)
	}
	return urls, nil
}

func (l *SignInLinks) howToTurnOn(key string) string {
	now := l.Settings.Now()
	switch now.OriginOf(key) {
	case config.FromShared:
		return "'strake config unset " + key + "' turns it on"
	case config.FromFlag:
		return "start the server without --listen off"
	default:
		return "take " + key + " out of " + cmp.Or(now.File, "the configuration file") + ", and restart the server"
	}
}

// take consumes a link, and reports whether it was valid.
func (l *SignInLinks) take(secret string) (console.Who, bool) {
	hash := sha256.Sum256([]byte(secret))
	l.mu.Lock()
	defer l.mu.Unlock()
	i := slices.IndexFunc(l.unused, func(one signInLink) bool { return one.hash == hash })
	if i < 0 {
		return console.Who{}, false
	}
	one := l.unused[i]
	l.unused = slices.Delete(l.unused, i, i+1)
	return one.who, l.Clock.Now().Before(one.expires)
}

// signInByLink signs in with the secret of a link.
func (w *Console) signInByLink(ctx context.Context, from, secret string) (console.Who, error) {
	who, ok := w.signIns.take(secret)
	if !ok {
		return console.Who{}, w.users.Guard().Reject(ctx, from, fsapi.Errorf(fsapi.Unauthorized,
			"this link was used already, or has expired: 'strake console' on the server prints a new one"))
	}
	return withRole(ctx, who)
}
