package paired

import (
	"context"
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/authority"
	"github.com/strakefs/strake/internal/auth/certs"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/auth/pairing"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/client/connection"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/ops/grants"
	"github.com/strakefs/strake/internal/vfs"
)

// nothing is a store without volumes that keeps no records.
type nothing struct{}

func (nothing) PutSetting(context.Context, string, []byte) error { return nil }
func (nothing) DeleteSetting(context.Context, string) error      { return nil }
func (nothing) Settings(context.Context, string, func(string, []byte) bool) error {
	return nil
}
func (nothing) Volume(string) (vfs.FS, string, error) { return nil, "", fsapi.NotExist }

// keysOnly implements Grants for a store without links, shares and tokens.
type keysOnly struct{ access *access.Checker }

func (keysOnly) MadeWith() map[string][]api.Grant { return nil }
func (k keysOnly) Revoke(ctx context.Context, rev grants.Revocation) (api.Revoked, error) {
	return api.Revoked{}, k.access.Revoke(ctx, rev.Change)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func refused(t *testing.T, what string, err error, kind fsapi.Kind) {
	t.Helper()
	if !errors.Is(err, kind) {
		t.Errorf("%s: %v, want %v", what, err, kind)
	}
}

// issuer is a certificate authority.
type issuer struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

func newIssuer(t *testing.T) issuer {
	cert, key, err := authority.NewRoot("test", time.Now(), time.Hour)
	must(t, err)
	return issuer{cert, key}
}

func (i issuer) pem() []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: i.cert.Raw})
}

// issue returns a chain for a name, and its key.
func (i issuer) issue(t *testing.T, name string) (chain, key []byte) {
	k, err := authority.NewKey()
	must(t, err)
	leaf := authority.Leaf(i.cert, time.Now(), time.Hour, x509.ExtKeyUsageServerAuth)
	leaf.DNSNames = []string{name}
	der, err := x509.CreateCertificate(rand.Reader, leaf, i.cert, k.Public(), i.key)
	must(t, err)
	key, err = x509.MarshalPKCS8PrivateKey(k)
	must(t, err)
	return append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), i.pem()...), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})
}

func (i issuer) serverTLS(t *testing.T, name string) *tls.Config {
	pair, err := tls.X509KeyPair(i.issue(t, name))
	must(t, err)
	return &tls.Config{Certificates: []tls.Certificate{pair}}
}

// server has the users admin, anna and ben, each with the password "secret of NAME".
type server struct {
	t      *testing.T
	issuer issuer
	users  *iam.Table
	clock  *clocktest.Skewed
	api    *API
	door   *rest.Door
	url    string
	doors  []string // what it says of REST and WebDAV
}

// newServer starts a server whose certificate comes from files, for a name.
func newServer(t *testing.T, name string) *server {
	s := &server{t: t, issuer: newIssuer(t), clock: &clocktest.Skewed{}, doors: []string{"https://192.0.2.1:7420"}}
	var err error
	s.users, err = iam.Open(t.Context(), nothing{}, make([]byte, 32), clock.Real)
	must(t, err)
	for user, policies := range map[string][]string{"admin": {iam.Administrator}, "anna": nil, "ben": nil} {
		must(t, s.users.CreateUser(t.Context(), iam.User{Name: user, Policies: policies}))
		must(t, s.users.SetPassword(t.Context(), user, "secret of "+user))
	}
	cfg, dir := new(config.Config), t.TempDir()
	cfg.TLS = config.TLS{Mode: "files", Cert: filepath.Join(dir, "cert"), Key: filepath.Join(dir, "key")}
	chain, key := s.issuer.issue(t, name)
	must(t, errors.Join(os.WriteFile(cfg.TLS.Cert, chain, 0o600), os.WriteFile(cfg.TLS.Key, key, 0o600)))
	log := slog.New(slog.DiscardHandler)
	set := certs.New(certs.Options{Config: func() *config.TLS { return &cfg.TLS }, Clock: clock.Real, Log: log})
	secure, err := set.ForDoor("rest", "", "")
	must(t, err)
	checker, urls := access.New(nothing{}, ""), func() []string { return s.doors }
	s.api = New(Options{
		Store: name, Users: s.users, Grants: keysOnly{checker}, Clock: s.clock, Config: func() *config.Config { return cfg }, REST: urls, WebDAV: urls, Trust: set.Trust,
		Cluster: func() (api.Cluster, error) { return api.Cluster{}, fsapi.NotExist }, Sessions: func() *session.Server { return nil },
		Publish: func(context.Context) error { return nil },
	})
	s.door = rest.New(rest.Options{Volumes: nothing{}, Access: checker, Users: s.users, Endpoints: s.api.Endpoints(), Log: log, StoreID: name})
	s.url = s.listen(secure)
	return s
}

func (s *server) listen(secure *tls.Config) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(s.t, err)
	srv := s.door.Serve(l, false, secure)
	s.t.Cleanup(func() { _ = srv.Shutdown(s.t.Context()) })
	return "https://" + l.Addr().String()
}

func call[T any](s *server, as, method, path string, req any) (T, error) {
	id, err := s.api.identity(s.t.Context(), api.Empty{})
	must(s.t, err)
	saved := &connection.Saved{Server: id, URLs: []string{s.url}, Device: api.PairedDevice{ID: as}, Secret: "secret of " + as}
	c := connection.File("").Server(saved, nil).Client()
	defer c.CloseIdle()
	return client.Call[T](s.t.Context(), c, method, path, req)
}

func (s *server) code(as, user string) string {
	s.t.Helper()
	p, err := call[api.PairingCode](s, as, "POST", "/v1/pairing/codes", api.PairingCreate{User: user})
	must(s.t, err)
	return p.Code
}

func join(t *testing.T, code, address string) (*connection.Saved, error) {
	return connection.Join(t.Context(), connection.JoinOptions{Code: code, Address: address, Name: "laptop"})
}

func TestCodeWorksOnceAndForAWhile(t *testing.T) {
	s := newServer(t, "nas.example.org")
	code := s.code("admin", "anna")
	_, err := connection.Join(t.Context(), connection.JoinOptions{Code: code, Address: s.url, Name: "a\nb"})
	refused(t, "a bad name, which leaves the code usable", err, fsapi.Invalid)
	var joined atomic.Int32
	var all sync.WaitGroup
	for range 3 {
		all.Go(func() {
			if saved, err := join(t, code, s.url); err == nil && saved.Device.User == "anna" {
				joined.Add(1)
			} else {
				refused(t, "a used code", err, fsapi.Unauthorized)
			}
		})
	}
	if all.Wait(); joined.Load() != 1 || len(s.api.devices("")) != 1 {
		t.Errorf("%d joined: %v", joined.Load(), s.api.devices(""))
	}
	code = s.code("anna", "")
	s.clock.SetOffset(pairing.Lifetime)
	_, err = join(t, code, s.url)
	refused(t, "an old code", err, fsapi.Unauthorized)
}

func TestCodeEndsWithItsMakerAndItsUser(t *testing.T) {
	s := newServer(t, "nas.example.org")
	_, err := s.users.CreateKey(t.Context(), iam.AccessKey{User: "anna", Secret: "secret of anna", Device: api.DeviceComputer})
	must(t, err)
	own, forBen := s.code("anna", ""), s.code("admin", "ben")
	must(t, s.users.DeleteKey(t.Context(), s.users.Keys("anna")[0].ID))
	must(t, s.users.DeleteUser(t.Context(), "ben"))
	must(t, s.users.CreateUser(t.Context(), iam.User{Name: "ben"}))
	for what, code := range map[string]string{"of a deleted key": own, "for an earlier user of the name": forBen} {
		_, err := join(t, code, s.url)
		refused(t, "a code "+what, err, fsapi.Unauthorized)
	}
}

// Deleting the leaked key of a program or a phone must end all that it gave.
func TestKeysOfProgramsAddNoDevices(t *testing.T) {
	s := newServer(t, "nas.example.org")
	for user, kind := range map[string]string{"anna": "", "ben": api.DeviceApp} {
		_, err := s.users.CreateKey(t.Context(), iam.AccessKey{User: user, Secret: "secret of " + user, Device: kind}) // tried before the password
		must(t, err)
		_, err = call[api.PairingCode](s, user, "POST", "/v1/pairing/codes", nil)
		refused(t, "a code", err, fsapi.Access)
		_, err = call[api.AppPassword](s, user, "POST", "/v1/paired/app-password", api.AppPasswordCreate{Name: "more"})
		refused(t, "an app password", err, fsapi.Access)
	}
}

// Neither another server, nor one that repeats the real identity, learns anything of the code.
func TestImpostorsGetNothing(t *testing.T) {
	s, other := newServer(t, "*.example.org"), newServer(t, "*.example.org")
	code := s.code("anna", "")
	genuine, err := s.api.identity(t.Context(), api.Empty{})
	must(t, err)
	own := newIssuer(t)
	for what, c := range map[string]struct {
		secure *tls.Config
		claims api.ServerIdentity
	}{
		"another authority":              {own.serverTLS(t, "*.example.org"), genuine},
		"its own authority in the claim": {own.serverTLS(t, "*.example.org"), api.ServerIdentity{Store: genuine.Store, Authority: string(own.pem()), Names: genuine.Names}},
		"another name of the same one":   {s.issuer.serverTLS(t, "example.net"), genuine},
		"no TLS":                         {nil, genuine},
		"no TLS, and it says so":         {nil, api.ServerIdentity{Store: genuine.Store}},
	} {
		fake := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Method != http.MethodGet || r.RequestURI != "/v1/pairing/identity" || r.ContentLength != 0 || r.Header.Get("Authorization") != "" {
				t.Errorf("%s: it got %s %s", what, r.Method, r.RequestURI)
			}
			_ = json.NewEncoder(w).Encode(c.claims)
		}))
		fake.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
		if fake.TLS = c.secure; c.secure != nil {
			fake.StartTLS()
		} else {
			fake.Start()
		}
		_, err := join(t, code, fake.URL)
		refused(t, what, err, fsapi.Unauthorized)
		fake.Close()
	}
	_, err = join(t, code, other.url)
	if err == nil || !strings.Contains(err.Error(), "did not make this code") {
		t.Errorf("another server: %v", err)
	}
	_, err = join(t, code, strings.TrimPrefix(s.url, "https://"))
	must(t, err)
}

func TestServerIsFoundAfterRenewalAndMove(t *testing.T) {
	s, other := newServer(t, "nas.example.org"), newServer(t, "nas.example.org")
	saved, err := join(t, s.code("anna", ""), s.url)
	must(t, err)
	file := connection.File(filepath.Join(t.TempDir(), "connection.json"))
	saved.URLs, saved.Given = []string{other.url}, nil // which has got the address
	must(t, file.Save(saved))
	list := func(search connection.Search) error {
		srv, err := file.Open(search)
		must(t, err)
		c := srv.Client()
		defer c.CloseIdle()
		_, err = client.Call[api.PairedDevices](t.Context(), c, "GET", "/v1/paired", nil)
		return err
	}
	refused(t, "a stranger at the address", list(nil), fsapi.NoDevice)
	moved := s.listen(s.issuer.serverTLS(t, "nas.example.org"))
	must(t, list(func(_ context.Context, found func(string)) { found(other.url); found(moved) }))
	must(t, list(nil))
}

// A server's addresses come and go, as IPv6 addresses do daily. It does not know that of a forwarded port.
func TestGivenAddressOutlastsTheServersOwn(t *testing.T) {
	s := newServer(t, "nas.example.org")
	saved, err := join(t, s.code("anna", ""), s.url)
	must(t, err)
	file := connection.File(filepath.Join(t.TempDir(), "connection.json"))
	must(t, file.Save(saved))
	mount, err := file.Open(nil)
	must(t, err)
	c := mount.Client()
	defer c.CloseIdle()
	must(t, mount.Learn(t.Context(), c)) // which opens the connection that the later calls use

	forwarded := s.listen(s.issuer.serverTLS(t, "nas.example.org"))
	must(t, file.Server(saved, nil).Moved(t.Context(), forwarded))
	must(t, file.Server(saved, nil).Moved(t.Context(), s.url))
	for day := range 60 {
		s.doors = []string{fmt.Sprintf("https://day%d.invalid", day), "http://plain.invalid"}
		must(t, mount.Learn(t.Context(), c))
	}
	now, err := file.Load()
	must(t, err)
	if now.URLs[0] != s.url || now.URLs[1] != s.doors[0] || slices.Contains(now.URLs, s.doors[1]) || len(now.URLs) > 50 || !slices.Contains(now.Given, forwarded) {
		t.Errorf("the computer knows %v and %v", now.URLs, now.Given)
	}
}

// With ACME the identity has names only, and an authority that the client trusts by itself signs for them.
func TestNamesNeedATrustedAuthority(t *testing.T) {
	s := newServer(t, "nas.example.org")
	code := s.code("anna", "")
	id := api.ServerIdentity{Store: "nas.example.org", Names: []string{"nas.example.org"}}
	s.api.o.Trust = func(context.Context, string) ([]byte, []string, error) { return nil, id.Names, nil }
	_, err := join(t, code, s.url)
	refused(t, "a code from before the change", err, fsapi.Unauthorized)
	c, _ := s.api.pending.Add(&id, pairing.Offer{User: "anna", Holds: func() error { return nil }})
	_, err = join(t, c.Text(), s.url)
	refused(t, "an unknown authority", err, fsapi.Unauthorized)
	_, err = connection.Join(t.Context(), connection.JoinOptions{Code: c.Text(), Address: s.url, Name: "laptop", CA: string(s.issuer.pem())})
	must(t, err)
}

func TestPlainHTTPStaysOnTheMachine(t *testing.T) {
	s := newServer(t, "nas.example.org")
	code, err := pairing.Parse(s.code("anna", ""))
	must(t, err)
	w := httptest.NewRecorder()
	s.door.Handler(false).ServeHTTP(w, httptest.NewRequest(http.MethodPost, "/v1/pairing/redeem", strings.NewReader(`{"name":"x","secret":"`+code.Secret()+`"}`)))
	if w.Code != http.StatusForbidden {
		t.Errorf("a code without TLS: %d %s", w.Code, w.Body)
	}
	for _, doors := range [][]string{nil, {"http://192.0.2.1:7420"}} {
		s.doors = doors
		_, err = call[api.PairingCode](s, "anna", "POST", "/v1/pairing/codes", nil)
		refused(t, "a code", err, fsapi.NotSupported)
		_, err = call[api.AppPassword](s, "anna", "POST", "/v1/paired/app-password", api.AppPasswordCreate{Name: "phone"})
		refused(t, "an app password", err, fsapi.NotSupported)
	}
	if d := s.api.devices(""); len(d) > 0 {
		t.Errorf("there is %v", d)
	}
}

func TestMembersHaveTheirOwnDevices(t *testing.T) {
	s := newServer(t, "nas.example.org")
	phones := map[string]api.AppPassword{}
	for _, user := range []string{"anna", "ben"} {
		p, err := call[api.AppPassword](s, user, "POST", "/v1/paired/app-password", api.AppPasswordCreate{Name: "phone"})
		must(t, err)
		phones[user] = p
	}
	signIn := func(user string) error {
		_, err := s.users.SignIn(t.Context(), user, phones[user].Password, "")
		return err
	}
	revoke := func(as string, req api.PairedRevoke) error {
		_, err := call[api.PairedDevice](s, as, "POST", "/v1/paired/revoke", req)
		return err
	}
	_, err := call[api.PairingCode](s, "anna", "POST", "/v1/pairing/codes", api.PairingCreate{User: "admin"})
	refused(t, "a code for another", err, fsapi.Access)
	_, err = call[api.AppPassword](s, "anna", "POST", "/v1/paired/app-password", api.AppPasswordCreate{User: "ben", Name: "x"})
	refused(t, "a password for another", err, fsapi.Access)
	_, err = call[api.PairedDevices](s, "anna", "GET", "/v1/paired", api.PairedDevicesReq{User: "ben"})
	refused(t, "the list of another", err, fsapi.Access)
	refused(t, "the device of another", revoke("anna", api.PairedRevoke{Name: phones["ben"].Device.ID}), fsapi.NotExist)
	refused(t, "a key that is no device", revoke("anna", api.PairedRevoke{Name: "SKNONE"}), fsapi.NotExist)
	refused(t, "a name that two have", revoke("admin", api.PairedRevoke{Name: "phone"}), fsapi.Invalid)
	for as, want := range map[string]int{"anna": 1, "admin": 2} {
		if l, err := call[api.PairedDevices](s, as, "GET", "/v1/paired", nil); len(l.Devices) != want {
			t.Errorf("%s sees %v, %v", as, l.Devices, err)
		}
	}
	must(t, signIn("anna"))
	must(t, revoke("anna", api.PairedRevoke{Name: "phone"}))
	refused(t, "a revoked password", signIn("anna"), fsapi.Unauthorized)
	must(t, signIn("ben"))
}
