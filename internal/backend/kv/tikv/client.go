package tikv

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tikv/client-go/v2/config"
	client "github.com/tikv/client-go/v2/tikv"
	pd "github.com/tikv/pd/client"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/textfile"
)

// Client is a connection to a TiKV cluster and its placement driver (PD), scoped to one store's key prefix.
type Client struct {
	kv       *client.KVStore
	name     string
	keyspace keyspace
	url      string
}

// TLS names the PEM files of the cluster's CA and of this client's certificate and key. The zero value disables TLS.
type TLS struct{ CA, Cert, Key string }

const (
	// dialTimeout is how long a PD may take to accept a connection.
	dialTimeout = 5 * time.Second
	// connectTimeout limits the client's setup after that.
	connectTimeout = 30 * time.Second
)

// NewClient wraps an existing connection, which Close will close. url is used only in messages.
func NewClient(kv *client.KVStore, url, name string) *Client {
	return &Client{kv: kv, name: name, keyspace: newKeyspace(name), url: url}
}

// Close ends the connection.
func (c *Client) Close() error {
	return fsapi.Wrap(fsapi.IO, c.kv.Close(), "close the connection to "+c.url)
}

// Connect connects to the cluster at a. It returns fsapi.TimedOut if no PD responds.
func Connect(ctx context.Context, a Address, t TLS, log *slog.Logger) (*Client, error) {
	redirectClientLog(log)
	if err := t.validate(); err != nil {
		return nil, err
	}
	if err := probePDs(ctx, a.PD); err != nil {
		return nil, err
	}
	type result struct {
		kv  *client.KVStore
		err error
	}
	done := make(chan result, 1)
	go func() { // the client of PD cannot be interrupted while it looks for the leader
		kv, err := connect(a, t)
		done <- result{kv, err}
	}()
	var why error
	select {
	case r := <-done:
		if r.err == nil {
			return NewClient(r.kv, a.String(), a.Name), nil
		}
		return nil, fsapi.Errorf(fsapi.IO, "engine.url: the cluster of PD at %s does not let this server in: %w. Look at engine.tls_ca, tls_cert and tls_key, and at what PD logs", strings.Join(a.PD, ", "), r.err)
	case <-time.After(connectTimeout):
		why = fsapi.Errorf(fsapi.TimedOut, "engine.url: PD at %s accepts connections, but no cluster answers within %v: is PD's leader up, and does PD want TLS (engine.tls_ca)?", strings.Join(a.PD, ", "), connectTimeout)
	case <-ctx.Done():
		why = fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "connect to "+a.String())
	}
	go func() {
		if r := <-done; r.err == nil {
			_ = r.kv.Close()
		}
	}()
	return nil, why
}

// validate detects incomplete settings and unreadable files, on which the TiKV client would retry for a minute.
func (t TLS) validate() error {
	if (t.Cert == "") != (t.Key == "") || t.CA == "" && t.Cert != "" {
		return fsapi.Errorf(fsapi.Invalid, "engine.tls_ca, tls_cert and tls_key: want all three, or tls_ca only, or none")
	}
	for _, path := range []string{t.CA, t.Cert, t.Key} {
		if path == "" {
			continue
		}
		if _, err := textfile.Read(path); err != nil {
			return fsapi.Wrap(fsapi.Invalid, err, "engine: read a file for TLS")
		}
	}
	return nil
}

// probePDs succeeds as soon as one PD accepts a TCP connection.
func probePDs(ctx context.Context, pds []string) error {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	errs := make([]error, len(pds))
	var all sync.WaitGroup
	for i, at := range pds {
		all.Go(func() {
			conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", at)
			if err != nil {
				errs[i] = err
				return
			}
			_ = conn.Close() // only a probe
			cancel()
		})
	}
	all.Wait()
	if slices.Contains(errs, nil) {
		return nil
	}
	return fsapi.Errorf(fsapi.TimedOut, "engine.url: no PD of TiKV answers: %w. Want the addresses of PD (usually port 2379), not of TiKV", errors.Join(errs...))
}

func connect(a Address, t TLS) (*client.KVStore, error) {
	security := config.NewSecurity(t.CA, t.Cert, t.Key, nil)
	tlsConfig, err := security.ToTLSConfig()
	if err != nil {
		return nil, err
	}
	placement, err := pd.NewClient(a.PD, pd.SecurityOption{CAPath: t.CA, CertPath: t.Cert, KeyPath: t.Key})
	if err != nil {
		return nil, err
	}
	coded := client.NewCodecPDClient(client.ModeTxn, placement)
	safe, err := client.NewEtcdSafePointKV(a.PD, tlsConfig)
	if err != nil {
		placement.Close()
		return nil, err
	}
	rpc := client.NewRPCClient(client.WithSecurity(security), client.WithCodec(coded.GetCodec()))
	kv, err := client.NewKVStore(fmt.Sprintf("tikv-%v", placement.GetClusterID(context.Background())), coded, safe, rpc)
	if err != nil {
		placement.Close()
		return nil, errors.Join(err, safe.Close(), rpc.Close())
	}
	return kv, nil
}
