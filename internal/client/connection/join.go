package connection

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/auth/pairing"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
)

// JoinOptions are the arguments of Join.
type JoinOptions struct {
	Code string // as it was typed
	// Address is HOST, HOST:PORT or a URL. If it is empty, the server is looked for on this machine and by Search.
	Address string
	Search  Search // may be nil
	Name    string // of this computer
	CA      string // as in Saved
}

// maxIdentity bounds what an unverified server can make a client read, in bytes.
const maxIdentity = 256 << 10

// joinTimeout is how long Join looks for the server.
const joinTimeout = 10 * time.Second

// Join finds the server that issued a pairing code, and redeems the code for an access key. It saves nothing.
// After an error the code is still usable, unless the server rejected it or the connection broke while redeeming
// it.
func Join(ctx context.Context, o JoinOptions) (*Saved, error) {
	code, err := pairing.Parse(o.Code)
	if err != nil {
		return nil, err
	}
	address := o.Address
	if address == "" {
		address = "localhost"
	} else {
		o.Search = nil
	}
	known, err := candidates(address)
	if err != nil {
		return nil, err
	}
	r := race[*api.ServerIdentity]{
		try: func(ctx context.Context, at string) (*api.ServerIdentity, error) {
			return verifyIssuer(ctx, at, code, o.CA)
		},
		discard: func(*api.ServerIdentity) {},
		timeout: joinTimeout,
	}
	at, id, failures := r.run(ctx, known, o.Search)
	if ctx.Err() != nil {
		return nil, fsapi.Wrap(fsapi.Interrupted, ctx.Err(), "look for the server")
	}
	if at == "" {
		return nil, notFound(o.Address, failures)
	}
	c := client.Through(at, "", func(ctx context.Context) (net.Conn, error) { return dialVerified(ctx, at, id, o.CA) })
	defer c.CloseIdle()
	// Ignore cancellation from here on, or the server might issue a key that this computer never receives.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 6*joinTimeout)
	defer cancel()
	got, err := client.Invoke(ctx, c, apiv1.RedeemPairingCode, api.PairingRedeem{Secret: code.Secret(), Name: o.Name})
	if err != nil {
		return nil, err
	}
	s := &Saved{Server: *id, CA: o.CA, URLs: merged(maxURLs, []string{at}, got.URLs), Device: got.Device, Secret: got.Secret}
	if o.Address != "" {
		s.Given = []string{at}
	}
	return s, nil
}

// candidates returns the URLs that a typed address can mean. Without a scheme, that is HTTPS, and for a loopback
// address also HTTP.
func candidates(address string) ([]string, error) {
	base, err := client.Base(address)
	if err != nil {
		return nil, err
	}
	_, plainErr := endpointOf(base)
	if strings.Contains(address, "://") {
		return []string{base}, plainErr
	}
	list := []string{"https" + strings.TrimPrefix(base, "http")}
	if plainErr == nil {
		list = append(list, base)
	}
	return list, nil
}

// wrongServerError reports that a server responded, but could not be verified as the issuer of the code.
type wrongServerError struct{ reason string }

func (e wrongServerError) Error() string { return e.reason }

// verifyIssuer returns the identity of the server at a URL if that server issued the code. It sends no part of
// the code.
func verifyIssuer(ctx context.Context, at string, code pairing.Code, ca string) (*api.ServerIdentity, error) {
	id, err := fetchIdentity(ctx, at)
	if err != nil {
		return nil, err
	}
	if !code.Proves(id) {
		return nil, wrongServerError{"it did not make this code, or its HTTPS has changed since"}
	}
	conn, err := dialVerified(ctx, at, id, ca)
	if err != nil {
		return nil, wrongServerError{"it cannot prove that it made this code (" + err.Error() + "): check this computer's clock, " +
			"and give --ca if a private ACME authority signs for the server"}
	}
	_ = conn.Close()
	return id, nil
}

// fetchIdentity returns the identity that the server at a URL claims. The result is not verified yet.
func fetchIdentity(ctx context.Context, at string) (*api.ServerIdentity, error) {
	e, err := endpointOf(at)
	if err != nil {
		return nil, wrongServerError{"it has no HTTPS: run 'strake network open' there"}
	}
	anyone := &tls.Config{MinVersion: tls.VersionTLS12, ServerName: e.host, InsecureSkipVerify: true} // the code verifies the answer
	open := func(context.Context, string, string) (net.Conn, error) { return e.open(ctx, anyone) }
	req, err := http.NewRequestWithContext(ctx, apiv1.ServerIdentity.Method, at+apiv1.ServerIdentity.Path, nil)
	if err != nil {
		return nil, err
	}
	resp, err := (&http.Transport{DialContext: open, DialTLSContext: open, DisableKeepAlives: true, MaxResponseHeaderBytes: maxIdentity}).RoundTrip(req)
	if errors.As(err, new(tls.RecordHeaderError)) && !loopback(e.host) {
		return nil, wrongServerError{"it has no HTTPS: run 'strake network open' there"}
	}
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	id := new(api.ServerIdentity)
	if resp.StatusCode == http.StatusBadRequest && !e.tls { // the race also tries this address with HTTPS
		return nil, errors.New("it speaks HTTPS only")
	}
	if resp.StatusCode != http.StatusOK || json.NewDecoder(io.LimitReader(resp.Body, maxIdentity)).Decode(id) != nil {
		return nil, wrongServerError{"it answers " + resp.Status + ", so it is no Strake server that pairs"}
	}
	return id, nil
}

// notFound explains why no address has led to the server. address is the one that was given, if any.
func notFound(address string, failures map[string]error) error {
	var strangers []string
	var cause error
	for _, at := range slices.Sorted(maps.Keys(failures)) {
		if cause = failures[at]; errors.As(cause, new(wrongServerError)) {
			strangers = append(strangers, inert.Line(at+": "+cause.Error()))
		}
	}
	const advice = "add the address that was shown with the code: strake connect CODE ADDRESS"
	switch {
	case len(strangers) > 0 && address != "":
		return fsapi.Errorf(fsapi.Unauthorized, "the code was not sent to %s", strangers[0])
	case len(strangers) > 0:
		return fsapi.Errorf(fsapi.NoDevice, "the server that made this code was not found, and the code was sent to nobody; %s\n  %s",
			advice, strings.Join(strangers, "\n  "))
	case address != "":
		return fsapi.Errorf(fsapi.NoDevice, "%w at %s: check the address, and that 'strake network' on the server says that it is open (%v)",
			client.ErrNoServer, address, cause)
	}
	return fsapi.Errorf(fsapi.NoDevice, "no server was found in the local network; %s", advice)
}

// ContinuesCode reports whether the word next is a further part of the pairing code that begins with typed.
func ContinuesCode(typed, next string) bool { return pairing.Continues(typed, next) }
