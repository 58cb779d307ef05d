package rest

import (
	"context"
	"net/http"
	"strings"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
)

// confirmation collects the losses of protection that one request causes. It belongs to the request's goroutine.
type confirmation struct {
	ask     bool
	direct  bool // see IsDirect
	warning string
}

type confirmationKey struct{}

func withConfirmation(r *http.Request) (context.Context, *confirmation) {
	c := &confirmation{ask: r.Header.Get(api.ConfirmHeader) == api.ConfirmAsk, direct: isDirect(r)}
	return context.WithValue(r.Context(), confirmationKey{}, c), c
}

// Confirm is called by the handler of a JSON endpoint before a change that lowers protection (D25), with a sentence
// for each loss. If the client wants a person to be asked, it returns the fsapi.Conflict that api.ConfirmHeader
// describes, and the handler must change nothing. Otherwise the losses go into the api.Warned of the answer. It does
// nothing without losses, or outside a request.
func Confirm(ctx context.Context, losses ...string) error {
	c, ok := ctx.Value(confirmationKey{}).(*confirmation)
	if !ok || len(losses) == 0 {
		return nil
	}
	text := strings.Join(losses, "\n")
	if c.ask {
		return fsapi.InField(api.ConfirmHeader, fsapi.Errorf(fsapi.Conflict, "%s", text))
	}
	c.warning = problem.Lines(c.warning, text)
	return nil
}

// Asks reports whether the client wants to confirm losses first. A handler that forwards its request must
// forward that, too.
func Asks(ctx context.Context) bool {
	c, ok := ctx.Value(confirmationKey{}).(*confirmation)
	return ok && c.ask
}

// IsDirect reports whether the request of a JSON endpoint comes from a user's command, and not from another server.
func IsDirect(ctx context.Context) bool {
	c, ok := ctx.Value(confirmationKey{}).(*confirmation)
	return ok && c.direct
}

func isDirect(r *http.Request) bool {
	return r.Header.Get(api.WaitHeader) != "" && r.Host != "group" // servers do not set the header, and proxyRequest sets that host
}

// addTo puts the warning into the answer that resp points to.
func (c *confirmation) addTo(resp any) {
	if w, ok := resp.(interface{ Warnings() *api.Warned }); ok && c.warning != "" {
		w.Warnings().Warning = problem.Lines(c.warning, w.Warnings().Warning)
	}
}
